//! Names the machine for iSCSI and NVMe targets. Their access lists hold after a reset, because the config alone decides.

use std::path::Path;

use image_format::Digest;
use node_common::files;
use node_common::process::Outcome;
use runtime::machine;

/// Storage drivers may edit it.
const SETTINGS: &str = "/var/lib/iscsi/iscsid.conf";

pub fn run() -> Outcome {
    let header = machine::load_plain()?.header;
    for (path, text) in
        names(header.cluster.as_str(), &header.cluster_id.to_string(), header.machine.as_str())
    {
        tracing::info!("{path}: {text}");
        files::replace(&Path::new("/var/lib").join(path), format!("{text}\n").as_bytes(), 0o644)?;
    }
    if !Path::new(SETTINGS).exists() {
        files::replace(Path::new(SETTINGS), b"node.startup = manual\n", 0o600)?;
    }
    Ok(())
}

/// Two clusters with one name may share a target.
fn names(cluster: &str, id: &str, machine: &str) -> [(&'static str, String); 3] {
    let name = format!("2026-12.local.slipway:{cluster}-{id:.8}:{machine}");
    let digest = Digest::of(name.as_bytes()).to_string();
    let uuid = [0..8, 8..12, 12..16, 16..20, 20..32].map(|part| digest.get(part).unwrap_or_default());
    [
        ("iscsi/initiatorname.iscsi", format!("InitiatorName=iqn.{name}")),
        ("nvme/hostnqn", format!("nqn.{name}")),
        ("nvme/hostid", uuid.join("-")),
    ]
}

#[cfg(test)]
mod tests {
    #[test]
    fn later_versions_keep_the_names() {
        assert_eq!(
            super::names("shop", "0123456789abcdef", "w1").map(|(_, text)| text),
            [
                "InitiatorName=iqn.2026-12.local.slipway:shop-01234567:w1",
                "nqn.2026-12.local.slipway:shop-01234567:w1",
                "bc6e492d-ae12-8307-bc21-d10ca7bf1dbc",
            ]
        );
    }
}
