//! Bootstrap tokens, as the Secrets that Kubernetes reads: one per node.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube::FIELD_MANAGER;
use kube::objects::Metadata;
use machine_config::MachineConfig;
use machine_config::machine::{BootstrapToken, ControlPlaneConfig};
use serde_json::json;

use super::{Object, object};

const SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";
/// Lists the Secrets of all bootstrap tokens.
pub(crate) const LIST: &str =
    "/api/v1/namespaces/kube-system/secrets?fieldSelector=type%3Dbootstrap.kubernetes.io%2Ftoken";
/// The serial of the config that a token comes from.
const SERIAL_LABEL: &str = "slipway-config-serial";

pub(super) fn objects(config: &MachineConfig, plane: &ControlPlaneConfig) -> Vec<Object> {
    let serial = config.header.serial;
    plane.node_tokens.iter().map(|(machine, token)| secret(machine.as_str(), token, serial)).collect()
}

fn secret(machine: &str, token: &BootstrapToken, serial: u64) -> Object {
    let encode = |text: &str| STANDARD.encode(text);
    object(
        SECRETS,
        json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {
                "name": secret_name(token),
                "namespace": "kube-system",
                "labels": { SERIAL_LABEL: serial.to_string() },
            },
            "type": "bootstrap.kubernetes.io/token",
            "data": {
                "token-id": encode(&token.id),
                "token-secret": encode(token.secret.expose()),
                "usage-bootstrap-authentication": encode("true"),
                "auth-extra-groups": encode("system:bootstrappers:nodes"),
                "description": encode(&format!("lets machine {machine} request its kubelet certificate")),
            },
        }),
    )
}

fn secret_name(token: &BootstrapToken) -> String {
    format!("bootstrap-token-{}", token.id)
}

/// Returns the paths of the tokens in `list` (a metadata list) that came from an earlier config and are not in this
/// one. During an update, control planes with the old config keep the tokens of the new one.
pub(crate) fn obsolete(
    config: &MachineConfig,
    plane: &ControlPlaneConfig,
    secrets: &[Metadata],
) -> Vec<String> {
    let current: Vec<String> = plane.node_tokens.values().map(secret_name).collect();
    let is_obsolete = |secret: &&Metadata| {
        let serial = secret.labels.get(SERIAL_LABEL).and_then(|serial| serial.parse().ok());
        secret.managed_fields.iter().any(|fields| fields.manager == FIELD_MANAGER)
            && serial.unwrap_or(0) < config.header.serial
            && !current.contains(&secret.name)
    };
    secrets.iter().filter(is_obsolete).map(|secret| format!("{SECRETS}/{}", secret.name)).collect()
}

#[cfg(test)]
mod tests {
    use fixture::config;
    use machine_config::Part;
    use serde_json::Value;

    use super::*;

    fn config_and_plane(serial: u64) -> (MachineConfig, ControlPlaneConfig) {
        let mut config = config(Part::ControlPlane);
        config.header.serial = serial;
        let plane = config.parts.control_plane.clone().unwrap();
        (config, plane)
    }

    #[test]
    fn every_node_has_a_token_of_its_own() {
        let (config, plane) = config_and_plane(1);
        let objects = objects(&config, &plane);
        let names: Vec<&str> = objects.iter().map(|object| object.path.rsplit('/').next().unwrap()).collect();
        assert_eq!(names, ["bootstrap-token-cp1aaa", "bootstrap-token-w1aaaa"]);
        let data = |key: &str| STANDARD.decode(objects[1].body["data"][key].as_str().unwrap()).unwrap();
        assert_eq!(data("token-id"), b"w1aaaa");
        assert_eq!(data("token-secret"), b"0123456789abcdef");
    }

    #[test]
    fn tokens_of_earlier_configs_are_obsolete() {
        let (config, plane) = config_and_plane(2);
        let secret = |name: &str, manager: &str, labels: Value| {
            let managers = json!([{ "manager": manager }]);
            serde_json::from_value(json!({ "name": name, "managedFields": managers, "labels": labels }))
                .unwrap()
        };
        let secrets = [
            secret("bootstrap-token-w1aaaa", "slipway", json!({ SERIAL_LABEL: "1" })),
            secret("bootstrap-token-gone", "slipway", json!({ SERIAL_LABEL: "1" })),
            secret("bootstrap-token-shared", "slipway", json!({})),
            secret("bootstrap-token-newer", "slipway", json!({ SERIAL_LABEL: "3" })),
            secret("bootstrap-token-person", "kubectl", json!({})),
        ];
        let obsolete = obsolete(&config, &plane, &secrets);
        let names: Vec<&str> = obsolete.iter().map(|path| path.rsplit('/').next().unwrap()).collect();
        assert_eq!(names, ["bootstrap-token-gone", "bootstrap-token-shared"]);
    }
}
