//! `slipway upgrade --build` and `--rehearse`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use fleet::cluster::{Plan, directory, keys};
use fleet::kubernetes::Kubernetes;
use fleet::node::Target;
use fleet::rollout::updates::Updates;
use fleet::rollout::{Fleet, Report};
use images::build::BuildContext;
use images::bundle::Bundle;
use images::emit::Medium;
use images::lock::own;
use images::make::{Order, make};

use super::runtime;
use crate::lab::Rehearsal;
use crate::{Context, OUT, build, freshness};

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Building")]
pub struct BuildArgs {
    /// Build the updates first, with the cluster's roles, settings, lock and minor version of Kubernetes
    #[arg(long, requires = "all", conflicts_with_all = ["bundles", "status"])]
    pub build: bool,
    /// Directory for the updates
    #[arg(long, value_name = "DIR", default_value = OUT, requires = "build")]
    out: PathBuf,
    /// Key that signs the updates. Default: ~/.config/slipway/keys/config.key
    #[arg(long, value_name = "FILE", requires = "build")]
    key: Option<PathBuf>,
    /// Upgrade a lab with the cluster's description first. The cluster is left alone if that fails
    #[arg(long, requires = "all", conflicts_with = "status")]
    pub rehearse: bool,
    /// Disk images that the lab begins with. Default: new ones, without the cluster's lock
    #[arg(long, value_name = "DIR", requires = "rehearse")]
    rehearse_from: Option<PathBuf>,
}

impl BuildArgs {
    pub(super) fn build(&self, cluster: &Path, fleet: &Fleet, context: &Context) -> Result<Vec<Bundle>> {
        let plan = directory::read_plan(cluster, &context.catalog()?)?;
        let signer = Some(Arc::new(keys::load_signing_key(self.key.as_deref())?));
        let order = Order { signer, ..order(&plan, Medium::Update, &self.out)? };
        let mut build = prepare(&plan, fleet, context)?;
        own::apply(&mut build, cluster)?;
        freshness::forget(&order)?;
        make(&Arc::new(build), &order, &|_| ())?;
        order
            .roles
            .iter()
            .map(|role| Bundle::open(&self.out.join(role).join(format!("{role}.update"))))
            .collect()
    }

    pub(super) fn rehearse(
        &self,
        cluster: &Path,
        real: &Fleet,
        updates: &Updates,
        context: &Context,
    ) -> Result<()> {
        let images = self.rehearse_from.clone().unwrap_or_else(|| self.out.join("rehearsal"));
        if self.rehearse_from.is_none() {
            let plan = directory::read_plan(cluster, &context.catalog()?)?;
            let order =
                Order { components: Rehearsal::components()?, ..order(&plan, Medium::Disk, &images)? };
            make(&Arc::new(prepare(&plan, real, context)?), &order, &|_| ())?;
        }
        let upgraded = Rehearsal { cluster, images, key: self.key.as_deref() }.run(context, |lab, site| {
            let mut target = Target::load(lab, None, &[], site)?;
            target.machines.retain(|machine| machine.address.is_ok());
            let mut fleet = Fleet { target, api: Some(Kubernetes::load(lab, site)?), ..real.clone() };
            let mut report = Report::default();
            runtime()?.block_on(async {
                fleet.check_api().await;
                updates.roll_out(&fleet, 1, None, &mut report).await
            })?;
            Ok(report.done.len())
        });
        context.progress.note(&match upgraded
            .context("the rehearsal has failed, so the cluster is unchanged")?
        {
            0 => {
                "the lab has come up with the new system. It had no older one: name one with --rehearse-from"
                    .to_owned()
            }
            count => format!("the rehearsal has upgraded {count} machines"),
        });
        Ok(())
    }
}

fn order(plan: &Plan, medium: Medium, out: &Path) -> Result<Order> {
    Ok(Order {
        roles: build::roles_of(plan),
        components: Vec::new(),
        media: vec![medium],
        out: out.to_owned(),
        trusted: build::trusted(&[])?,
        signer: None,
        signatures: build::signatures()?,
    })
}

/// With the cluster's settings, and the newest minor version of Kubernetes among its Nodes.
fn prepare(plan: &Plan, fleet: &Fleet, context: &Context) -> Result<BuildContext> {
    let mut build = context.build(context.options())?;
    let machines = runtime()?.block_on(fleet.observe(None))?;
    if let Some(version) = machines.into_iter().filter_map(|machine| machine.system.ok()?.kubernetes).max() {
        build.profiles.use_kubernetes(&format!("{}.{}", version.major, version.minor))?;
    }
    build::add_settings(&mut build.profiles, plan)?;
    Ok(build)
}
