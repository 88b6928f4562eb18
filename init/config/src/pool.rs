//! Pools: any number of workers with one config. A member's name is the pool's, followed by a hash of the member's key.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::families::Dual;
use crate::machine::Machine;
use crate::node_label::Taint;
use crate::{MachineName, Part, Span, is_default};

/// The characters of the hash, with five bits each.
const ID_LENGTH: usize = 16;
pub const NAME_MAX: usize = 63 - 1 - ID_LENGTH;
/// The label of a member's Node.
pub const LABEL: &str = "slipway-pool";
/// The ConfigMap with the address of each member, by name. Nodes can only read it.
pub const ROSTER: &str = "/api/v1/namespaces/kube-system/configmaps/slipway-members";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Pool {
    pub name: MachineName,
    pub subnets: Vec<IpNet>,
    pub max: usize,
    #[serde(default, skip_serializing_if = "is_default")]
    pub needs_approval: bool,
    pub remove_after: Span,
    #[serde(default, skip_serializing_if = "is_default")]
    pub labels: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub taints: BTreeSet<Taint>,
}

impl Pool {
    pub fn has_address(&self, address: IpAddr) -> bool {
        self.subnets.iter().any(|subnet| subnet.contains(&address))
    }

    pub fn has_name(&self, name: &str) -> bool {
        split(name).is_some_and(|(pool, _)| pool == self.name.as_str())
    }

    pub fn member(&self, name: MachineName, address: Dual<IpAddr>) -> Machine {
        let (mut labels, taints) = (self.labels.clone(), self.taints.clone());
        labels.insert(LABEL.to_owned(), self.name.to_string());
        Machine { name, parts: [Part::Worker].into(), address, labels, taints, extra: Vec::new() }
    }
}

/// The default time for which a member may be silent.
pub fn remove_after() -> Span {
    Span::from_secs(30 * 60)
}

/// The pool and the hash, if this can be the name of a member.
pub fn split(name: &str) -> Option<(&str, &str)> {
    name.rsplit_once('-').filter(|(_, id)| id.len() == ID_LENGTH)
}
