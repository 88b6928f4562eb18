//! `slipway cluster kubeconfig`: credentials for the Kubernetes API.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use cluster::admin::{self, User};
use cluster::directory;
use jiff::Timestamp;
use lab_cluster::place::{NoLab, Place};
use lab_cluster::running;

use crate::Context;
use crate::lab::target::announce;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// User name for Kubernetes. Default: an administrator
    user: Option<String>,
    /// Kubernetes group of the user. Default: none, so the user needs a role binding of their own
    #[arg(long, requires = "user")]
    group: Option<String>,
    /// Lifetime of the certificate in days. It cannot be revoked. Default: the same as for the administrator
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    days: Option<u32>,
    /// Cluster directory
    #[arg(long, value_name = "DIR", env = "SLIPWAY_CLUSTER")]
    cluster: PathBuf,
    #[command(flatten)]
    no_lab: NoLab,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    let place = Place::of_directory(&args.cluster, args.no_lab).inspect(announce)?;
    let plan = directory::read_plan(&args.cluster, &context.catalog()?)?;
    let secrets = directory::read_secrets(&place.directory)?;
    let user = match &args.user {
        Some(name) => User { name: name.clone(), group: args.group.clone() },
        None => User::operator(&secrets),
    };
    let days = args.days.unwrap_or(plan.lifetimes.admin_days);
    let text = admin::kubeconfig(&plan, &secrets, &user, days, Timestamp::now());
    let text = text.context("making the kubeconfig")?;
    print!("{}", running::reachable_kubeconfig(place.site, text)?);
    Ok(())
}
