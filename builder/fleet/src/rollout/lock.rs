//! Lets one operator at a time upgrade a cluster: a Lease with the operator's name and the machines under way.
//!
//! The Lease ends when it has not been renewed for a minute. The machines stay in it, so that the next upgrade waits for
//! them.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use hyper::StatusCode;
use jiff::Timestamp;
use kube::objects::Lease;
use progress::{Amount, Outcome, Progress};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::interrupt;
use crate::kubernetes::{Kubernetes, KubernetesError};

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
const NAME: &str = "slipway-upgrade";
/// Where the Lease is.
pub const PATH: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/slipway-upgrade";
/// The annotation with the machines, with commas between them.
const MACHINES: &str = "slipway-machines";
pub const LIFETIME: Duration = Duration::from_secs(60);
/// While the endpoint changes, neither the old nor the new one may answer for some minutes.
const MOVING_LIFETIME: Duration = Duration::from_mins(10);
const MOVING_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub struct Lock {
    lease: Holder,
    /// Ends with the lock.
    renewal: JoinSet<()>,
}

impl Lock {
    /// Runs a rollout with the lock, and with the machines of one that was interrupted. Ctrl-C ends it.
    pub async fn hold<T>(
        api: &Kubernetes,
        operator: String,
        progress: &Progress,
        upgrade: impl AsyncFnOnce(&Self, &[String]) -> Result<T>,
    ) -> Result<T> {
        let lease = Holder::new(api, operator, LIFETIME);
        let (lock, interrupted) = Self::take(lease, progress).await?;
        let outcome = interrupt::catch(upgrade(&lock, &interrupted)).await;
        if let Err(error) = lock.release(outcome.is_none()).await {
            progress.note(&format!("{error:#}"));
        }
        outcome.unwrap_or_else(|| bail!("interrupted: to continue, run the same command again"))
    }

    async fn take(lease: Holder, progress: &Progress) -> Result<(Self, Vec<String>)> {
        let before = lease.take(progress).await.context("locking the cluster")?;
        let renewed = lease.clone();
        let mut renewal = JoinSet::new();
        renewal.spawn(async move {
            loop {
                sleep(renewed.lifetime / 4).await;
                // If the lock is lost, the next machine reports it.
                let _ = renewed.update(Some(&renewed.operator), None).await;
            }
        });
        Ok((Self { lease, renewal }, machines(&before)))
    }

    /// Fails while another operator changes the cluster. For commands that stop the API, and so cannot hold the lock.
    pub async fn check(api: &Kubernetes, operator: String, progress: &Progress) -> Result<()> {
        let lease = Holder::new(api, operator, LIFETIME);
        lease.wait_for_holder(progress).await.map(drop).context("checking the lock of the cluster")
    }

    /// Takes the lock again after a restore, which has brought back that of the `former` operator.
    pub async fn take_back(&self, former: &str) -> Result<()> {
        let taken = self.lease.update_from(Some(former), Some(&self.lease.operator), None).await;
        taken.context("locking the restored cluster")
    }

    /// Records the machines that change next. Fails unless this operator is known to have the lock.
    pub async fn record(&self, machines: &[String]) -> Result<()> {
        let mut writing = std::pin::pin!(self.lease.update(Some(&self.lease.operator), Some(machines)));
        match timeout(MOVING_TIMEOUT, &mut writing).await {
            Ok(outcome) => outcome,
            Err(_) if self.lease.api.is_moving() && self.lease.is_valid() => Ok(()),
            Err(_) => writing.await,
        }
    }

    async fn release(mut self, is_interrupted: bool) -> Result<()> {
        self.renewal.shutdown().await;
        let machines: Option<&[String]> = if is_interrupted { None } else { Some(&[]) };
        self.lease.update(None, machines).await.context("unlocking the cluster")
    }
}

/// Creates the Lease, if there is none. Fails while etcd accepts no writes.
pub(super) async fn create(api: &Kubernetes) -> Result<(), KubernetesError> {
    let lease = json!({
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": { "name": NAME },
        "spec": {},
    });
    match api.create(LEASES, &lease).await {
        Err(error) if error.has_status(StatusCode::CONFLICT) => Ok(()),
        outcome => outcome.map(drop),
    }
}

#[derive(Debug, Clone)]
struct Holder {
    api: Kubernetes,
    operator: String,
    lifetime: Duration,
    /// The start of the last write that the API has confirmed.
    renewed: Arc<Mutex<Option<Instant>>>,
}

impl Holder {
    fn new(api: &Kubernetes, operator: String, lifetime: Duration) -> Self {
        Self { api: api.clone(), operator, lifetime, renewed: Arc::default() }
    }

