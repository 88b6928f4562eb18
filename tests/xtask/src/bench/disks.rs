//! `cargo xtask bench disks`: a cluster of one machine with plain, encrypted and mirrored disks.

use std::fs::{self, File};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::earlier_release::Release;
use e2e::tang::Tang;
use e2e::wait;
use serde_json::{Value, json};

use super::boot::median;
use crate::host_tools;
use crate::images::{Driver, build_images};
use crate::run::{slipway, target_dir};

const LAB: &str = "bench-disks";
const TIMEOUT: Duration = Duration::from_secs(300);
const WRITES: usize = 100;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Number of reboots of each kind. Medians are printed
    #[arg(long, default_value_t = 3)]
    runs: usize,
    /// Also measure the image of this commit, such as fa05ca76, with today's lab and kernel
    #[arg(long, value_name = "COMMIT")]
    beside: Option<String>,
    /// Measure only this kind of disks
    #[arg(long, value_parser = ["plain", "encrypted", "mirrored"])]
    only: Option<String>,
}

pub fn run(args: &Args) -> Result<()> {
    host_tools::from_debian(&["curl", "tang-show-keys"])?;
    build_images(&[Driver::Uml], &[])?;
    let (tang, mut result) = (Tang::start()?, json!({}));
    let encrypted = format!("[system.disk-encryption]\n{}", tang.setting()?);
    let earlier =
        args.beside.as_deref().map(|commit| Release::build(commit).map(|it| (commit, it))).transpose()?;
    let sides = earlier.iter().map(|(commit, release)| (*commit, Some(release))).chain([("", None)]);
    let kinds = [("plain", ""), ("encrypted", &encrypted), ("mirrored", "mirror.size = '5 GiB'")];
    for (name, setting) in
        kinds.into_iter().filter(|(name, _)| args.only.as_ref().is_none_or(|it| it == name))
    {
        for (commit, release) in sides.clone() {
            let figures = boot(setting, &tang, release).and_then(|()| measure(args.runs.max(1)));
            let down = output(&["lab", "down", LAB]);
            fs::remove_dir_all(target_dir().join(LAB))?;
            let (name, figures) = (format!("{name} {commit}"), figures?);
            eprintln!("{name}: {figures}");
            result[name.trim()] = figures;
            down?;
        }
    }
    println!("{result}");
    Ok(())
}

fn output(words: &[&str]) -> Result<String> {
    let output = slipway(words)?.output().context("starting slipway")?;
    ensure!(output.status.success(), "slipway {words:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn path(name: &str) -> String {
    target_dir().join(LAB).join(name).display().to_string()
}

fn console() -> Result<String> {
    output(&["lab", "console", &format!("{LAB}/s1")])
}

fn boot(setting: &str, tang: &Tang, release: Option<&Release>) -> Result<()> {
    // After an interrupted run.
    if fs::exists(path(""))? {
        fs::remove_dir_all(path(""))?;
    }
    fs::create_dir_all(path(""))?;
    let single = include_str!("../../../../profiles/examples/single.toml").replace("= true", "= false");
    let single = single.replace("[kubernetes]", "[kubernetes]\nexpose-metrics = true");
    fs::write(path("single.toml"), format!("{single}disk.size = '4 GiB'\n{setting}"))?;
    let slipway = |words: &[&str]| release.map_or_else(|| output(words).map(drop), |it| it.slipway(words));
    slipway(&["cluster", "new", &path("single.toml"), "--output", &path("cluster")])?;
    slipway(&["build", "single", "--out", &path("images")])?;
    output(&["build", "--component=kernel-um", "--component=kubectl", "--out", &path("images")])?;
    let disk = |gib: u64| {
        let path = path(&gib.to_string());
        File::create(&path)?.set_len(gib << 30).map(|()| format!("--data-disk=s1={path}"))
    };
    output(&[
        "lab",
        "up",
        LAB,
        "--driver=uml",
        "--cluster",
        &path("cluster"),
        "--images",
        &path("images"),
        &tang.option(),
        &disk(4)?,
        &disk(5)?,
    ])?;
    wait::until("the mirror is whole", TIMEOUT, || {
        ensure!(!setting.starts_with("mirror") || console()?.contains("the mirror is whole"));
        Ok(())
    })
}

fn measure(runs: usize) -> Result<Value> {
    let object = |n| {
        json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "generateName": format!("w{n}") } })
            .to_string()
    };
    fs::write(path("writes.json"), String::from_iter((0..WRITES).map(object)))?;
    let kubectl = |words: &[&str]| output(&[&["lab", "kubectl", LAB, "--"], words].concat());
    let metrics = || kubectl(&["get", "--raw", "/api/v1/nodes/s1:2381/proxy/metrics"]);
    let [mut boots, mut syncs, mut commits] = [(); 3].map(|()| Vec::<f64>::new());
    for run in 1..=runs {
        output(&["reboot", "--force", "--node", &format!("{LAB}/s1")])?;
        boots.push(wait::until("the machine is up", TIMEOUT, || {
            let seconds =
                |line: &str| line.trim().strip_suffix("] machine: up")?.rsplit_once('[')?.1.parse().ok();
            console()?.lines().filter_map(seconds).nth(run).context("reading the console")
        })?);
        let before = wait::until("etcd has metrics", TIMEOUT, metrics)?;
        kubectl(&["create", "--validate=false", "--filename", &path("writes.json")])?;
        let after = metrics()?;
        for (name, all) in [("wal_fsync", &mut syncs), ("backend_commit", &mut commits)] {
            all.push(mean_ms(name, &before, &after).with_context(|| format!("finding etcd's {name}"))?);
        }
    }
    eprintln!("boots {boots:.1?} s, fsyncs {syncs:.2?} ms, commits {commits:.2?} ms");
    Ok(json!({ "boot-seconds": median(boots), "wal-fsync-ms": median(syncs), "commit-ms": median(commits) }))
}

fn mean_ms(name: &str, before: &str, after: &str) -> Option<f64> {
    let growth = |part| {
        let prefix = format!("etcd_disk_{name}_duration_seconds_{part} ");
        let value =
            |text: &str| text.lines().find_map(|line| line.strip_prefix(&prefix)?.parse::<f64>().ok());
        Some(value(after)? - value(before)?)
    };
    Some(1000.0 * growth("sum")? / growth("count")?)
}
