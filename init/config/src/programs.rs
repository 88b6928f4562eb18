//! The operator's own flags and config fields of programs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::is_default;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct Programs {
    /// By service, each as `--NAME=VALUE`. They follow Slipway's own.
    #[serde(skip_serializing_if = "is_default")]
    pub flags: BTreeMap<String, Vec<String>>,
    /// By service, and for [`AUDIT_POLICY`] and [`POD_SECURITY`]. They are merged into Slipway's own files.
    #[serde(skip_serializing_if = "is_default")]
    pub config: BTreeMap<String, toml::Table>,
}

pub const AUDIT_POLICY: &str = "audit-policy";
pub const POD_SECURITY: &str = "pod-security";

impl Programs {
    /// Without the settings that only control planes use.
    #[must_use]
    pub fn of_workers(mut self) -> Self {
        let runs = |name: &str| ["containerd", "kubelet", "kube-proxy"].contains(&name);
        self.flags.retain(|name, _| runs(name));
        self.config.retain(|name, _| runs(name));
        self
    }
}