    /// How long others must wait after a renewal.
    fn duration(&self) -> Duration {
        if self.api.is_moving() { MOVING_LIFETIME } else { self.lifetime }
    }

    /// Half of the time is left for the next step.
    fn is_valid(&self) -> bool {
        self.renewed
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .is_some_and(|at| at.elapsed() < self.duration() / 2)
    }

    /// Returns the Lease as it was before.
    async fn take(&self, progress: &Progress) -> Result<Lease> {
        create(&self.api).await?;
        loop {
            let lease = self.wait_for_holder(progress).await?;
            if self.write(&lease, Some(&self.operator), None).await? {
                return Ok(lease);
            }
        }
    }

    /// Waits until the Lease has no other holder, or none that renews it. The times in it may be from a wrong clock.
    async fn wait_for_holder(&self, progress: &Progress) -> Result<Lease> {
        let (started, first) = (Instant::now(), self.read().await?);
        let Some(other) = self.other_holder(&first) else { return Ok(first) };
        let expires_after =
            Duration::from_secs(first.spec.lease_duration_seconds).clamp(self.lifetime, MOVING_LIFETIME);
        let task = progress.task("wait", &format!("for the lock of {other}"), Amount::Unknown);
        loop {
            sleep(self.lifetime / 60).await;
            let lease = self.read().await?;
            if self.other_holder(&lease).is_some() && lease.spec != first.spec {
                bail!(self.refusal(&lease));
            }
            if self.other_holder(&lease).is_none() || started.elapsed() > expires_after {
                task.finish(Outcome::Done(String::new()));
                return Ok(lease);
            }
        }
    }

    /// Changes the Lease of this operator.
    async fn update(&self, holder: Option<&str>, machines: Option<&[String]>) -> Result<()> {
        self.update_from(None, holder, machines).await
    }

    /// Changes the Lease of this operator, or of the `former` one.
    async fn update_from(
        &self,
        former: Option<&str>,
        holder: Option<&str>,
        machines: Option<&[String]>,
    ) -> Result<()> {
        loop {
            let lease = self.read().await?;
            if self.other_holder(&lease).is_some_and(|other| Some(other) != former) {
                bail!(self.refusal(&lease));
            }
            if self.write(&lease, holder, machines).await? {
                return Ok(());
            }
        }
    }

    async fn read(&self) -> Result<Lease> {
        self.api.read(PATH).await
    }

    /// Returns false if the Lease has changed since it was read.
    async fn write(&self, lease: &Lease, holder: Option<&str>, machines: Option<&[String]>) -> Result<bool> {
        let mut patch = json!({
            "metadata": { "resourceVersion": lease.metadata.resource_version },
            "spec": {
                "holderIdentity": holder,
                "leaseDurationSeconds": self.duration().as_secs(),
                "renewTime": format!("{:.6}", Timestamp::now()),
            },
        });
        if let Some(machines) = machines {
            patch["metadata"]["annotations"] = json!({ MACHINES: machines.join(",") });
        }
        let started = Instant::now();
        match self.api.merge(PATH, &patch).await {
            Err(error) if error.has_status(StatusCode::CONFLICT) => return Ok(false),
            outcome => outcome?,
        };
        *self.renewed.lock().unwrap_or_else(PoisonError::into_inner) = Some(started);
        Ok(true)
    }

    fn other_holder<'a>(&self, lease: &'a Lease) -> Option<&'a str> {
        lease.spec.holder_identity.as_deref().filter(|holder| *holder != self.operator)
    }

    fn refusal(&self, lease: &Lease) -> String {
        let machines = machines(lease);
        let what = if machines.is_empty() { "the cluster".to_owned() } else { machines.join(", ") };
        format!("{} is changing {what}", self.other_holder(lease).unwrap_or_default())
    }
}

