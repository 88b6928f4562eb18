//! `slipway etcd`: the members of a cluster's etcd.

mod maintenance;
mod recover;
mod restore;
mod snapshot;
mod verify;

use anyhow::{Result, ensure};
use fleet::node::{ApiRequest, Connection, Machine, Target};
use machine_config::Part;
use node_api::reply::{Etcd, EtcdMember};
use serde::de::DeserializeOwned;

use super::named::Named;
use super::show::{self, bytes};
use super::style::Severity;
use super::table::Cell;
use super::target_args::TargetArgs;
use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    /// List etcd members with their database size and stored snapshots
    Status(StatusArgs),
    /// Save a snapshot of etcd's data to a file
    Snapshot(snapshot::Args),
    /// Restore all etcd members from a snapshot, replacing their data
    Restore(restore::Args),
    /// Test a snapshot by restoring it in a local lab and reading its objects and Secrets. No real machine is
    /// contacted
    Verify(verify::Args),
    /// Rebuild the etcd cluster from its last surviving member, keeping that member's data
    Recover(recover::Args),
    /// Defragment one member at a time, and clear resolved alarms. Use this when etcd has reached its quota
    Defrag(maintenance::DefragArgs),
    /// Transfer leadership to the named member
    MoveLeader(maintenance::MoveLeaderArgs),
}

#[derive(Debug, clap::Args)]
struct StatusArgs {
    #[command(flatten)]
    target: Named<TargetArgs>,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    match &args.verb {
        Verb::Status(args) => status(args, context),
        Verb::Snapshot(args) => snapshot::run(args, context),
        Verb::Restore(args) => restore::run(args, context),
        Verb::Verify(args) => verify::run(args, context),
        Verb::Recover(args) => recover::run(args, context),
        Verb::Defrag(args) => maintenance::defrag(args, context),
        Verb::MoveLeader(args) => maintenance::move_leader(args, context),
    }
}

/// Leaves only machines with this part.
fn with_part(mut target: Target, part: Part, context: &Context) -> Result<Target> {
    let roles = context.catalog()?.roles;
    target.machines.retain(|machine| roles.get(&machine.role).is_some_and(|role| role.parts.contains(&part)));
    Ok(target)
}

fn members(target: Target, context: &Context) -> Result<Target> {
    let target = with_part(target, Part::Etcd, context)?;
    ensure!(!target.machines.is_empty(), "none of the selected machines is an etcd member");
    Ok(target)
}

async fn ask<T: DeserializeOwned>(target: &Target, machine: &Machine, request: &ApiRequest) -> Result<T> {
    Connection::open(target, machine).await?.document(request).await
}

const HEAD: [&str; 7] = ["STATE", "VERSION", "USED", "SIZE", "SNAPSHOTS", "LAST COPY", "PROBLEM"];

fn status(args: &StatusArgs, context: &Context) -> Result<()> {
    let target = members(args.target.load()?, context)?;
    let request = ApiRequest::new(node_api::Verb::Etcd);
    show::table_of::<Etcd>(&target, context, &request, &HEAD, rows)
}

/// A row for the member with its latest snapshot, and one for each other snapshot.
fn rows(etcd: &Etcd) -> Vec<Vec<Cell>> {
    let mut snapshots =
        etcd.snapshots.iter().map(|snapshot| format!("{} ({})", snapshot.name, bytes(snapshot.bytes)));
    let latest = snapshots.next().unwrap_or_default();
    let copied = etcd.copied.as_deref().unwrap_or_default();
    let empty = || Cell::from("");
    let first = match &etcd.member {
        Some(member) => vec![
            state(member),
            member.version.as_str().into(),
            bytes(member.used_bytes).into(),
            format!("{} of {}", bytes(member.size_bytes), bytes(member.quota_bytes)).into(),
            latest.into(),
            copied.into(),
            Cell::new(member.alarms.join("; "), Severity::Bad),
        ],
        None => {
            let problem = Cell::new("see slipway status", Severity::Bad);
            let state = Cell::new("no answer", Severity::Bad);
            vec![state, empty(), empty(), empty(), latest.into(), copied.into(), problem]
        }
    };
    let others =
        snapshots.map(|text| vec![empty(), empty(), empty(), empty(), text.into(), empty(), empty()]);
    std::iter::once(first).chain(others).collect()
}

fn state(member: &EtcdMember) -> Cell {
    match member {
        EtcdMember { has_leader: false, .. } => Cell::new("no quorum", Severity::Bad),
        EtcdMember { is_learner: true, .. } => Cell::new("joining", Severity::Busy),
        EtcdMember { is_leader: true, .. } => Cell::new("leader", Severity::Good),
        _ => Cell::new("follower", Severity::Good),
    }
}

#[cfg(test)]
mod tests {
    use node_api::reply::EtcdSnapshot;

    use super::*;

    #[test]
    fn each_stored_snapshot_has_a_row() {
        let snapshot = |name: &str| EtcdSnapshot { name: name.to_owned(), bytes: 4096 };
        let snapshots = vec![snapshot("b"), snapshot("a")];
        let mut etcd = Etcd { member: None, snapshots, copied: None };
        let found = rows(&etcd);
        assert_eq!(found.len(), 2);
        assert_eq!((&found[0][4], &found[1][4]), (&"b (4.00 KiB)".into(), &"a (4.00 KiB)".into()));
        assert!(found.iter().all(|row| row.len() == HEAD.len()));
        etcd.snapshots.clear();
        assert_eq!(rows(&etcd).len(), 1);
    }
}
