//! `slipway cluster apply`: brings the machines to the state that cluster.toml describes.

use std::collections::BTreeMap;

use anyhow::Result;
use fleet::changes::Cluster;
use machine_config::MachineName;
use serde_json::{Value, json};

use super::{ClusterArgs, change};
use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
    /// Remove the config and all data of machines that leave, before they shut down. Default: their disks keep everything
    #[arg(long)]
    reset: bool,
    /// Undo changes that another copy of the directory has made. Default: refuse if the directory is behind the cluster
    #[arg(long, conflicts_with = "dry_run")]
    overwrite: bool,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    change(&args.cluster, context, async |cluster| {
        if args.overwrite {
            cluster.overwrite().await?;
        }
        let configs = cluster.edited(args.reset)?;
        let changes = cluster.changes(&configs)?;
        if !context.json {
            print(cluster, &changes);
        } else if args.dry_run {
            let change = |(change, machines)| json!({ "change": change, "machines": machines });
            println!("{}", changes.iter().map(change).collect::<Value>());
        }
        if !args.dry_run {
            cluster.apply(configs).await?;
            cluster.check_objects().await?;
        }
        Ok(())
    })
}

fn print(cluster: &Cluster<'_>, changes: &BTreeMap<String, Vec<MachineName>>) {
    if changes.is_empty() {
        println!("cluster.toml has no changes");
    }
    for (change, machines) in changes {
        let names: Vec<&str> = machines.iter().map(MachineName::as_str).collect();
        let names = if cluster.are_all(machines) { "all machines".to_owned() } else { names.join(", ") };
        println!("{names}: {change}");
    }
}