/// The machines under way.
pub fn machines(lease: &Lease) -> Vec<String> {
    let names = lease.metadata.annotations.get(MACHINES).map_or("", String::as_str);
    names.split(',').filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use serde_json::Value;

    use super::*;
    use crate::kubernetes::fake::{self, Reply};

    /// An API server with one Lease, which refuses changes of an old version.
    fn api(lease: Arc<Mutex<Value>>) -> Kubernetes {
        fake::api(move |request| {
            let mut lease = lease.lock().unwrap();
            match request.line.split_once(' ').unwrap().0 {
                "POST" if !lease.is_null() => return Reply::refused(409, "already exists"),
                "POST" => *lease = request.body.clone(),
                "PATCH"
                    if request.body["metadata"]["resourceVersion"]
                        != lease["metadata"]["resourceVersion"] =>
                {
                    return Reply::refused(409, "the object has been modified");
                }
                "PATCH" => request.merge_into(&mut lease),
                _ => return Reply::ok(lease.clone()),
            }
            let version = lease["metadata"]["resourceVersion"].as_str().map_or(0, str::len) + 1;
            lease["metadata"]["resourceVersion"] = json!("1".repeat(version));
            Reply::ok(lease.clone())
        })
    }

    /// Locks end after 600 ms without a renewal.
    async fn take(api: &Kubernetes, operator: &str) -> Result<(Lock, Vec<String>)> {
        let lifetime = Duration::from_millis(600);
        let lease = Holder::new(api, operator.to_owned(), lifetime);
        Lock::take(lease, &Progress::silent()).await
    }

    #[tokio::test]
    async fn a_second_operator_is_refused_until_the_first_is_done() {
        let api = api(Arc::default());
        let (lock, interrupted) = take(&api, "ann@laptop").await.unwrap();
        assert_eq!(interrupted, [""; 0]);
        lock.record(&["w1".to_owned()]).await.unwrap();
        let refused = take(&api, "bob@office").await.unwrap_err();
        assert!(format!("{refused:#}").ends_with("ann@laptop is changing w1"), "{refused:#}");
        lock.release(true).await.unwrap();
        let (lock, interrupted) = take(&api, "bob@office").await.unwrap();
        assert_eq!(interrupted, ["w1"]);
        lock.release(false).await.unwrap();
        assert_eq!(take(&api, "ann@laptop").await.unwrap().1, [""; 0]);
    }

    #[tokio::test]
    async fn while_the_endpoint_moves_a_lock_without_answers_counts_only_as_long_as_others_wait() {
        let api = api(Arc::default());
        let (mut lock, _) = take(&api.clone().or(Some(api.clone())), "ann@laptop").await.unwrap();
        lock.renewal.shutdown().await;
        let away = fake::api(|_| Reply::busy());
        lock.lease.api = away.clone().or(Some(away));
        let (recorded, taken) =
            tokio::join!(lock.record(&[]), timeout(MOVING_TIMEOUT, take(&api, "bob@office")));
        assert!(recorded.is_ok() && taken.is_err(), "{recorded:?}, {taken:?}");
        *lock.lease.renewed.lock().unwrap() = Instant::now().checked_sub(MOVING_LIFETIME);
        tokio::time::pause();
        assert!(timeout(MOVING_TIMEOUT * 2, lock.record(&[])).await.is_err());
    }

    #[tokio::test]
    async fn a_check_keeps_the_machines_of_an_interrupted_rollout() {
        let api = api(Arc::default());
        let (lock, _) = take(&api, "ann@laptop").await.unwrap();
        lock.record(&["w1".to_owned()]).await.unwrap();
        lock.release(true).await.unwrap();
        Lock::check(&api, "bob@office".to_owned(), &Progress::silent()).await.unwrap();
        assert_eq!(take(&api, "ann@laptop").await.unwrap().1, ["w1"]);
    }

    #[tokio::test]
    async fn after_a_restore_only_the_lock_of_the_snapshot_is_taken_back() {
        let lease = Arc::new(Mutex::new(Value::Null));
        let (lock, _) = take(&api(Arc::clone(&lease)), "bob@office").await.unwrap();
        lease.lock().unwrap()["spec"]["holderIdentity"] = json!("ann@laptop");
        assert!(lock.take_back("cid@home").await.is_err());
        lock.take_back("ann@laptop").await.unwrap();
        assert_eq!(lease.lock().unwrap()["spec"]["holderIdentity"], "bob@office");
    }

    #[tokio::test]
    async fn the_lock_of_a_killed_command_ends_whatever_its_clock_said() {
        for renewed in ["2000-01-01T00:00:00Z", "2100-01-01T00:00:00Z"] {
            let lease = Arc::new(Mutex::new(Value::Null));
            let api = api(Arc::clone(&lease));
            let (mut lost, _) = take(&api, "ann@laptop").await.unwrap();
            lost.renewal.shutdown().await;
            lease.lock().unwrap()["spec"]["renewTime"] = json!(renewed);
            let (_lock, _) = take(&api, "bob@office").await.unwrap();
            let error = lost.record(&["w2".to_owned()]).await.unwrap_err().to_string();
            assert!(error.contains("bob@office is changing"), "{error}");
        }
    }

    #[tokio::test]
    async fn a_lock_that_is_renewed_holds_whatever_its_clock_says() {
        let lease = Arc::new(Mutex::new(Value::Null));
        let api = api(Arc::clone(&lease));
        let (lock, _) = take(&api, "ann@laptop").await.unwrap();
        lease.lock().unwrap()["spec"]["renewTime"] = json!("2000-01-01T00:00:00Z");
        assert!(take(&api, "bob@office").await.is_err());
        lock.release(false).await.unwrap();
    }
}
