//! Keeps pods from mounting the whole export of the add-on `nfs`. Pod Security's `baseline` allows `nfs` volumes.

use machine_config::MachineConfig;
use serde_json::{Value, json};
use services::pod_security;

pub(super) const ADDON: &str = "nfs";
const NAME: &str = "slipway-nfs";
const VERSION: &str = "admissionregistration.k8s.io/v1";
const LEVEL: &str = "pod-security.kubernetes.io/enforce";

pub(super) fn objects(config: &MachineConfig) -> [Value; 2] {
    let policy = json!({
        "apiVersion": VERSION,
        "kind": "ValidatingAdmissionPolicy",
        "metadata": { "name": NAME },
        "spec": {
            "matchConstraints": {
                "resourceRules": [{ "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"] }],
            },
            "validations": [{
                "expression": "!has(object.spec.volumes) || object.spec.volumes.all(volume, !has(volume.nfs))",
                "message": "a volume of the type nfs could read all volumes of the server: use a claim, or a privileged namespace",
                "reason": "Forbidden",
            }],
        },
    });
    let binding = json!({
        "apiVersion": VERSION,
        "kind": "ValidatingAdmissionPolicyBinding",
        "metadata": { "name": NAME },
        "spec": {
            "policyName": NAME,
            "validationActions": ["Deny"],
            "matchResources": { "namespaceSelector": { "matchExpressions": unprivileged(&pod_security(config)) } },
        },
    });
    [policy, binding]
}

/// Selects the namespaces in which Pod Security refuses privileged pods.
fn unprivileged(settings: &Value) -> Value {
    let level = match settings["defaults"]["enforce"] == "privileged" {
        true => json!({ "key": LEVEL, "operator": "In", "values": ["baseline", "restricted"] }),
        false => json!({ "key": LEVEL, "operator": "NotIn", "values": ["privileged"] }),
    };
    let exempt = &settings["exemptions"]["namespaces"];
    json!([level, { "key": "kubernetes.io/metadata.name", "operator": "NotIn", "values": exempt }])
}

#[cfg(test)]
mod tests {
    use fixture::config;
    use machine_config::Part;

    use super::*;

    #[test]
    fn by_default_only_privileged_namespaces_and_kube_system_are_left_out() {
        let selector = unprivileged(&pod_security(&config(Part::ControlPlane)));
        assert_eq!(
            (&selector[0]["operator"], &selector[0]["values"]),
            (&json!("NotIn"), &json!(["privileged"]))
        );
        assert_eq!(selector[1]["values"], json!(["kube-system"]));
    }
}
