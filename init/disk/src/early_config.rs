//! The settings that a machine with encrypted or mirrored disks needs before it can read STATE. They have no secrets.

use machine_config::kubernetes::Kubernetes;
use machine_config::system::System;
use machine_config::{MachineConfig, PlainConfig};
use node_api::limits::CONFIG_BYTES_MAX;
use node_common::{files, paths};

pub fn is_needed(config: &MachineConfig) -> bool {
    config.mirror.is_some() || config.system.disk_encryption.is_some()
}

pub fn text(config: &MachineConfig) -> String {
    let mut plain = config.plain();
    plain.system = System {
        hosts: plain.system.hosts,
        disk_encryption: plain.system.disk_encryption,
        ..System::default()
    };
    plain.cluster.kubernetes = Kubernetes::default();
    plain.cluster.machines.clear();
    // This type always encodes.
    toml::to_string(&plain).unwrap_or_default()
}

pub fn load() -> Option<(PlainConfig, String)> {
    let text = files::read_text(paths::EARLY_CONFIG.as_ref(), CONFIG_BYTES_MAX as u64).ok()?;
    Some((PlainConfig::parse(&text).ok()?, text))
}
