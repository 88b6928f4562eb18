//! Follows the objects of Kubernetes with a watch per kind, and asks for the cluster's lock and the API's metrics.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use fleet::kubernetes::{Kubernetes, KubernetesError};
use fleet::rollout::lock;
use hyper::StatusCode;
use kube::objects::Object;
use serde::Deserialize;
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::Shared;
use super::objects::{self, KINDS, Key};
use super::state::KubernetesState;

/// Of requests for the lock, which also show that the API answers.
const LOCK_INTERVAL: Duration = Duration::from_secs(2);
/// An API server's metrics have several megabytes.
const METRICS_INTERVAL: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_secs(2);

#[derive(Deserialize)]
struct Event {
    #[serde(rename = "type")]
    change: String,
    object: Value,
}

pub fn watch(api: &Kubernetes, state: &Shared, tasks: &mut JoinSet<()>) {
    for (kind, path) in KINDS {
        tasks.spawn(follow_objects(api.clone(), state.clone(), kind, path));
    }
    tasks.spawn(follow_lock(api.clone(), state.clone()));
    tasks.spawn(follow_metrics(api.clone(), state.clone()));
}

fn update(state: &Shared, change: impl FnOnce(&mut KubernetesState)) {
    if let Some(kubernetes) = &mut state.lock().kubernetes {
        change(kubernetes);
    }
}

async fn follow_objects(api: Kubernetes, state: Shared, kind: &'static str, path: &str) {
    loop {
        if let Err(error) = follow_kind(&api, &state, kind, path).await {
            update(&state, |known| drop(known.unreadable.insert(kind, format!("{error:#}"))));
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Reads all objects of a kind, then their changes.
async fn follow_kind(api: &Kubernetes, state: &Shared, kind: &'static str, path: &str) -> Result<()> {
    let mut version: Option<String> = None;
    loop {
        let start = match &version {
            Some(version) => format!("resourceVersion={version}"),
            None => "sendInitialEvents=true&resourceVersionMatch=NotOlderThan".to_owned(),
        };
        let watch = format!("{path}?watch=true&allowWatchBookmarks=true&timeoutSeconds=60&{start}");
        let mut events = api.watch(&watch).await?;
        // None once all objects have been read.
        let mut present = version.is_none().then(BTreeSet::new);
        while let Some(Event { change, object }) = events.next().await? {
            let Object { metadata } = Object::deserialize(&object)?;
            match change.as_str() {
                // For example, the version is too old.
                "ERROR" => bail!("{}", object["message"].as_str().unwrap_or("the watch has failed")),
                "BOOKMARK" => {
                    let is_end = metadata.annotations.contains_key("k8s.io/initial-events-end");
                    if is_end && let Some(present) = present.take() {
                        update(state, |known| {
                            known.objects.retain(kind, &present);
                            known.unreadable.remove(kind);
                        });
                    }
                }
                _ => {
                    let key = Key { namespace: metadata.namespace, kind, name: metadata.name };
                    let parsed = (change != "DELETED").then(|| objects::parse(kind, &object)).transpose()?;
                    present.iter_mut().for_each(|present| present.extend([key.clone()]));
                    update(state, |known| known.objects.set(key, parsed));
                }
            }
            if present.is_none() {
                version = metadata.resource_version;
            }
        }
    }
}

async fn follow_lock(api: Kubernetes, state: Shared) {
    loop {
        let outcome = api.get_once(lock::PATH).await;
        update(&state, |known| match outcome {
            Ok(lease) => {
                match serde_json::from_value(lease) {
                    Ok(lease) => known.change.update(lease, Instant::now()),
                    Err(error) => drop(known.unreadable.insert("Lease", error.to_string())),
                }
                known.answers();
            }
            // There was no change yet.
            Err(error) if error.has_status(StatusCode::NOT_FOUND) => known.answers(),
            Err(error @ KubernetesError::Refused { status, .. }) if status.is_client_error() => {
                known.answers();
                known.unreadable.insert("Lease", format!("{:#}", anyhow::Error::new(error)));
            }
            Err(error) => known.error = Some(format!("{:#}", anyhow::Error::new(error))),
        });
        sleep(LOCK_INTERVAL).await;
    }
}

async fn follow_metrics(api: Kubernetes, state: Shared) {
    loop {
        // An operator without the right to read metrics has a chart without a line.
        if let Ok(metrics) = api.text("/metrics").await {
            update(&state, |known| known.requests.add(&metrics, Instant::now()));
        }
        sleep(METRICS_INTERVAL).await;
    }
}
