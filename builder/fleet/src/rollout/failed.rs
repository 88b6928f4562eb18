//! The versions that have failed in a cluster. A machine knows only its last failure, so the lock's Lease keeps them.

use anyhow::Result;
use hyper::StatusCode;
use kube::objects::Lease;
use node_api::reply::{Upgrade, UpgradePhase};
use serde_json::json;

use super::fleet::Fleet;
use super::lock;
use crate::kubernetes::Kubernetes;

/// Oldest first.
const ANNOTATION: &str = "slipway-failed-versions";
const VERSIONS_MAX: usize = 100;

/// The version that a machine has left, by itself or on request.
pub(super) fn of_machine(upgrade: &Upgrade) -> Option<&str> {
    let update = upgrade.update.as_ref().filter(|_| upgrade.phase == UpgradePhase::Failed)?;
    Some(&update.version)
}

pub(super) fn of_lease(lease: &Lease) -> Vec<String> {
    let stored = lease.metadata.annotations.get(ANNOTATION).map_or("", String::as_str);
    stored.split_whitespace().map(str::to_owned).collect()
}

/// Records a machine's failure, if it has one. An error is only a note, because the next upgrade may be a repair.
pub(super) async fn remember(fleet: &Fleet, upgrade: &Upgrade) {
    let Some((api, version)) = fleet.api.as_ref().zip(of_machine(upgrade)) else { return };
    if let Err(error) = add(api, version).await {
        fleet.progress.note(&format!("recording that version {version} has failed: {error:#}"));
    }
}

async fn add(api: &Kubernetes, version: &str) -> Result<()> {
    loop {
        let lease: Lease = api.read(lock::PATH).await?;
        let mut versions = of_lease(&lease);
        if versions.iter().any(|known| known == version) {
            return Ok(());
        }
        versions.push(version.to_owned());
        let text = versions[versions.len().saturating_sub(VERSIONS_MAX)..].join(" ");
        let metadata = json!({ "resourceVersion": lease.metadata.resource_version, "annotations": { ANNOTATION: text } });
        match api.merge(lock::PATH, &json!({ "metadata": metadata })).await {
            Err(error) if error.has_status(StatusCode::CONFLICT) => {}
            outcome => return Ok(outcome.map(drop)?),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kubernetes::fake::{self, Reply};

    #[tokio::test]
    async fn each_failed_version_is_recorded_once_despite_other_writers() {
        let (mut lease, mut is_first) = (json!({ "metadata": { "name": "lock" }, "spec": {} }), true);
        let api = fake::api(move |request| {
            if request.line.starts_with("PATCH") && std::mem::take(&mut is_first) {
                lease["metadata"]["annotations"] = json!({ ANNOTATION: "0" });
                return Reply::refused(409, "the object has been modified");
            }
            if request.line.starts_with("PATCH") {
                request.merge_into(&mut lease);
            }
            Reply::ok(lease.clone())
        });
        for version in ["1", "2", "1"] {
            add(&api, version).await.unwrap();
        }
        assert_eq!(of_lease(&api.read(lock::PATH).await.unwrap()), ["0", "1", "2"]);
    }
}
