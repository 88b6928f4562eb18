//! `slipway etcd verify`

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::Result;
use cluster::directory;
use fleet::kubernetes::Kubernetes;
use fleet::node::Target;
use fleet::recovery::snapshot;
use fleet::recovery::{Backup, Recovery, drill};
use fleet::rollout::Fleet;
use lab_cluster::throwaway::{Throwaway, ThrowawayArgs};
use serde_json::json;

use super::super::{operator, print, runtime};
use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Snapshot from `slipway etcd snapshot`
    file: PathBuf,
    /// Cluster directory, which has the keys that decrypt Secrets
    #[arg(long, value_name = "DIR", env = "SLIPWAY_CLUSTER")]
    cluster: PathBuf,
    #[command(flatten)]
    lab: ThrowawayArgs,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    let mib = u32::try_from(snapshot::open(&args.file)?.metadata()?.len() >> 20)?;
    let catalog = context.catalog()?;
    let (backup, keys) = (Backup::read(&args.file)?, directory::read_secrets(&args.cluster)?.encryption_key);
    let lab = Throwaway {
        description: drill::description(&directory::read_plan(&args.cluster, &catalog)?)?,
        // With CAs of its own, the lab and the real cluster could not talk to each other.
        keys: keys.clone(),
        // The API server holds all objects in its caches.
        more_mib: mib.saturating_mul(4),
    };
    let contents = lab.run(&args.lab, context, |cluster, site| {
        let fleet = Fleet {
            recovery_key: None,
            target: Target::load(cluster, None, &[], site)?,
            roles: catalog.roles,
            api: Some(Kubernetes::load(cluster, site)?),
            moving: None,
            operator: operator()?,
            new: BTreeSet::new(),
            progress: context.progress.clone(),
        };
        runtime()?.block_on(Recovery::new(&fleet).drill(backup, &keys))
    })?;
    if context.json {
        return print::json(json!(contents));
    }
    for (resource, count) in &contents.objects {
        print::line(format_args!("{count:>7}  {resource}"))?;
    }
    for resource in &contents.unread {
        print::line(format_args!("{:>7}  {resource}: not read, because its webhook does not run here", "?"))?;
    }
    let (all, secrets) =
        (contents.objects.values().sum::<usize>(), contents.objects.get("secrets").unwrap_or(&0));
    print::line(format_args!(
        "{} restores: {all} objects were read, {secrets} Secrets among them",
        args.file.display()
    ))
}
