//! The ConfigMap by which extension API servers know the CAs of their clients.
//!
//! API servers only add CAs to it. They write it again after it has been deleted, and then without the old CAs.

use hyper::StatusCode;
use kube::objects::ConfigMap;
use kube::{Api, ApiError};
use machine_config::machine::ControlPlaneConfig;

const PATH: &str = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";

pub(super) async fn drop_old_cas(api: &mut Api, plane: &ControlPlaneConfig) -> Result<(), ApiError> {
    let delete = async {
        if !has_old_cas(&api.get(PATH).await?, plane) {
            return Ok(());
        }
        tracing::info!("extension API servers trust an old CA: their ConfigMap is written again");
        api.delete(PATH).await
    };
    match delete.await {
        Err(ApiError::Refused { status: StatusCode::NOT_FOUND, .. }) => Ok(()),
        outcome => outcome,
    }
}

fn has_old_cas(found: &ConfigMap, plane: &ControlPlaneConfig) -> bool {
    let count = |text: &str| text.matches("BEGIN CERTIFICATE").count();
    let is_longer =
        |(key, ca): (&str, &str)| found.data.get(key).is_some_and(|found| count(found) > count(ca));
    [
        ("client-ca-file", plane.kubernetes_ca.trusted().as_pem()),
        ("requestheader-client-ca-file", plane.front_proxy_ca.trusted().as_pem()),
    ]
    .into_iter()
    .any(is_longer)
}

#[cfg(test)]
mod tests {
    use fixture::{authority, config};
    use machine_config::Part;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_ca_that_is_not_in_the_config_is_old() {
        let mut plane = config(Part::ControlPlane).parts.control_plane.unwrap();
        let old = authority("kubernetes").certificate;
        let both = plane.kubernetes_ca.certificate.and(&old);
        let found = json!({ "data": {
            "client-ca-file": both.as_pem(),
            "requestheader-client-ca-file": plane.front_proxy_ca.certificate.as_pem(),
        } });
        let found = serde_json::from_value(found).unwrap();
        assert!(has_old_cas(&found, &plane));
        plane.kubernetes_ca.trust_bundle = Some(both);
        assert!(!has_old_cas(&found, &plane));
        assert!(!has_old_cas(&ConfigMap::default(), &plane));
    }
}
