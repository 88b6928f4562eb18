//! Commands for a machine that boots alone.

use anyhow::{Result, ensure};

use crate::api::Client;
use crate::cli::{self, text};
use crate::machine::Setup;
use crate::wait::{self, TIMEOUT};

/// Runs a command on the machine. Returns its output, also after a failure.
pub fn slipway(setup: &Setup, arguments: &[&str]) -> Result<(bool, String)> {
    let cluster = text(&setup.path("cluster"));
    let output = cli::attempt([arguments, &["--node", "lb1", "--cluster", &cluster]].concat())?;
    let printed = [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned());
    Ok((output.status.success(), printed.concat()))
}

/// Runs a command for the load balancer.
pub fn run(setup: &Setup, words: &[&str]) -> Result<String> {
    let (has_succeeded, printed) = slipway(setup, words)?;
    ensure!(has_succeeded, "slipway {words:?} prints {printed}");
    Ok(printed)
}

pub fn apply(setup: &Setup, from: &str, to: &str) -> Result<String> {
    setup.edit(from, to)?;
    cli::run(["cluster", "apply", &text(&setup.path("cluster"))])
}

pub fn status(client: &Client, expected: &str) -> Result<()> {
    wait::until(&format!("slipway status shows {expected:?}"), TIMEOUT, || {
        let printed = String::from_utf8(client.attempt(&["status", "--json"])?.stdout)?;
        ensure!(printed.contains(expected), "{printed}");
        Ok(())
    })
}
