//! `slipway cluster apply`: brings the machines to the state that cluster.toml describes.

use anyhow::Result;
use cluster::{age_file, git};
use fleet::changes::{Review, Signer};
use machine_config::MachineName;
use serde_json::json;

use super::{ClusterArgs, change, marked, rehearse};
use crate::Context;
use crate::node::confirm::confirm;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Only show what would change. This works in an encrypted directory even without an age key
    #[arg(long)]
    dry_run: bool,
    /// Erase the config and all data of removed machines before they shut down. Default: leave their disks untouched
    #[arg(long)]
    reset: bool,
    /// Overwrite changes that were applied from another copy of the cluster directory. Default: refuse if this copy
    /// is out of date
    #[arg(long, conflicts_with = "dry_run")]
    overwrite: bool,
    /// Do not ask for confirmation before irreversible changes, such as enabling IPv6 for pods or enlarging subnets
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    rehearsal: rehearse::Args,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    let directory = args.cluster.directory.path()?;
    if args.dry_run && !args.rehearsal.rehearse && git::is_encrypted(directory) && !age_file::may_have_key() {
        context.progress.note("without an age key, only changes of the description and its files are shown");
        print(&Review::without_secrets(directory, &context.catalog()?, args.reset)?, context);
        return Ok(());
    }
    change(&args.cluster, Signer::OwnKey, context, async |cluster| {
        if args.overwrite {
            cluster.overwrite().await?;
        }
        let configs = cluster.edited(args.reset)?;
        if args.dry_run || !context.json {
            print(&cluster.review(&configs)?, context);
        }
        match cluster.lasting_change() {
            Some(warning) if args.dry_run || args.yes => context.progress.note(warning),
            Some(warning) => confirm(warning, false)?,
            None => {}
        }
        if args.rehearsal.rehearse {
            args.rehearsal.run(cluster, &args.cluster, args.reset, context).await?;
        }
        if !args.dry_run {
            cluster.apply_edited(configs).await?;
            cluster.check_objects().await?;
            cluster.note_deployed()?;
        }
        Ok(())
    })
}

fn print(review: &Review, context: &Context) {
    if context.json {
        let change = |(change, machines)| json!({ "change": change, "machines": machines });
        return println!("{}", marked(review.changes.iter().map(change).collect()));
    }
    if review.changes.is_empty() {
        println!("cluster.toml has no changes");
    }
    for (change, machines) in &review.changes {
        let names: Vec<&str> = machines.iter().map(MachineName::as_str).collect();
        let names = if review.are_all(machines) { "all machines".to_owned() } else { names.join(", ") };
        println!("{names}: {change}");
    }
}
