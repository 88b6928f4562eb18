//! An application with a pod on each worker, and what its clients notice of a failure. A lab has the host's time.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use serde_json::Value;

use crate::wait;

const MANIFEST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/application.yaml");
const TIMEOUT: Duration = Duration::from_secs(300);
/// Longer than a request may take.
const QUIET: Duration = Duration::from_secs(6);

#[derive(Debug)]
pub struct Application {
    slipway: fn(&[&str]) -> Result<Command>,
    lab: String,
    workers: usize,
}

/// The pods and Nodes before an event.
#[derive(Debug)]
pub struct Before(BTreeMap<String, Object>);

impl Before {
    pub fn has_server_on(&self, node: &str) -> bool {
        self.0.iter().any(|(name, pod)| name.starts_with("app-") && pod.node == node)
    }
}

#[derive(Debug, PartialEq)]
struct Object {
    node: String,
    /// A kubelet restores a pod's old time after a false alarm, but not that of its Node.
    ready_since: Option<Timestamp>,
}

/// Times count from the event.
#[derive(Debug, Default)]
pub struct Noticed {
    /// When each failed request began, and its error.
    pub failures: Vec<(Duration, String)>,
    /// The last new server got ready. Exact to a second.
    pub replaced: Option<Duration>,
    /// The pods and Nodes of healthy machines that were not ready for a time, or are gone.
    pub false_alarms: Vec<String>,
    /// No request has failed lately.
    pub is_over: bool,
}

impl Application {
    pub fn start(slipway: fn(&[&str]) -> Result<Command>, lab: &str, workers: usize) -> Result<Self> {
        let application = Self { slipway, lab: lab.to_owned(), workers };
        application.kubectl(&format!("apply --filename {MANIFEST}"))?;
        application.kubectl(&format!("scale deployment app --replicas {workers}"))?;
        Ok(application)
    }

    pub fn kubectl(&self, words: &str) -> Result<String> {
        let words: Vec<&str> =
            ["lab", "kubectl", &self.lab, "--"].into_iter().chain(words.split(' ')).collect();
        let output = (self.slipway)(&words)?.output().context("starting kubectl")?;
        ensure!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Waits until each worker has a server and a client again, and all requests succeed.
    pub fn settle(&self) -> Result<Before> {
        wait::until("the application is steady", TIMEOUT, || {
            let objects = self.objects()?;
            let unready = objects.iter().find(|(_, object)| object.ready_since.is_none());
            ensure!(unready.is_none(), "{unready:?} is not ready");
            let mut nodes = BTreeSet::new();
            for (name, pod) in objects.iter().filter(|(name, _)| name.starts_with("app-")) {
                if !nodes.insert(&pod.node) {
                    self.kubectl(&format!("delete pod {name}"))?;
                }
            }
            let clients = objects.keys().filter(|name| name.starts_with("watch-")).count();
            ensure!(nodes.len() == self.workers && clients == self.workers, "{objects:?}");
            self.kubectl("rollout status deployment/coredns --namespace kube-system --timeout 60s")?;
            let before = Before(objects);
            let noticed = self.noticed(&before, Timestamp::now() - QUIET, &BTreeSet::new())?;
            ensure!(noticed.failures.is_empty() && noticed.false_alarms.is_empty(), "{noticed:?}");
            Ok(before)
        })
    }

    /// Fails after a false alarm.
    pub fn during(&self, broken: &[&str], event: impl FnOnce() -> Result<()>) -> Result<Noticed> {
        let (before, started) = (self.settle()?, Timestamp::now());
        let broken: BTreeSet<String> = broken.iter().map(ToString::to_string).collect();
        event()?;
        let noticed = wait::until("requests succeed", TIMEOUT, || {
            let noticed = self.noticed(&before, started, &broken)?;
            ensure!(noticed.is_over, "{:?}", noticed.failures.last());
            Ok(noticed)
        })?;
        let Noticed { failures, replaced, false_alarms, .. } = &noticed;
        println!(
            "{} requests failed, the last: {:?}; a pod was replaced after {replaced:?}",
            failures.len(),
            failures.last()
        );
        ensure!(false_alarms.is_empty(), "false alarms: {false_alarms:?}");
        Ok(noticed)
    }

    /// Clients on `broken` machines do not count.
    pub fn noticed(&self, before: &Before, event: Timestamp, broken: &BTreeSet<String>) -> Result<Noticed> {
        let after = |time: Timestamp| Duration::try_from(time.duration_since(event)).ok();
        let (now, mut noticed) = (self.objects()?, Noticed::default());
        for (name, object) in before.0.iter().filter(|(_, object)| !broken.contains(&object.node)) {
            if now.get(name) != Some(object) {
                noticed.false_alarms.push(name.clone());
            } else if name.starts_with("watch-") {
                let log = self.kubectl(&format!("logs {name} --since-time {event:.0}"))?;
                ensure!(!log.is_empty(), "{name} has sent no request");
                for (start, error) in log.lines().filter_map(|line| line.split_once(' ')) {
                    let start = after(Timestamp::from_millisecond(start.parse()?)?).filter(|_| error != "ok");
                    noticed.failures.extend(start.map(|start| (start, error.to_owned())));
                }
            }
        }
        noticed.failures.sort();
        let new = now.iter().filter(|(name, _)| name.starts_with("app-") && !before.0.contains_key(*name));
        noticed.replaced = new.filter_map(|(_, pod)| after(pod.ready_since?)).max();
        let elapsed = after(Timestamp::now()).unwrap_or_default();
        noticed.is_over = noticed.failures.last().is_none_or(|(start, _)| *start + QUIET < elapsed);
        Ok(noticed)
    }

    fn objects(&self) -> Result<BTreeMap<String, Object>> {
        let mut objects = BTreeMap::new();
        for kind in ["pods --selector watched", "nodes"] {
            let list: Value = serde_json::from_str(&self.kubectl(&format!("get {kind} --output json"))?)?;
            objects.extend(list["items"].as_array().into_iter().flatten().map(object));
        }
        Ok(objects)
    }
}

fn object(item: &Value) -> (String, Object) {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let (metadata, name) = (&item["metadata"], text(&item["metadata"]["name"]).unwrap_or_default());
    let mut conditions = item["status"]["conditions"].as_array().into_iter().flatten();
    let ready = conditions.find(|condition| condition["type"] == "Ready" && condition["status"] == "True");
    let ready = ready.filter(|_| metadata["deletionTimestamp"].is_null());
    let object = Object {
        node: text(&item["spec"]["nodeName"]).unwrap_or_else(|| name.clone()),
        ready_since: ready.and_then(|ready| ready["lastTransitionTime"].as_str()?.parse().ok()),
    };
    (name, object)
}
