//! `slipway upgrade --build` and `--rehearse`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use cluster::copy::Described;
use cluster::{Plan, directory, keys};
use fleet::kubernetes::Kubernetes;
use fleet::node::Target;
use fleet::rollout::updates::Updates;
use fleet::rollout::{Fleet, Report};
use images::build::BuildContext;
use images::bundle::Bundle;
use images::emit::Medium;
use images::make::{Order, make};
use lab_cluster::freshness;
use lab_cluster::rehearsal::Rehearsal;
use machine_config::Arch;

use super::runtime;
use crate::{Context, build};

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Building")]
pub struct BuildArgs {
    /// Build the updates first, using the cluster's roles, settings and lock file. They get the `kubernetes-version`
    /// in cluster.toml, or else the minor version that the Nodes run
    #[arg(long, requires = "all", conflicts_with_all = ["bundles", "status"])]
    pub build: bool,
    /// Directory for the updates
    #[arg(long, value_name = "DIR", default_value = "out/upgrade", requires = "build")]
    out: PathBuf,
    /// Key that signs the updates. Default: ~/.config/slipway/keys/config.key
    #[arg(long, value_name = "FILE", requires = "build")]
    key: Option<PathBuf>,
    /// Try the upgrade in a lab with the same description first. The real cluster is only upgraded if that succeeds
    #[arg(long, requires = "all", conflicts_with = "status")]
    pub rehearse: bool,
    /// Disk images that the rehearsal lab starts from. Default: build them without the cluster's lock file
    #[arg(long, value_name = "DIR", requires = "rehearse")]
    rehearse_from: Option<PathBuf>,
}

impl BuildArgs {
    /// The newest minor version of Kubernetes among the Nodes, if anything is built.
    pub(super) async fn minor(&self, fleet: &Fleet) -> Result<Option<String>> {
        if !self.build && !self.rehearse {
            return Ok(None);
        }
        fleet.minor_version().await
    }

    pub(super) fn build(
        &self,
        cluster: &Path,
        minor: Option<&str>,
        context: &Context,
    ) -> Result<Vec<Bundle>> {
        let plan = directory::read_plan(cluster, &context.catalog()?)?;
        plan.check_buildable(&context.catalog()?)?;
        let minor = plan.upgrade_version(minor)?.map(|version| version.to_string());
        let signer = Some(Arc::new(keys::load_signing_key(self.key.as_deref())?));
        let mut bundles = Vec::new();
        for (arch, roles) in build::roles_of(&plan) {
            let order = Order { signer: signer.clone(), ..order(roles, Medium::Update, &self.out)? };
            let mut build = prepare(&plan, minor.as_deref(), arch, context)?;
            build::use_lock(&mut build, cluster)?;
            freshness::forget(&order)?;
            make(&Arc::new(build), &order, &|_| ())?;
            for image in order.roles.iter().map(|role| arch.qualify(role)) {
                bundles.push(Bundle::open(&self.out.join(&image).join(format!("{image}.update")))?);
            }
        }
        Ok(bundles)
    }

    pub(super) fn rehearse(
        &self,
        cluster: &Path,
        real: &Fleet,
        (updates, minor): (&Updates, Option<&str>),
        context: &Context,
    ) -> Result<()> {
        let images = self.rehearse_from.clone().unwrap_or_else(|| self.out.join("rehearsal"));
        let real_one = Described::read(cluster, &context.catalog()?)?;
        if self.rehearse_from.is_none() {
            build_for_rehearsal(&real_one.plan, minor, &images, context, |older| {
                match build::unlocked(older) {
                    Some(_) => build::use_lock(older, cluster),
                    None => Ok(()),
                }
            })?;
        }
        let described = real_one.for_rehearsal(&real_one.surplus_workers(&real_one)?, &context.catalog()?)?;
        let upgraded = Rehearsal { described, images, key: self.key.as_deref() }.run(context, |lab, site| {
            let mut fleet = Fleet {
                target: Target::load(lab, None, &[], site)?,
                api: Some(Kubernetes::load(lab, site)?),
                recovery_key: directory::read_secrets(lab)?.disk_recovery_keys().map(Into::into),
                ..real.clone()
            };
            let mut report = Report::default();
            runtime()?.block_on(async {
                fleet.check_api().await;
                updates.roll_out((&fleet, lab), 1, None, &mut report).await
            })?;
            Ok(report.done.len())
        });
        let upgraded = upgraded.context("the rehearsal has failed, so the cluster is unchanged")?;
        ensure!(
            upgraded > 0 || self.rehearse_from.is_none(),
            "the images of --rehearse-from have the new system already, so nothing was rehearsed: name older ones"
        );
        context.progress.note(&match upgraded {
            0 => {
                "the lab has come up with the new system. It had no older one: name one with --rehearse-from"
                    .to_owned()
            }
            count => format!("the rehearsal has upgraded {count} machines"),
        });
        Ok(())
    }
}

/// Builds the disk images that a rehearsal begins with.
pub(crate) fn build_for_rehearsal(
    plan: &Plan,
    minor: Option<&str>,
    images: &Path,
    context: &Context,
    choose_lock: impl Fn(&mut BuildContext) -> Result<()>,
) -> Result<()> {
    let mut all = build::roles_of(plan);
    // The lab's own programs run on this computer.
    all.entry(Arch::NATIVE).or_default();
    for (arch, roles) in all {
        let components = if arch == Arch::NATIVE { Rehearsal::components()? } else { Vec::new() };
        let order = Order { components, ..order(roles, Medium::Disk, images)? };
        let mut older = prepare(plan, minor, arch, context)?;
        choose_lock(&mut older)?;
        make(&Arc::new(older), &order, &|_| ())?;
    }
    Ok(())
}

fn order(roles: Vec<String>, medium: Medium, out: &Path) -> Result<Order> {
    Ok(Order {
        roles,
        components: Vec::new(),
        media: vec![medium],
        out: out.to_owned(),
        trusted: keys::trusted(&[])?,
        signer: None,
        signatures: build::signatures()?,
    })
}

/// With the cluster's settings, and this minor version of Kubernetes.
fn prepare(plan: &Plan, minor: Option<&str>, arch: Arch, context: &Context) -> Result<BuildContext> {
    let mut build = context.build()?;
    let named = plan.kubernetes_version.map(|version| version.to_string());
    if let Some(minor) = minor.or(named.as_deref()) {
        build.profiles.use_kubernetes(minor)?;
    }
    build::add_settings(&mut build.profiles, plan)?;
    build.profiles.use_arch(arch)?;
    Ok(build)
}
