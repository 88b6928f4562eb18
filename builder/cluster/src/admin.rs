//! Kubeconfigs of the administrator and other users.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use serde_json::{Value, json};
use trust::pki::{Leaf, PkiError, Usage};

use super::description::Plan;
use super::git::operators;
use super::secrets::{Secrets, valid_for_days};

/// The group in administrators' certificates. The control plane binds it to `cluster-admin`; unlike
/// `system:masters`, it can be locked out by deleting the binding.
pub const ADMIN_GROUP: &str = "slipway:cluster-admins";

/// The name of the user's entry in a kubeconfig.
pub const USER_ENTRY: &str = "admin";
/// In a cluster's directory.
pub const KUBECONFIG: &str = "admin.kubeconfig";

/// A user of the Kubernetes API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    pub name: String,
    pub group: Option<String>,
}

impl User {
    pub fn admin() -> Self {
        Self { name: "slipway-admin".to_owned(), group: Some(ADMIN_GROUP.to_owned()) }
    }

    /// An administrator with the name of the user's age key, if the secrets are encrypted.
    pub fn operator(secrets: &Secrets) -> Self {
        let named = |name| Self { name: format!("slipway:admin:{name}"), ..Self::admin() };
        operators::own_name(&secrets.recipients).map_or_else(Self::admin, named)
    }

    /// Control planes let this group drain Nodes and take the lock of rollouts.
    pub fn upgrader(name: &str) -> Self {
        Self { name: format!("slipway:upgrader:{name}"), group: Some("slipway:upgraders".to_owned()) }
    }
}

/// Makes a kubeconfig in JSON, which is valid YAML.
pub fn kubeconfig(
    plan: &Plan,
    secrets: &Secrets,
    user: &User,
    days: u32,
    now: Timestamp,
) -> Result<String, PkiError> {
    let leaf = Leaf {
        common_name: user.name.clone(),
        organization: user.group.clone(),
        dns_names: Vec::new(),
        addresses: Vec::new(),
        usage: Usage::Client,
    };
    let ca = &secrets.kubernetes_ca;
    let admin = ca.for_clients()?.issue(&leaf, valid_for_days(days, now)?)?;
    let name = plan.name.as_str();
    let config = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{ "name": name, "cluster": {
            "server": plan.endpoint.url(),
            "certificate-authority-data": STANDARD.encode(ca.trusted().as_pem()),
        }}],
        "users": [{ "name": USER_ENTRY, "user": {
            "client-certificate-data": STANDARD.encode(&admin.certificate),
            "client-key-data": STANDARD.encode(&admin.key),
        }}],
        "contexts": [{ "name": name, "context": { "cluster": name, "user": USER_ENTRY } }],
        "current-context": name,
    });
    Ok(format!("{config:#}\n"))
}

/// The kubeconfig `new` with the entries that a user has added to `old`, and with the namespaces of its contexts.
/// None if `old` is no kubeconfig.
pub fn with_edits(new: &str, old: &str) -> Option<String> {
    const CA: &str = "/cluster/certificate-authority-data";
    let mut config: Value = serde_json::from_str(new).ok()?;
    let old = images::objects::documents(old).ok()?.into_iter().next()?;
    let own = config.pointer("/clusters/0")?.clone();
    let before = old.get("clusters")?.as_array()?.iter().find(|entry| entry.get("name") == own.get("name"));
    let old_ca = before.and_then(|entry| entry.pointer(CA));
    for list in ["clusters", "users", "contexts"] {
        let entries = config[list].as_array_mut()?;
        for mut entry in old.get(list).and_then(Value::as_array).cloned().unwrap_or_default() {
            // Another server of the same cluster.
            if let Some(ca) = entry.pointer_mut(CA).filter(|ca| Some(&**ca) == old_ca) {
                ca.clone_from(own.pointer(CA)?);
            }
            let namespace = entry.pointer("/context/namespace");
            match (entries.iter_mut().find(|own| own.get("name") == entry.get("name")), namespace) {
                (Some(own), Some(namespace)) => own["context"]["namespace"] = namespace.clone(),
                (Some(_), None) => {}
                (None, _) => entries.push(entry),
            }
        }
    }
    if let Some(context) = old.get("current-context") {
        config["current-context"] = context.clone();
    }
    Some(format!("{config:#}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_credentials_keep_the_edits_of_kubectl() {
        let old = "clusters:
- { name: a, cluster: { server: old, certificate-authority-data: old } }
- { name: s1, cluster: { server: s1, certificate-authority-data: old } }
- { name: other, cluster: { certificate-authority-data: foreign } }
users: [{ name: admin, user: { key: old } }, { name: ann, user: { token: t } }]
contexts: [{ name: a, context: { cluster: a, user: admin, namespace: shop } }, { name: b, context: { user: ann } }]
current-context: b
";
        let mut new = images::objects::documents(&old.replace("old", "new")).unwrap().remove(0);
        let expected = new.clone();
        new["clusters"].as_array_mut().unwrap().truncate(1);
        new["users"].as_array_mut().unwrap().pop();
        new["contexts"] = json!([{ "name": "a", "context": { "cluster": "a", "user": "admin" } }]);
        new["current-context"] = json!("a");
        let merged: Value = serde_json::from_str(&with_edits(&new.to_string(), old).unwrap()).unwrap();
        assert_eq!(merged, expected);
        assert_eq!(with_edits(&new.to_string(), "broken"), None);
    }
}
