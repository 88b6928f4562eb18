//! `cargo xtask test`: the checks, builds and tests of CI.

use std::time::Instant;

use anyhow::{Result, bail};
use clap::ValueEnum;

use crate::counts::Counts;
use crate::run::{build_slipway_for_tests, cargo_test, count_tests, loud, slipway, slipway_path};
use crate::{check, conformance, debian, release, repro};

/// The roles of a highly available cluster.
pub const ROLES: [&str; 4] = ["lb", "etcd", "control-plane", "worker"];

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Skip the checks of `cargo xtask check`
    #[arg(long)]
    no_check: bool,
    /// Also run the slow tests: every way to boot, on emulated machines, rolling upgrades, and a release in a container
    #[arg(long)]
    full: bool,
    /// Only run tests on booted machines with this text in their name
    filter: Option<String>,
    /// Driver of the machines. Default: User-mode Linux; without a filter also QEMU, for a few tests
    #[arg(long, value_enum)]
    driver: Option<Driver>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Driver {
    /// User-mode Linux: no KVM needed
    #[default]
    Uml,
    /// QEMU: uses KVM if available
    Qemu,
}

impl Driver {
    pub fn as_str(self) -> &'static str {
        match self {
            Driver::Uml => "uml",
            Driver::Qemu => "qemu",
        }
    }

    fn kernel(self) -> &'static str {
        match self {
            Driver::Uml => "kernel-um",
            Driver::Qemu => "kernel",
        }
    }
}

pub fn run(args: &Args) -> Result<()> {
    let started = Instant::now();
    let mut counts = if args.no_check { Counts::default() } else { check::run(true)? };
    build_slipway_for_tests()?;
    let drivers = match (args.driver, &args.filter) {
        (Some(driver), _) => vec![driver],
        (None, Some(_)) => vec![Driver::Uml],
        (None, None) => vec![Driver::Uml, Driver::Qemu],
    };
    let mut roles = ROLES.to_vec();
    roles.push("single");
    if args.full {
        roles.push("stacked");
    }
    build_images(&drivers, &roles)?;
    if drivers.contains(&Driver::Qemu) {
        make_boot_media()?;
    }
    if args.full {
        loud(&mut slipway(&["build", "single", "--artifact", "disk"])?)?;
    }
    // The lock file does not name Chromium, because Debian's archive removes each version after some weeks.
    if drivers.contains(&Driver::Uml) && !debian::install("chromium")? {
        eprintln!("xtask: tests with a browser are skipped: install chromium");
    }
    if args.filter.is_none() {
        counts += repro::run(&repro::Args::one_role())?;
    }
    let mut all_ended_well = true;
    let mut run_tests = |test, driver: Driver| {
        let mut command = cargo_test(&["--test", test, "--"]);
        command.args(&args.filter).env("SLIPWAY", slipway_path()).env("SLIPWAY_DRIVER", driver.as_str());
        if args.full {
            command.arg("--include-ignored");
        }
        let (ended_well, counts) = count_tests(&mut command)?;
        all_ended_well &= ended_well;
        anyhow::Ok(counts)
    };
    for driver in drivers {
        let mut found = run_tests("booted", driver)?;
        if driver == Driver::Uml {
            found += run_tests("pid1", driver)?;
            found += run_tests("dhcp_servers", driver)?;
            // The unit tests counted these tests as skipped, because they need images.
            counts.skipped = counts.skipped.saturating_sub(found.total());
        }
        counts += found;
    }
    if args.filter.is_none() {
        counts += conformance::run(&conformance::Args::quick())?;
        if args.full {
            counts += release::test()?;
        }
    }
    println!("took {} min", started.elapsed().as_secs().div_ceil(60));
    println!("slipway: {counts}");
    if !all_ended_well || counts.failed > 0 {
        bail!("tests failed");
    }
    Ok(())
}

/// Makes boot media of the smallest role, and rebuilds one to compare.
fn make_boot_media() -> Result<()> {
    let build = ["build", "lb", "--artifact", "disk", "--artifact", "iso", "--artifact", "pxe"];
    loud(&mut slipway(&build)?)?;
    loud(&mut slipway(&["verify", "out/lb/lb.iso"])?)
}

/// Builds images, kubectl, and the kernels for `drivers`. One command starts the longest jobs first.
pub fn build_images(drivers: &[Driver], roles: &[&str]) -> Result<()> {
    loud(&mut slipway(&["keys", "new", "--if-absent", "--no-passphrase"])?)?;
    if drivers.contains(&Driver::Qemu) {
        loud(&mut slipway(&["fetch", "--tools", "qemu"])?)?;
    }
    let mut build = slipway(&["build", "--component", "kubectl"])?;
    for driver in drivers {
        build.args(["--component", driver.kernel()]);
    }
    loud(build.args(roles))
}
