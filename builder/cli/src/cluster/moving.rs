//! `slipway cluster move`

use std::net::{SocketAddr, ToSocketAddrs as _};

use anyhow::Result;
use cluster::directory;
use cluster::node_api::Inventory;
use fleet::changes::{Move, MoveOptions, Signer};
use lab_cluster::running;
use machine_config::host::bare_host;
use serde_json::json;

use super::{ClusterArgs, change, marked};
use crate::Context;
use crate::node::confirm::confirm;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Only show which machines would move, and what you must update manually
    #[arg(long)]
    dry_run: bool,
    /// Reboot the machines, and wait for them at their new addresses. Default: switch them off
    #[arg(long)]
    reboot: bool,
    /// Current address of a machine that is reachable at neither its old nor its new address. Can be repeated
    #[arg(long, value_name = "MACHINE=ADDRESS", value_parser = place)]
    at: Vec<(String, SocketAddr)>,
    /// Continue even if some machines are unreachable or no etcd snapshot can be saved
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

fn place(text: &str) -> Result<(String, SocketAddr), &'static str> {
    let wrong = "expected MACHINE=ADDRESS, such as w1=10.0.0.7";
    let (name, address) = text.split_once('=').ok_or(wrong)?;
    let found = (bare_host(address), node_api::PORT).to_socket_addrs().ok().and_then(|mut all| all.next());
    Ok((name.to_owned(), found.ok_or(wrong)?))
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    let options =
        MoveOptions { at: args.at.iter().cloned().collect(), reboots: args.reboot, is_forced: args.force };
    let planned =
        Inventory::of(&directory::read_plan(args.cluster.directory.path()?, &context.catalog()?)?).machines;
    let named = options.at.values().copied();
    let planned = planned.iter().map(|machine| SocketAddr::new(machine.address, node_api::PORT));
    running::forward(&args.cluster.place(context)?.directory, planned.chain(named))?;
    change(&args.cluster, Signer::OwnKey, context, async |cluster| {
        let plan = cluster.plan_move(&options).await?;
        if args.dry_run || !context.json {
            print(&plan, context);
        }
        if args.dry_run {
            return Ok(());
        }
        if !plan.moving.is_empty() {
            let cluster =
                if plan.is_cold { "The whole cluster stops meanwhile." } else { "The others keep running." };
            let warning = format!(
                "{} machines go down, and answer only at their new addresses then. {cluster}",
                plan.moving.len()
            );
            confirm(&warning, args.yes)?;
        }
        context.progress.note(match cluster.make_move(plan, &options).await? {
            true => "all machines are healthy at their addresses",
            false => "next: switch the machines on in their new network. Then this command checks them, and ends their drain",
        });
        cluster.note_deployed()
    })
}

fn print(Move { moving, silent, is_cold, left_behind, .. }: &Move, context: &Context) {
    if context.json {
        return println!(
            "{}",
            marked(
                json!({ "moving": moving, "silent": silent, "cold": is_cold, "left-behind": left_behind })
            )
        );
    }
    moving.iter().for_each(|(name, change)| println!("{name}: {change}"));
    silent.iter().for_each(|name| println!("{name}: no answer"));
    left_behind.iter().for_each(|what| println!("does not follow: {what}"));
    if moving.is_empty() {
        println!("no machine that answers has to move");
    }
}
