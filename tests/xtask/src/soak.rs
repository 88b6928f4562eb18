//! Runs the soak test of PID 1 (`init/tests/pid1/soak.rs`) for longer than `cargo xtask test` does.

use anyhow::{Result, bail};

use crate::run::{cargo, loud, slipway, slipway_path};

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Duration in minutes
    #[arg(long, default_value_t = 30)]
    minutes: u64,
}

pub fn run(args: &Args) -> Result<()> {
    if args.minutes == 0 {
        bail!("--minutes must be at least 1");
    }
    loud(&mut slipway(&["build", "--component", "kernel-um"])?)?;
    let mut soak = cargo(&["test", "--test", "pid1", "--", "random_kills"]);
    soak.env("SLIPWAY", slipway_path()).env("SLIPWAY_DRIVER", "uml").env("TEST_SHOW", "1");
    loud(soak.env("SLIPWAY_SOAK_SECONDS", (args.minutes * 60).to_string()))
}
