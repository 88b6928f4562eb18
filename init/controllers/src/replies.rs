//! Parts that many replies of the API server share. Only the fields that the agent reads.

use std::collections::BTreeMap;

use node_api::health::{self, Condition};
use serde::{Deserialize, Deserializer};

#[derive(Debug, Default, Clone, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Metadata {
    pub name: String,
    pub namespace: String,
    pub uid: String,
    pub resource_version: String,
    #[serde(deserialize_with = "or_empty")]
    pub labels: BTreeMap<String, String>,
    #[serde(deserialize_with = "or_empty")]
    pub annotations: BTreeMap<String, String>,
    pub managed_fields: Vec<ManagedFields>,
    /// Of a list. Empty on its last page.
    #[serde(rename = "continue")]
    pub next_page: String,
    pub owner_references: Vec<Owner>,
    pub deletion_timestamp: Option<String>,
}

impl Metadata {
    /// The kind of object that replaces this one.
    pub(crate) fn controller(&self) -> Option<&str> {
        self.owner_references.iter().find(|owner| owner.controller).map(|owner| owner.kind.as_str())
    }
}

#[derive(Debug, Default, Clone, Deserialize)]
#[serde(default)]
pub struct Owner {
    pub kind: String,
    pub controller: bool,
}

#[derive(Debug, Default, Clone, Deserialize)]
#[serde(default)]
pub struct ManagedFields {
    pub manager: String,
}

/// Of a Node or a pod.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Status {
    pub reason: String,
    pub conditions: Vec<Condition>,
}

impl Status {
    pub fn is_ready(&self) -> bool {
        health::check_ready(&self.conditions).is_ok()
    }
}

/// An object of any kind.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Found {
    pub metadata: Metadata,
}

#[derive(Debug, Deserialize)]
#[serde(bound = "T: Deserialize<'de>")]
pub(crate) struct List<T> {
    #[serde(default)]
    pub metadata: Metadata,
    #[serde(deserialize_with = "or_empty")]
    pub items: Vec<T>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ConfigMap {
    pub data: BTreeMap<String, String>,
}

/// Go writes some empty lists as `null`.
pub(super) fn or_empty<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    from: D,
) -> Result<T, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}
