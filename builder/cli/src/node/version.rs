//! `slipway version`: the versions on machines.

use anyhow::Result;
use fleet::node::ApiRequest;
use node_api::Verb;
use node_api::reply::Version;
use serde_json::json;

use super::named::Named;
use super::target_args::{NoCluster, TargetArgs};
use super::{print, show};
use crate::{Context, VERSION};

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    target: Named<TargetArgs>,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    if args.target.names().is_empty() && args.target.place().is_err_and(|error| error.is::<NoCluster>()) {
        context.progress.note(&NoCluster.to_string());
        return match context.json {
            true => print::json(json!({ "slipway": *VERSION })),
            false => print::line(format_args!("slipway {}", *VERSION)),
        };
    }
    let request = ApiRequest::new(Verb::Version);
    show::table::<Version>(
        &args.target,
        context,
        &request,
        &["ROLE", "SLIPWAY", "API", "KERNEL", "BUILT"],
        |version| {
            let Version { role, slipway, api, kernel, built, .. } = version.clone();
            vec![vec![
                role.into(),
                slipway.into(),
                api.into(),
                kernel.into(),
                built.unwrap_or_default().into(),
            ]]
        },
    )
}
