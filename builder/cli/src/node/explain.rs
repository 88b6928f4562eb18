//! `slipway explain`: why a service is not ready, and which services it waits for.

use anyhow::Result;
use fleet::node::ApiRequest;
use node_api::Verb;
use node_api::reply::Explanation;

use super::show;
use super::target_args::TargetArgs;
use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Service name, as shown by `slipway services`
    service: String,
    #[command(flatten)]
    target: TargetArgs,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    let request = ApiRequest::for_service(Verb::Explain, &args.service);
    show::table::<Explanation>(&args.target, context, &request, &["WHY"], |explanation| {
        explanation.lines.iter().map(|line| vec![line.as_str().into()]).collect()
    })
}
