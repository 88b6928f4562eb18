//! `slipway support`

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use fleet::support::Support;
use jiff::Timestamp;
use serde_json::json;

use super::named::Named;
use super::show::bytes;
use super::target_args::TargetArgs;
use super::{print, runtime};
use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// File to create. Default: support-CLUSTER-TIME.tar.gz
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    target: Named<TargetArgs>,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    let (target, directory) = (args.target.load()?, args.target.directory()?);
    let default =
        || format!("support-{}-{}.tar.gz", target.cluster, Timestamp::now().strftime("%Y%m%dT%H%M%SZ"));
    let path = std::path::absolute(args.output.clone().unwrap_or_else(|| default().into()))?;
    ensure!(!path.exists(), "{} exists already", path.display());
    let writing = || format!("writing {}", path.display());
    let file =
        tempfile::NamedTempFile::new_in(path.parent().unwrap_or(Path::new("/"))).with_context(writing)?;
    let support = Support {
        directory: &directory,
        target: &target,
        api: args.target.find_kubernetes().and_then(|api| api.context("there is no kubeconfig")),
        progress: &context.progress,
    };
    let missing = runtime()?.block_on(support.write(file.as_file())).with_context(writing)?;
    let size = file.persist_noclobber(&path).with_context(writing)?.metadata()?.len();
    if context.json {
        return print::json(json!({ "file": path, "bytes": size, "missing": missing }));
    }
    missing.iter().try_for_each(|why| print::line(format_args!("incomplete: {why}")))?;
    print::line(format_args!(
        "{}: {}. It has names, addresses and logs, which can still contain secrets: read it before you publish it",
        path.display(),
        bytes(size)
    ))
}
