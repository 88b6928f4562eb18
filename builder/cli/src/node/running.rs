//! `slipway config running`: the config that machines use, without its secrets.

use anyhow::Result;
use fleet::node::ApiRequest;
use node_api::Verb;
use node_api::reply::Config;

use super::named::Named;
use super::table::clean;
use super::target_args::TargetArgs;
use super::{print, show};
use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Print the whole config
    #[arg(long)]
    text: bool,
    #[command(flatten)]
    target: Named<TargetArgs>,
}

const HEAD: [&str; 6] = ["CLUSTER", "ROLE", "SERIAL", "SOURCE", "ISSUED", "EXPIRES"];

pub fn run(args: &Args, context: &Context) -> Result<()> {
    let request = ApiRequest::new(Verb::Config);
    if !args.text || context.json {
        return show::table::<Config>(&args.target, context, &request, &HEAD, |config| {
            let Config { cluster, role, serial, source, issued, expires, .. } = config.clone();
            vec![vec![
                cluster.into(),
                role.into(),
                serial.to_string().into(),
                source.into(),
                issued.into(),
                expires.into(),
            ]]
        });
    }
    let target = args.target.load()?;
    show::batches::<Config>(&target, &request, |replies| {
        for (machine, reply) in replies {
            match reply {
                Ok(config) => {
                    let source = clean(&config.source);
                    print::line(format_args!("# {}, from {source}; without secrets", machine.name))?;
                    config.text.lines().try_for_each(|line| print::line(clean(line)))?;
                }
                Err(error) => eprintln!("{}: {}", machine.name, clean(&format!("{error:#}"))),
            }
        }
        Ok(())
    })
}
