//! `slipway lab up`: until the cluster is up, the lab goes down with this command. Afterwards it keeps running.

use anyhow::Result;
use lab_cluster::up::{self, Booted, Options};
use lab_cluster::{Lab, pool};

use crate::Context;

pub fn run(args: &Options, context: &Context) -> Result<()> {
    let Booted { lab, record, guard, took, has_plugin } = up::start(args, context)?;
    guard.detach()?;
    if context.json {
        return super::status::run(&lab, context);
    }
    let name = &lab.name;
    if args.no_wait {
        println!("lab {name}: machines are switched on");
    } else {
        println!("lab {name}: up {:.1} s after power-on", took.as_secs_f64());
    }
    if !record.ready.is_empty() {
        show_nodes(&lab);
    }
    let slipway = command_name();
    println!("next: {slipway} lab status {name}");
    if !record.nodes.is_empty() {
        if !record.kubectl().exists() {
            println!("      {slipway} build --component kubectl --out {}", record.images.display());
        }
        println!("      {slipway} lab kubectl {name} -- get nodes");
    }
    if let Some(spare) = lab.dir.read_spec()?.spares.first() {
        println!("      {slipway} lab pool {name}/{} 2", pool::pool_of(spare));
    }
    println!("      {slipway} lab down {name}");
    if !has_plugin {
        println!("nodes get ready when you have installed a network plugin, for example with:");
        println!("      slipway lab kubectl {name} -- apply --filename FILE");
    }
    Ok(())
}

/// The lab is up and detached by now, so a failure here is only a warning.
fn show_nodes(lab: &Lab) {
    let list = ["get", "nodes", "--request-timeout=30s"];
    match lab.kubectl().and_then(|mut kubectl| Ok(kubectl.args(list).status()?)) {
        Ok(status) if status.success() => {}
        Ok(status) => tracing::warn!("listing the nodes: kubectl ended with {status}"),
        Err(error) => tracing::warn!("listing the nodes: {error:#}"),
    }
}

/// For hints: after `cargo run`, there may be no `slipway` in `PATH`.
fn command_name() -> &'static str {
    let is_run_by_cargo =
        std::env::var_os("CARGO_PKG_NAME").is_some_and(|name| name == env!("CARGO_PKG_NAME"));
    if is_run_by_cargo { "cargo run --" } else { "slipway" }
}
