//! Changes the key that encrypts Secrets in etcd.

use hyper::StatusCode;
use kube::objects::{ConfigMap, Object as Found};
use kube::{Api, ApiError};
use machine_config::encryption::EncryptionKeys;
use serde_json::{Value, json};
use services::encryption;
use sha2::{Digest, Sha256};

/// Has the digest of the file that the API server loaded last.
const METRIC: &str = "apiserver_encryption_config_controller_last_config_info";

/// Has, for each control plane, the key with which it has last written all Secrets. A restored snapshot has older ones.
const RECORD: &str = "/api/v1/namespaces/kube-system/configmaps/slipway-encryption";

/// Does this machine's part of a change of keys. Returns false until the API server has loaded them.
pub(super) async fn complete(api: &mut Api, machine: &str, keys: &EncryptionKeys) -> Result<bool, ApiError> {
    if !keys.encrypts_with_newest() {
        return is_loaded(api, keys).await;
    }
    let (record, number) = (api.find::<ConfigMap>(RECORD).await?, keys.newest().to_string());
    if record.is_some_and(|record| record.data.get(machine) == Some(&number)) {
        return Ok(true);
    }
    if !is_loaded(api, keys).await? {
        return Ok(false);
    }
    rewrite_secrets(api).await?;
    let metadata = json!({ "name": "slipway-encryption", "namespace": "kube-system" });
    let body = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata });
    api.apply(RECORD, &body, true).await?;
    api.merge(RECORD, &json!({ "data": { machine: number } })).await.map(|()| true)
}

/// Whether the API server uses `keys`. It looks for a new file once a minute.
async fn is_loaded(api: &mut Api, keys: &EncryptionKeys) -> Result<bool, ApiError> {
    // An API server that does not know the filter returns all metrics.
    let metrics = api.get_text(&format!("/metrics?name%5B%5D={METRIC}")).await?;
    Ok(shows(&metrics, &encryption(keys)))
}

fn shows(metrics: &str, file: &str) -> bool {
    let digest: String = Sha256::digest(file).iter().map(|byte| format!("{byte:02x}")).collect();
    let hash = format!("hash=\"sha256:{digest}\"");
    metrics.lines().any(|line| line.starts_with(METRIC) && line.contains(&hash))
}

/// Writes all Secrets without a change, which encrypts them with the first key.
async fn rewrite_secrets(api: &mut Api) -> Result<(), ApiError> {
    let (mut page, mut count) = (String::new(), 0_u32);
    loop {
        let list = api.get_metadata(&format!("/api/v1/secrets?limit=500&continue={page}")).await?;
        for Found { metadata } in list.items {
            let path = format!("/api/v1/namespaces/{}/secrets/{}", metadata.namespace, metadata.name);
            match rewrite(api, &path).await {
                // Another client has just written or deleted the Secret.
                Err(ApiError::Refused { status: StatusCode::NOT_FOUND | StatusCode::CONFLICT, .. }) => {}
                outcome => outcome?,
            }
            count = count.saturating_add(1);
        }
        page = list.metadata.next_page;
        if page.is_empty() {
            break;
        }
    }
    tracing::info!(count, "Secrets encrypted with the new key");
    Ok(())
}

async fn rewrite(api: &mut Api, path: &str) -> Result<(), ApiError> {
    let secret: Value = api.get(path).await?;
    api.put(path, &secret).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_api_server_must_have_loaded_exactly_this_file() {
        // printf keys | sha256sum
        let digest = "48a53f0774c8ceff574a1fdcb0d470dbd382b3db273cff4344b6d39d5379c923";
        let metric =
            |digest: &str| format!("{METRIC}{{apiserver_id_hash=\"sha256:1\",hash=\"sha256:{digest}\"}} 1\n");
        assert!(shows(&metric(digest), "keys"));
        assert!(!shows(&metric(digest), "other"));
        assert!(!shows("", "keys"));
    }
}
