//! Skips tests on hosts that forbid namespaces. `unshare` decides, so that a fault of our sandbox skips nothing.

use std::io::Write as _;
use std::process::Command;

pub fn allow_sandbox() -> bool {
    let mut options = vec!["--net", "--pid", "--fork", "--mount-proc"];
    options.extend((!nix::unistd::geteuid().is_root()).then_some("--map-root-user"));
    allow(&options)
}

/// `options` are those of `unshare`.
pub fn allow(options: &[&str]) -> bool {
    let why = match Command::new("unshare").args(options).arg("true").output() {
        Ok(output) if output.status.success() => return true,
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => format!("starting unshare: {error}"),
    };
    let _ = writeln!(std::io::stdout(), "\nSKIPPED: this user cannot create namespaces: {why}");
    false
}
