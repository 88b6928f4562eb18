//! VMware's `guestinfo.userdata`, which needs no network.

use std::process::Command;
use std::time::Duration;

use machine_config::system::GuestAgent;
use node_common::process;

pub(super) fn user_data() -> Result<Vec<u8>, String> {
    ask(&mut Command::new(GuestAgent::Vmware.program()))
}

pub(super) fn ask(vmtoolsd: &mut Command) -> Result<Vec<u8>, String> {
    let output =
        process::output(vmtoolsd.args(["--cmd", "info-get guestinfo.userdata"]), Duration::from_secs(20));
    let output = output.map_err(|error| format!("running vmtoolsd: {error}"))?;
    let error = String::from_utf8_lossy(&output.stderr);
    match output.status.success() || error.contains("No value found") {
        true => Ok(output.stdout.trim_ascii().to_vec()),
        false => Err(format!("reading guestinfo.userdata: {}: {}", output.status, error.trim())),
    }
}
