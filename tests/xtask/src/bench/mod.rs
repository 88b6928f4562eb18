//! `cargo xtask bench`: build times, sizes, boot times and memory; outages after failures.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use image_format::Digest;
use image_format::artifacts::{self, Artifacts};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::run::{build_slipway_for_tests, loud, root, slipway};

mod boot;
mod disks;
mod ha;
mod images;
mod kubeadm;
mod mkosi;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, clap::Subcommand)]
enum What {
    /// Boot clusters of four and nine machines until a pod answers; also measure memory, sizes and builds
    Boot(boot::Args),
    /// Compare boot times and etcd's commits on plain, encrypted and mirrored disks
    Disks(disks::Args),
    /// Measure builds, sizes and boots of disk images, ISOs and network boot files, and builds by mkosi
    Images(images::Args),
    /// Break a highly available cluster in every way, and measure how long clients notice
    Ha(ha::Args),
    /// Compare with Debian machines that kubeadm joins, in the same lab. Needs root
    Kubeadm(kubeadm::Args),
}

pub fn run(args: &Args) -> Result<()> {
    build_slipway_for_tests()?;
    match &args.what {
        What::Boot(args) => boot::run(args),
        What::Disks(args) => disks::run(args),
        What::Images(args) => images::run(args),
        What::Ha(args) => ha::run(args),
        What::Kubeadm(args) => kubeadm::run(args),
    }
}

/// The duration of a command, and the CPU time of all its processes, which depends less on other work on this machine.
#[derive(Debug, Serialize)]
pub struct Seconds {
    pub elapsed: f64,
    pub cpu: f64,
}

/// Runs `slipway`. Its output goes to the standard error, because figures go to the standard output.
fn timed(args: &[&str]) -> Result<Seconds> {
    let mut command = slipway(args)?;
    measure(|| loud(command.stdout(std::io::stderr())))
}

pub fn measure(run: impl FnOnce() -> Result<()>) -> Result<Seconds> {
    let (start, cpu) = (Instant::now(), children_cpu()?);
    run()?;
    Ok(Seconds { elapsed: start.elapsed().as_secs_f64(), cpu: children_cpu()? - cpu })
}

fn children_cpu() -> Result<f64> {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN).context("reading the CPU time of commands")?;
    let time = usage.user_time() + usage.system_time();
    Ok(Duration::from_micros(time.num_microseconds().unsigned_abs()).as_secs_f64())
}

/// Time of a build after the description of `service` has changed, which is part of the image of `role`.
fn rebuild(service: &str, role: &str, build: &[&str]) -> Result<Seconds> {
    let file = root().join("profiles/services").join(service).with_extension("toml");
    let before = fs::read_to_string(&file).with_context(|| format!("reading {}", file.display()))?;
    let image = root_hash(role)?;
    let text = before.replacen("description = \"", "description = \"changed: ", 1);
    fs::write(&file, text).with_context(|| format!("writing {}", file.display()))?;
    let changed = timed(build);
    let new_image = root_hash(role);
    fs::write(&file, before).with_context(|| format!("restoring {}", file.display()))?;
    ensure!(new_image? != image, "the image of role {role} did not change");
    timed(build)?;
    changed
}

fn root_hash(role: &str) -> Result<Digest> {
    Ok(artifact::<Artifacts>(role, artifacts::FILE)?.root_hash)
}

fn artifact<T: DeserializeOwned>(role: &str, file: &str) -> Result<T> {
    let path = root().join("out").join(role).join(file);
    let text = fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
    serde_json::from_str(&text).with_context(|| format!("parsing {}", path.display()))
}
