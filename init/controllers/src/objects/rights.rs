//! RBAC roles and bindings. kube-proxy, flannel and network policies use their node's identity, so nodes get their permissions.

use serde_json::{Value, json};

use super::{Object, object};

const GROUP: &str = "rbac.authorization.k8s.io";

enum Subject {
    Group(&'static str),
    User(&'static str),
}

/// Machines that have only a bootstrap token.
const BOOTSTRAPPERS: Subject = Subject::Group("system:bootstrappers:nodes");
const NODES: Subject = Subject::Group("system:nodes");

/// Permission to request a certificate. `approval` decides about the requests, so the approver in the controller
/// manager gets no permission.
pub(super) fn for_joining() -> Vec<Object> {
    vec![binding("slipway:node-bootstrapper", "system:node-bootstrapper", &BOOTSTRAPPERS)]
}

/// Permissions of nodes and administrators.
pub(super) fn for_members() -> Vec<Object> {
    vec![
        // `kubectl logs` and `exec` go through the API server to the kubelet.
        binding(
            "slipway:kubelet-client",
            "system:kubelet-api-admin",
            &Subject::User("kube-apiserver-kubelet-client"),
        ),
        // The group in the administrators' certificates. Unlike `system:masters`, it can be locked out.
        binding("slipway:cluster-admins", "cluster-admin", &Subject::Group("slipway:cluster-admins")),
        binding("slipway:node-proxier", "system:node-proxier", &NODES),
        flannel_role(),
        binding("slipway:flannel", "slipway:flannel", &NODES),
        network_policies_role(),
        binding("slipway:network-policies", "slipway:network-policies", &NODES),
    ]
}

/// What `slipway upgrade --all` needs: to drain Nodes, and to hold the lock against other operators.
pub(super) fn for_upgraders() -> Vec<Object> {
    const NAME: &str = "slipway:upgraders";
    let drain = json!([
        { "apiGroups": [""], "resources": ["nodes"], "verbs": ["get", "list", "patch"] },
        { "apiGroups": [""], "resources": ["pods"], "verbs": ["list"] },
        { "apiGroups": [""], "resources": ["pods/eviction"], "verbs": ["create"] },
        { "apiGroups": ["apps"], "resources": ["replicasets", "statefulsets"], "verbs": ["get"] },
    ]);
    let leases = |verbs: &[&str]| json!({ "apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": verbs });
    let mut lock = leases(&["get", "patch"]);
    lock["resourceNames"] = json!(["slipway-upgrade"]);
    let mut objects = vec![role(NAME, &drain), binding(NAME, NAME, &Subject::Group(NAME))];
    objects.extend(in_kube_system(NAME, NAME, &[lock, leases(&["create"])]));
    objects
}

/// A member checks its own entry in the roster.
pub(super) fn for_pools() -> [Object; 2] {
    let roster = machine_config::pool::ROSTER.rsplit('/').next();
    let read = json!({ "apiGroups": [""], "resources": ["configmaps"], "resourceNames": [roster], "verbs": ["get"] });
    in_kube_system("slipway:members", "system:nodes", &[read])
}

/// A Role, and its binding to a group.
fn in_kube_system(name: &str, group: &str, rules: &[Value]) -> [Object; 2] {
    let bound = json!({
        "roleRef": { "apiGroup": GROUP, "kind": "Role", "name": name },
        "subjects": [{ "apiGroup": GROUP, "kind": "Group", "name": group }],
    });
    [("Role", json!({ "rules": rules })), ("RoleBinding", bound)].map(|(kind, mut body)| {
        body["apiVersion"] = json!(format!("{GROUP}/v1"));
        body["kind"] = json!(kind);
        body["metadata"] = json!({ "name": name, "namespace": "kube-system" });
        object(&format!("/apis/{GROUP}/v1/namespaces/kube-system/{}s", kind.to_lowercase()), body)
    })
}

/// Flannel needs the addresses of all nodes; by default a node may read only its own Node object.
fn flannel_role() -> Object {
    role(
        "slipway:flannel",
        &json!([
            { "apiGroups": [""], "resources": ["nodes"], "verbs": ["get", "list", "watch"] },
            { "apiGroups": [""], "resources": ["nodes/status"], "verbs": ["patch"] },
        ]),
    )
}

/// Policies select pods of all nodes by their labels and those of their namespaces.
fn network_policies_role() -> Object {
    role(
        "slipway:network-policies",
        &json!([
            { "apiGroups": [""], "resources": ["namespaces", "pods"], "verbs": ["list", "watch"] },
            { "apiGroups": ["networking.k8s.io"], "resources": ["networkpolicies"], "verbs": ["list", "watch"] },
        ]),
    )
}

pub(super) fn role(name: &str, rules: &Value) -> Object {
    object(
        "/apis/rbac.authorization.k8s.io/v1/clusterroles",
        json!({
            "apiVersion": format!("{GROUP}/v1"),
            "kind": "ClusterRole",
            "metadata": { "name": name },
            "rules": rules,
        }),
    )
}

fn binding(name: &str, role: &str, subject: &Subject) -> Object {
    let (kind, subject) = match subject {
        Subject::Group(name) => ("Group", name),
        Subject::User(name) => ("User", name),
    };
    bind(name, role, &json!({ "kind": kind, "name": subject, "apiGroup": GROUP }))
}

pub(super) fn bind(name: &str, role: &str, subject: &Value) -> Object {
    object(
        "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings",
        json!({
            "apiVersion": format!("{GROUP}/v1"),
            "kind": "ClusterRoleBinding",
            "metadata": { "name": name },
            "roleRef": { "apiGroup": GROUP, "kind": "ClusterRole", "name": role },
            "subjects": [subject],
        }),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bootstrap_token_only_allows_requesting_a_certificate() {
        let given: Vec<String> = for_joining()
            .into_iter()
            .chain(for_members())
            .filter(|object| object.body.to_string().contains("system:bootstrappers"))
            .map(|object| object.body["roleRef"]["name"].as_str().unwrap().to_owned())
            .collect();
        assert_eq!(given, ["system:node-bootstrapper"]);
    }

    #[test]
    fn the_controller_manager_may_not_approve_certificates() {
        for object in for_joining().into_iter().chain(for_members()) {
            let role = object.body["roleRef"]["name"].as_str().unwrap_or_default().to_owned();
            assert!(!role.starts_with("system:certificates.k8s.io:certificatesigningrequests:"), "{role}");
        }
    }

    #[test]
    fn services_of_nodes_may_not_create_or_delete_objects() {
        let roles = [flannel_role(), network_policies_role()];
        for rule in roles.iter().flat_map(|role| role.body["rules"].as_array().unwrap()) {
            let verbs = rule["verbs"].to_string();
            assert!(!verbs.contains('*') && !verbs.contains("delete") && !verbs.contains("create"));
        }
    }
}
