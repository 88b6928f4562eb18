//! Login to the Kubernetes API by OpenID Connect.

use serde::{Deserialize, Serialize};

use crate::registry::HttpUrl;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Oidc {
    /// The issuer URL, exactly as it appears in the `iss` claim of tokens.
    #[cfg_attr(feature = "schema", schemars(example = &"https://login.example/realms/staff"))]
    pub issuer: HttpUrl,
    /// The client ID, which tokens must contain in their `aud` claim.
    #[cfg_attr(feature = "schema", schemars(example = &"kubernetes"))]
    pub client_id: String,
    /// The claim with the user's name.
    #[serde(default = "username_claim")]
    #[cfg_attr(feature = "schema", schemars(example = &"email"))]
    pub username_claim: String,
    /// The claim with the user's groups.
    #[serde(default = "groups_claim")]
    #[cfg_attr(feature = "schema", schemars(example = &"roles"))]
    pub groups_claim: String,
    /// The prefix for user and group names in Kubernetes.
    #[serde(default = "prefix")]
    #[cfg_attr(feature = "schema", schemars(example = &"staff:"))]
    pub prefix: String,
}

fn username_claim() -> String {
    "sub".to_owned()
}

fn groups_claim() -> String {
    "groups".to_owned()
}

fn prefix() -> String {
    "oidc:".to_owned()
}
