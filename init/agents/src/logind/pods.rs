//! Deletes a node's replaceable pods when it shuts down, so that they leave their Services before they stop.
//!
//! The kubelet alone would report a pod only after its end.

use std::path::Path;
use std::time::{Duration, Instant};

use node_common::{files, paths};
use serde::de::IgnoredAny;

use crate::cluster::replies::{Found, List, Metadata};
use crate::health::uptime;
use crate::{machine, node_client, runc};

const ANSWER_WITHIN: Duration = Duration::from_secs(3);
/// For the kubelet to report the shutdown. Before, the scheduler could put the new pods on this node.
const HEAD_START: Duration = Duration::from_millis(500);
const DELETE_WITHIN: Duration = Duration::from_secs(5);
/// A page fits into this agent's memory.
const PAGE: u32 = 40;

/// Returns the pods to delete, and tells `runc` how long their containers go on.
pub(super) fn hold() -> Vec<Metadata> {
    let pods = replaceable().unwrap_or_else(|error| {
        tracing::warn!(error, "listing the node's pods");
        Vec::new()
    });
    stop_after(if pods.is_empty() { Duration::ZERO } else { HEAD_START + runc::DELAY });
    pods
}

fn stop_after(delay: Duration) {
    let at = uptime().saturating_add(delay).as_millis().to_string();
    if let Err(error) = files::replace(Path::new(paths::PODS_STOP_AT), at.as_bytes(), 0o644) {
        tracing::warn!(%error, "delaying the end of pods");
    }
}

pub(super) fn delete(pods: &[Metadata]) {
    if !pods.is_empty() {
        std::thread::sleep(HEAD_START);
    }
    let started = Instant::now();
    for Metadata { namespace, name, .. } in pods.iter().take_while(|_| started.elapsed() < DELETE_WITHIN) {
        let path = format!("/api/v1/namespaces/{namespace}/pods/{name}");
        if let Err(error) = node_client::request::<IgnoredAny>("DELETE", &path, ANSWER_WITHIN) {
            tracing::warn!(error, path, "deleting a pod");
        }
        stop_after(runc::DELAY);
    }
}

fn replaceable() -> Result<Vec<Metadata>, String> {
    let config = machine::load_plain().map_err(|error| error.to_string())?;
    let (mut pods, mut page) = (Vec::new(), String::new());
    while config.cluster.has_fast_failover() {
        let own = &config.header.machine;
        let path = format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{own}&limit={PAGE}&continue={page}");
        let list: List<Found> = node_client::request("GET", &path, ANSWER_WITHIN)?;
        pods.extend(list.items.into_iter().map(|pod| pod.metadata));
        page = list.metadata.next_page;
        if page.is_empty() {
            break;
        }
    }
    pods.retain(|pod| matches!(pod.controller(), Some("ReplicaSet" | "StatefulSet")));
    Ok(pods)
}
