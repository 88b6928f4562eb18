//! `slipway disks`: disks with their contents, each followed by its partitions.

use anyhow::Result;
use fleet::node::ApiRequest;
use node_api::Verb;
use node_api::reply::{Disk, DiskHealth, Disks};

use super::named::Named;
use super::show::{self, bytes};
use super::table::Cell;
use super::target_args::TargetArgs;
use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    target: Named<TargetArgs>,
}

const HEAD: [&str; 9] = ["NAME", "SIZE", "HOLDS", "USED BY", "MODEL", "SERIAL", "READ", "WRITTEN", "HEALTH"];

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    show::table::<Disks>(&args.target, context, &ApiRequest::new(Verb::Disks), &HEAD, |reply| {
        reply.disks.iter().flat_map(rows).collect()
    })
}

fn health(health: &DiskHealth) -> String {
    let figures = [(health.wear_percent, "% worn"), (health.errors, "errors"), (health.celsius, "°C")];
    let figures = figures.into_iter().filter_map(|(value, unit)| Some(format!(", {} {unit}", value?)));
    format!("{}{}", if health.failing { "FAILING" } else { "passed" }, String::from_iter(figures))
}

fn rows(disk: &Disk) -> Vec<Vec<Cell>> {
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    let user = disk.user.clone().or_else(|| Some(disk.holders.join(", ")));
    let mut rows = vec![vec![
        disk.name.as_str().into(),
        bytes(disk.size_bytes).into(),
        if disk.read_only { "read-only".to_owned() } else { text(&disk.holds) }.into(),
        text(&user).into(),
        text(&disk.model).into(),
        text(&disk.serial).into(),
        bytes(disk.read_bytes).into(),
        bytes(disk.written_bytes).into(),
        disk.health.as_ref().map(health).unwrap_or_default().into(),
    ]];
    rows.extend(disk.partitions.iter().map(|partition| {
        vec![
            format!("  {}", partition.name).into(),
            bytes(partition.size_bytes).into(),
            partition.label.as_deref().unwrap_or_default().into(),
        ]
    }));
    rows
}
