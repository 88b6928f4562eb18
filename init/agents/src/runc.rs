//! containerd's runc: on a node that is drained or shuts down, the signal that stops a container comes a little later.
//!
//! Kubernetes stops a pod and takes it out of its Services at the same time. Other nodes send it requests until
//! their kube-proxy has new rules, and these would fail.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Duration;

use node_common::{files, paths};
use serde_json::Value;

use crate::health::uptime;
use crate::{machine, node_client};

pub const PROGRAM: &str = "runc";
pub(crate) const PATH: &str = "/usr/lib/slipway/runc";
pub(crate) const RUNC: &str = "/usr/bin/runc";
/// kube-proxy changes its rules once a second, and needs longer while its node starts the replacements.
pub(crate) const DELAY: Duration = Duration::from_secs(5);
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// Returns only after an error.
pub fn main() -> ExitCode {
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    if is_stop(&arguments) {
        wait();
    }
    eprintln!("running {RUNC}: {}", Command::new(RUNC).args(arguments).exec());
    ExitCode::FAILURE
}

/// containerd ends its command with `kill ID SIGNAL`, or with `kill --all ID 9`.
fn is_stop(arguments: &[OsString]) -> bool {
    matches!(arguments, [.., verb, _, signal] if verb == "kill" && signal != "9")
}

fn wait() {
    if left_in_shutdown().is_none() {
        return std::thread::sleep(delay(own_node().as_ref()));
    }
    // `logind` moves the time with each pod that it deletes.
    while let Some(left) = left_in_shutdown().filter(|left| !left.is_zero()) {
        std::thread::sleep(left);
    }
}

fn left_in_shutdown() -> Option<Duration> {
    let text = files::read_text(Path::new(paths::PODS_STOP_AT), 64).ok()?;
    Some(Duration::from_millis(text.parse().unwrap_or(0)).saturating_sub(uptime()))
}

fn own_node() -> Option<Value> {
    let path = format!("/api/v1/nodes/{}", machine::load_plain().ok()?.header.machine);
    node_client::request("GET", &path, ANSWER_WITHIN).ok()
}

/// A drain keeps the API busy, so a late answer must not end the delay.
fn delay(node: Option<&Value>) -> Duration {
    if node.is_none_or(|node| node["spec"]["unschedulable"] == true) { DELAY } else { Duration::ZERO }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_signals_that_a_program_can_handle_are_delayed() {
        let is_stop = |words: &str| is_stop(&words.split(' ').map(OsString::from).collect::<Vec<_>>());
        assert!(is_stop("--root /run/runc kill abc 15") && is_stop("kill abc 3"));
        assert!(!is_stop("kill abc 9") && !is_stop("kill --all abc 9") && !is_stop("start abc"));
    }

    #[test]
    fn only_a_node_that_is_known_to_take_pods_stops_them_at_once() {
        assert_eq!(delay(Some(&serde_json::json!({ "spec": {} }))), Duration::ZERO);
        assert_eq!(delay(Some(&serde_json::json!({ "spec": { "unschedulable": true } }))), DELAY);
        assert_eq!(delay(None), DELAY);
    }
}
