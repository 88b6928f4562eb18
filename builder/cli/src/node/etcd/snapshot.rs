//! `slipway etcd snapshot`.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use fleet::recovery::snapshot::{self, LATEST};
use serde_json::json;

use super::super::show::bytes;
use super::super::target_args::TargetArgs;
use super::super::{print, runtime};
use super::members;
use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// File to create. It contains all objects of the cluster
    file: PathBuf,
    /// Download a stored snapshot, as listed by `slipway etcd status`, instead of taking a new one. Default name: the
    /// latest
    #[arg(long, value_name = "NAME", num_args = 0..=1, require_equals = true, default_missing_value = LATEST)]
    stored: Option<String>,
    #[command(flatten)]
    target: TargetArgs,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    ensure!(!args.file.exists(), "{} exists already", args.file.display());
    // Nobody reads the output of a nightly job.
    args.target.place()?.refuse_if_ambiguous()?;
    let target = members(args.target.load()?, context)?;
    let (machine, length) = runtime()?.block_on(snapshot::save(
        &target,
        args.stored.as_deref(),
        &args.file,
        &context.progress,
    ))?;
    if context.json {
        return print::json(json!({ "file": args.file, "machine": machine, "bytes": length }));
    }
    print::line(format_args!("{}: {} from {machine}", args.file.display(), bytes(length)))
}
