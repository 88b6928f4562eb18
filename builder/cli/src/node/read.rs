//! `slipway read`

use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fleet::node::ApiRequest;
use node_api::Verb;
use node_api::inspect::{Contents, ReadRequest};

use super::target_args::TargetArgs;
use super::{print, show};
use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// File or directory to read. Use `/` to list the readable paths
    path: String,
    #[command(flatten)]
    target: TargetArgs,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    let request = ApiRequest::new(Verb::Read).with_body(&ReadRequest { path: args.path.clone() })?;
    let target = args.target.load()?;
    if context.json {
        return show::json::<Contents>(&target, &request, |_| ());
    }
    show::batches::<Contents>(&target, &request, |replies| {
        for (machine, reply) in replies {
            let bytes = match reply {
                Ok(Contents::File(bytes)) => STANDARD.decode(bytes).context("reading the reply")?,
                Ok(Contents::Directory(names)) => {
                    names.iter().flat_map(|name| [name, "\n"]).collect::<String>().into()
                }
                Err(error) => {
                    context.progress.complain(&format!("{}: {error:#}", machine.name));
                    continue;
                }
            };
            match target.machines.len() {
                1 => print::bytes(&bytes)?,
                _ => String::from_utf8_lossy(&bytes)
                    .lines()
                    .try_for_each(|line| print::line(format_args!("{}: {line}", machine.name)))?,
            }
        }
        Ok(())
    })
}
