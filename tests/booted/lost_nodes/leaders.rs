//! The machine with the leading controller manager is paused or cut off, for less and for more than its Lease lasts.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use e2e::api::Client;
use e2e::cluster::Cluster;
use e2e::three_nodes::{self, TIMEOUT};
use e2e::{cli, wait};
use jiff::Timestamp;
use serde_json::json;

const SERVICE: &str = "kube-controller-manager";
/// A Lease lasts 15 s. Its last renewal is up to two rounds of 2 s before the fault.
const VALID_FOR: Duration = Duration::from_secs(11);
/// For PID 1 to see the end of a process after a pause. Without the guard, the process goes on for 10 s.
const NOTICED_WITHIN: Duration = Duration::from_secs(4);
const JOBS: usize = 20;

pub fn test(setting: &str) -> Result<()> {
    let description = three_nodes::description().replace("[kubernetes]", &format!("[kubernetes]\n{setting}"));
    ensure!(description.contains(setting));
    let cluster = &Cluster::boot_with(&description, &["--driver", &cli::driver(), "--timeout", "900"])?;
    cluster.kubectl(&["create", "deployment", "web", "--image=slipway.local/http-echo:1", "--replicas=3"])?;
    cluster.kubectl(&["rollout", "status", "deployment/web", "--timeout=4m"])?;
    let pods = || {
        cluster.kubectl(&["get", "pods", "--all-namespaces", "--selector=pod-template-hash", "--output=name"])
    };
    let before = pods()?;
    let (durations, kinds) = ([11, 20, 3, 70], ["pause", "cut"]);
    for seconds in durations {
        for kind in kinds {
            fault(cluster, kind, seconds).with_context(|| format!("a {kind} of {seconds} s"))?;
        }
    }
    // A controller with an old cache can add a pod after its round has ended.
    let of_jobs = cluster.kubectl(&["get", "pods", "--selector=round", "--output=name"])?;
    ensure!(of_jobs.lines().count() == JOBS * durations.len() * kinds.len(), "the Jobs' pods are {of_jobs}");
    let after = pods()?;
    ensure!(after == before || setting.contains("true"), "pods were replaced: {before} and then {after}");
    Ok(())
}

/// The machine, and since when it leads.
fn leader(cluster: &Cluster) -> Result<(String, Timestamp)> {
    let asked = Timestamp::now();
    wait::until("a controller manager leads", TIMEOUT, || {
        let lease = cluster.get(&["lease", SERVICE, "--namespace=kube-system", "--request-timeout=5s"])?;
        let field = |name: &str| lease["spec"][name].as_str().context("the Lease has no holder");
        ensure!(field("renewTime")?.parse::<Timestamp>()? > asked, "the Lease is not renewed");
        Ok((field("holderIdentity")?.split('_').take(1).collect(), field("acquireTime")?.parse()?))
    })
}

fn fault(cluster: &Cluster, kind: &str, seconds: u64) -> Result<()> {
    three_nodes::healthy(cluster)?;
    let (client, (old, old_since)) = (Client::admin(&cluster.files()), leader(cluster)?);
    let (round, began) = (format!("{kind}-{seconds}"), Timestamp::now());
    cluster.fault(&old, &[kind])?;
    sleep(Duration::from_secs(seconds));
    cluster.fault(&old, &["--clear"])?;
    let resumed = Timestamp::now();
    let pods = pods_of_new_jobs(cluster, &round)?;
    let (new, since) = leader(cluster)?;
    let events = client.lines(&old, &["events"])?;
    let ends = events
        .iter()
        .filter(|it| it["service"] == SERVICE && (it["to"] == "cleaning" || it["to"] == "backoff"));
    let ended =
        ends.filter_map(|it| it["time"].as_str()?.parse::<Timestamp>().ok()).find(|time| *time > began);
    let after = |time: Timestamp| time.duration_since(began).as_secs_f64();
    println!(
        "{round}: {old} ended at {:.1?} s, {new} leads since {:.1} s, {JOBS} Jobs have {pods} pods",
        ended.map(after),
        after(since)
    );
    ensure!(pods == JOBS, "{JOBS} Jobs have {pods} pods");
    if since != old_since {
        ensure!(since >= began + VALID_FOR, "{new} has taken a valid Lease");
        let latest = if kind == "pause" { since.max(resumed + NOTICED_WITHIN) } else { since };
        ensure!(ended.is_some_and(|ended| ended <= latest), "{old} and {new} have both led");
    }
    Ok(())
}

/// Creates Jobs over ten seconds. Their pods never run, and a finalizer keeps those that a controller deletes again.
fn pods_of_new_jobs(cluster: &Cluster, round: &str) -> Result<usize> {
    let template = json!({
        "metadata": { "labels": { "round": round }, "finalizers": ["example.com/count"] },
        "spec": { "restartPolicy": "Never", "schedulerName": "none", "containers": [{ "name": "c", "image": "none" }] },
    });
    for batch in 0..JOBS / 4 {
        let job = |n| json!({ "apiVersion": "batch/v1", "kind": "Job", "metadata": { "name": format!("{round}-{batch}-{n}") }, "spec": { "template": template } });
        let list = json!({ "apiVersion": "v1", "kind": "List", "items": Vec::from_iter((0..4).map(job)) });
        wait::until("the Jobs exist", TIMEOUT, || cluster.apply(&list.to_string()))?;
        sleep(Duration::from_millis(1500));
    }
    wait::until("each Job has a pod", TIMEOUT, || {
        let query = "--output=jsonpath={.items[*].metadata.labels.job-name}";
        let jobs = cluster.kubectl(&["get", "pods", &format!("--selector=round={round}"), query])?;
        ensure!(BTreeSet::from_iter(jobs.split(' ')).len() == JOBS, "{jobs}");
        Ok(jobs.split(' ').count())
    })
}
