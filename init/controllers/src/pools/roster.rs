//! The list of members. It is one object, so that control planes that admit machines at the same time cannot exceed a
//! maximum, or give an address twice.

use std::collections::BTreeMap;
use std::net::IpAddr;

use kube::objects::Metadata;
use kube::{Api, ApiError};
use machine_config::families::Dual;
use machine_config::pool::ROSTER;
use serde::Deserialize;
use serde_json::json;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Roster {
    metadata: Metadata,
    /// The addresses by name, with a comma between the families. Empty for a member without one.
    pub data: BTreeMap<String, String>,
}

impl Roster {
    pub async fn read(api: &mut Api) -> Result<Self, ApiError> {
        Ok(api.find(ROSTER).await?.unwrap_or_default())
    }

    pub fn address(&self, member: &str) -> Option<Dual<IpAddr>> {
        self.data.get(member)?.parse().ok()
    }

    /// Fails with a conflict if the roster has changed since it was read.
    pub(crate) async fn change(
        &self,
        api: &mut Api,
        data: &BTreeMap<String, String>,
    ) -> Result<(), ApiError> {
        let (version, (collection, name)) =
            (&self.metadata.resource_version, ROSTER.rsplit_once('/').unwrap_or_default());
        let object = json!({ "metadata": { "name": name, "resourceVersion": version }, "data": data });
        match version.is_none() {
            true => api.create(collection, &object).await.map(drop),
            false => api.merge(ROSTER, &object).await,
        }
    }
}
