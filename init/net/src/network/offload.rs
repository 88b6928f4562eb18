//! Switches off the offloads that lose packets.

use std::io;

use node_sys::ethtool;

use super::nic::Nic;

/// Drivers whose devices compute wrong checksums of packets inside VXLAN: VMXNET3 on some versions of vSphere. A guest
/// cannot tell these versions from the others.
const WRONG_CHECKSUMS: [&str; 1] = ["vmxnet3"];

/// Returns the problems.
pub(super) fn avoid_defects(nics: &[Nic]) -> Vec<String> {
    let problem = |nic: &Nic| {
        let error = checksum_in_software(&nic.name).err()?;
        Some(format!("switching off the checksum offload of {}: {error}", nic.name))
    };
    nics.iter().filter(|nic| has_wrong_checksums(nic)).filter_map(problem).collect()
}

fn has_wrong_checksums(nic: &Nic) -> bool {
    nic.device.driver.as_deref().is_some_and(|driver| WRONG_CHECKSUMS.contains(&driver))
}

fn checksum_in_software(nic: &str) -> io::Result<()> {
    if !ethtool::has_tx_checksum(nic)? {
        return Ok(());
    }
    ethtool::disable_tx_checksum(nic)?;
    // The kernel reports success also if the driver keeps a feature.
    if ethtool::has_tx_checksum(nic)? {
        return Err(io::Error::other("the driver keeps it"));
    }
    tracing::info!(nic, "checksum offload is off");
    Ok(())
}
