//! `slipway cluster apply --rehearse`: applies the edit to a lab first.

use std::path::{Path, PathBuf};
use std::thread;

use anyhow::{Context as _, Result, anyhow};
use fleet::changes::{Cluster, Signer, Surroundings};
use fleet::node::Site;
use lab_cluster::rehearsal::Rehearsal;

use super::ClusterArgs;
use crate::node::upgrade_build::build_for_rehearsal;
use crate::node::{operator, runtime};
use crate::{Context, build};

const IMAGES: &str = "out/rehearsal";

#[derive(Debug, clap::Args)]
#[group(id = "rehearsal")]
pub(super) struct Args {
    /// Try the change in a lab first. The real cluster is only changed if that succeeds, and never with --dry-run
    #[arg(long)]
    pub rehearse: bool,
    /// Disk images for the rehearsal lab. Default: build them in out/rehearsal with the cluster's settings and lock
    /// file
    #[arg(long, value_name = "DIR", requires = "rehearse")]
    rehearse_from: Option<PathBuf>,
}

impl Args {
    pub(super) async fn run(
        &self,
        real: &Cluster<'_>,
        args: &ClusterArgs,
        resets: bool,
        context: &Context,
    ) -> Result<()> {
        let ([before, after], catalog) = (real.edit()?, context.catalog()?);
        let minor = if self.rehearse_from.is_none() { real.minor_version().await? } else { None };
        let rehearse = || {
            let (images, key) =
                (self.rehearse_from.clone().unwrap_or_else(|| IMAGES.into()), args.key.as_deref());
            if self.rehearse_from.is_none() {
                let lock = |build: &mut _| build::use_lock(build, args.directory.path()?);
                build_for_rehearsal(&before.plan, minor.as_deref(), &images, context, lock)?;
            }
            let surplus = before.surplus_workers(&after)?;
            let (described, edited) =
                (before.for_rehearsal(&surplus, &catalog)?, after.for_rehearsal(&surplus, &catalog)?);
            Rehearsal { described, images, key }.run(context, |lab, site| {
                edited.write(lab)?;
                apply(lab, site, key, resets, context)
            })
        };
        // A lab needs runtimes of its own.
        let outcome =
            thread::scope(|scope| scope.spawn(rehearse).join()).map_err(|_| anyhow!("it has panicked"));
        outcome.flatten().context("the rehearsal has failed, so the cluster is unchanged")?;
        context.progress.note("the rehearsal has succeeded");
        Ok(())
    }
}

fn apply(lab: &Path, site: &Site, key: Option<&Path>, resets: bool, context: &Context) -> Result<()> {
    let report = |machine: &str, outcome: Result<String>| {
        let text = outcome.unwrap_or_else(|error| format!("{error:#}"));
        context.progress.note(&format!("lab rehearsal: {machine}: {text}"));
    };
    let (catalog, operator, progress) = (&context.catalog()?, &operator()?, &context.progress);
    let mut cluster = Cluster::load(
        lab,
        key,
        Signer::OwnKey,
        Surroundings { site, catalog, operator, progress, report: &report },
    )?;
    let configs = cluster.edited(resets)?;
    runtime()?.block_on(async {
        cluster.apply_edited(configs).await?;
        cluster.check_objects().await
    })
}
