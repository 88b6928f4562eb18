//! `slipway lock`

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use cluster::directory::PLAN;
use images::lock::own::{self, Change, Report};
use images::lock::renew::{Renewed, renew};
use images::lock::{Lock, LockedPackage};
use machine_config::Arch;

use crate::Context;
use crate::context::Exit;

/// The lock is written, but something is not renewed that `--keep` does not name.
const EXIT_PARTLY: u8 = 3;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Update `slipway.lock` in this cluster directory. Default: update `profiles/slipway.lock` in the checkout
    #[arg(long, value_name = "DIR", env = "SLIPWAY_CLUSTER")]
    cluster: Option<PathBuf>,
    /// Keep the pinned version of `kubernetes`, `etcd`, `containerd`, `runc`, `go`, or a component such as `kernel`
    #[arg(long, value_name = "NAME", value_delimiter = ',', requires = "cluster")]
    keep: Vec<String>,
    /// Also trust this OpenPGP key for the package archive, such as a new Debian key or the key of your own mirror
    #[arg(long = "archive-key", value_name = "FILE.asc", requires = "cluster")]
    archive_keys: Vec<PathBuf>,
}

pub fn run(args: &Args, context: &Context) -> Result<()> {
    ensure!(!context.options().offline, "renewing the lock needs Debian's archive: leave out --offline");
    match &args.cluster {
        Some(cluster) => of_cluster(cluster, args, context),
        None => of_checkout(context),
    }
}

fn of_cluster(cluster: &Path, args: &Args, context: &Context) -> Result<()> {
    let name = cluster.display();
    ensure!(
        cluster.join(PLAN).is_file(),
        "{name} has no {PLAN}: name the directory that slipway cluster new made"
    );
    let mut build = context.build()?;
    let plan = cluster::directory::read_plan(cluster, &context.catalog()?)?;
    crate::build::add_settings(&mut build.profiles, &plan)?;
    let has_arm64 = plan.recipients().any(|machine| machine.arch == Arch::Arm64);
    let report = own::renew(build, cluster, &args.keep, &args.archive_keys, has_arm64)?;
    print(&report, cluster, context);
    ensure!(report.kept.keys().all(|name| args.keep.contains(name)), Exit(EXIT_PARTLY));
    Ok(())
}

fn print(report: &Report, cluster: &Path, context: &Context) {
    if context.json {
        println!(
            "{}",
            serde_json::json!({ "event": "result", "changed": report.changed, "kept": report.kept })
        );
        return;
    }
    for Change { name, from, to } in &report.changed {
        match (from.is_empty(), to.is_empty()) {
            (true, _) => println!("{name}: new, {to}"),
            (_, true) => println!("{name}: no longer needed"),
            _ => println!("{name}: {from} -> {to}"),
        }
    }
    report.kept.iter().for_each(|(name, why)| println!("{name} is not renewed: {why}"));
    let (changed, kept) = (report.changed.len(), report.kept.len());
    let next = if changed > 0 {
        format!(". Next: slipway upgrade --all --build --cluster {}", cluster.display())
    } else {
        String::new()
    };
    println!("{}: {changed} changed, {kept} not renewed{next}", cluster.join(own::FILE).display());
}

/// Prints the packages that changed.
fn of_checkout(context: &Context) -> Result<()> {
    ensure!(context.checkout()?.is_some(), "name the cluster whose lock to renew, with --cluster DIR");
    let (servers, profiles) = (context.options().mirror.find()?, context.profiles()?);
    let Renewed { lock, previous } = renew(&profiles, &context.store()?, servers, &context.progress)?;
    let key = |package: &LockedPackage| (package.full_name(), package.version.clone());
    let old: BTreeSet<_> = previous.iter().flat_map(Lock::packages).map(key).collect();
    let new: BTreeSet<_> = lock.packages().iter().map(key).collect();
    let added: Vec<String> =
        new.difference(&old).map(|(name, version)| format!("{name} {version}")).collect();
    let removed: Vec<String> =
        old.difference(&new).map(|(name, version)| format!("{name} {version}")).collect();
    if context.json {
        let result =
            serde_json::json!({"event": "result", "packages": new.len(), "added": added, "removed": removed});
        println!("{result}");
        return Ok(());
    }
    if previous.is_some() {
        removed.iter().for_each(|package| println!("- {package}"));
        added.iter().for_each(|package| println!("+ {package}"));
    }
    let bytes: u64 = lock.packages().iter().map(|package| package.size).sum();
    println!(
        "{}: {} packages, {}; {} added, {} removed. Next: slipway fetch",
        profiles.lock_path().display(),
        new.len(),
        indicatif::HumanBytes(bytes),
        added.len(),
        removed.len()
    );
    Ok(())
}
