//! Kubeconfigs of the administrator and other users.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use serde_json::json;
use trust::pki::{Leaf, PkiError, Usage};

use super::description::Plan;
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
