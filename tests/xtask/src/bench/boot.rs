//! `cargo xtask bench boot`: boot times, memory per machine, image sizes and build times of clusters.

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::{artifact, rebuild, timed};
use crate::demo::{self, Cluster};
use crate::images::{Driver, ROLES, build_images};
use crate::run::{loud, slipway};

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Driver of the machines
    #[arg(long, value_enum, default_value_t)]
    driver: Driver,
    /// Number of boots of each cluster. Medians are printed
    #[arg(long, default_value_t = 3)]
    runs: usize,
}

pub fn run(args: &Args) -> Result<()> {
    build_images(&[args.driver], &ROLES)?;
    let mut result =
        json!({ "driver": args.driver.as_str(), "build-seconds": builds()?, "slot-bytes": sizes()? });
    for (name, cluster) in [("four-machines", Cluster::Demo), ("nine-machines", Cluster::Nine)] {
        let boots = (0..args.runs.max(1)).map(|_| boot(args.driver, cluster)).collect::<Result<Vec<_>>>()?;
        let seconds = median(boots.iter().map(|boot| boot.answer).collect());
        let memory = boots.last().map(|boot| boot.memory.clone()).unwrap_or_default();
        println!("{name}: a pod answered {seconds:.1} s after power-on (median of {})", boots.len());
        for (machine, mib) in memory.as_object().into_iter().flatten() {
            println!("  {machine:<8}{mib:>6} MiB in use");
        }
        let all: Vec<f64> = boots.iter().map(|boot| boot.answer).collect();
        result[name] = json!({ "seconds": all, "memory-mib": memory });
    }
    println!("{result}");
    Ok(())
}

struct Boot {
    /// Seconds from power-on to a pod's answer.
    answer: f64,
    /// Memory in use by machine, in MiB.
    memory: Value,
}

fn boot(driver: Driver, cluster: Cluster) -> Result<Boot> {
    let lab = format!("bench-{}", driver.as_str());
    let answer = demo::boot(&lab, driver, cluster);
    let memory = memory(&lab);
    loud(&mut slipway(&["lab", "down", &lab])?)?;
    Ok(Boot { answer: answer?.after.as_secs_f64(), memory: memory? })
}

fn memory(lab: &str) -> Result<Value> {
    let cluster = json_of(&["lab", "status", lab])?;
    let mut found = serde_json::Map::new();
    for machine in cluster["machines"].as_array().into_iter().flatten() {
        let name = machine["machine"].as_str().or(machine["name"].as_str()).unwrap_or_default();
        found.insert(name.to_owned(), json!(used_mib(lab, name)?));
    }
    Ok(Value::Object(found))
}

/// A machine's total memory, less its available memory.
pub(super) fn used_mib(lab: &str, machine: &str) -> Result<u64> {
    let status = json_of(&["status", "--node", &format!("{lab}/{machine}")])?;
    let memory = &status[0]["reply"]["memory"];
    let bytes = |field: &str| memory[field].as_u64().with_context(|| format!("no {field} in {status}"));
    Ok((bytes("total_bytes")? - bytes("available_bytes")?) >> 20)
}

/// Seconds of a build without changes, and of one after a service file has changed.
fn builds() -> Result<Value> {
    let build = [&["build"][..], &ROLES].concat();
    let unchanged = (0..3).map(|_| Ok(timed(&build)?.elapsed)).collect::<Result<Vec<_>>>()?;
    let changed = rebuild("flannel", "worker", &["build", "worker"])?.elapsed;
    Ok(json!({ "unchanged": median(unchanged), "service-changed": changed }))
}

fn sizes() -> Result<Value> {
    ROLES
        .iter()
        .map(|role| Ok((role.to_string(), artifact::<Value>(role, "sizes.json")?["slot"].clone())))
        .collect()
}

pub(super) fn json_of(args: &[&str]) -> Result<Value> {
    let output = slipway(&[&["--json"], args].concat())?.output().context("starting slipway")?;
    serde_json::from_slice(&output.stdout)
        .with_context(|| format!("parsing the output of slipway {}", args.join(" ")))
}

pub(super) fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or_default()
}
