//! `slipway audit`

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use fleet::node::{ApiRequest, fan_out};
use images::audit::accepted::{self, Accepted};
use images::audit::{Finding, Inventory, Remedy, audit, feeds, highest_fix};
use images::sbom::{self, installed::Document};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use node_api::Verb;
use serde_json::json;

use super::style::Style;
use super::table::Table;
use super::target_args::TargetArgs;
use super::{is_failure, print, runtime};
use crate::Context;
use crate::context::Exit;

/// Errors have 1, and wrong options 2.
const EXIT_FIXABLE: u8 = 3;
/// The most SBOMs in memory at a time.
const MACHINES_AT_ONCE: usize = 32;
/// Of vulnerabilities and of machines, in a row of the table.
const NAMES_MAX: usize = 3;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit status: 3 if a rebuild would fix a vulnerability that you have not accepted, 1 on errors."
)]
pub struct Args {
    /// Directories of built images, such as out/worker, or their SBOMs. Default: the running machines
    #[arg(value_name = "IMAGE")]
    images: Vec<PathBuf>,
    /// Read the vulnerability feeds from a directory written with --download. Default: download them now
    #[arg(long, value_name = "DIR", env = "SLIPWAY_FEEDS")]
    feeds: Option<PathBuf>,
    /// Only download the feeds to this directory, for use at an air-gapped site
    #[arg(long, value_name = "DIR", conflicts_with = "images")]
    download: Option<PathBuf>,
    /// Refuse feeds that are older than this
    #[arg(long, value_name = "DAYS", default_value_t = 7)]
    max_age: u16,
    /// List of accepted findings. Default: accepted.toml in the cluster's directory
    #[arg(long, value_name = "FILE")]
    accepted: Option<PathBuf>,
    /// Also list the findings that a rebuild does not fix
    #[arg(long)]
    unfixed: bool,
    #[command(flatten)]
    target: TargetArgs,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    if let Some(directory) = &args.download {
        return download(directory, context);
    }
    let accepted = accepted(args)?;
    let (inventory, errors) = if args.images.is_empty() {
        of_machines(&args.target)?
    } else {
        if !args.target.names().is_empty() {
            tracing::warn!("--node has no effect when images are audited");
        }
        (of_images(&args.images)?, Vec::new())
    };
    let directory = match &args.feeds {
        Some(directory) => directory.clone(),
        None => {
            let directory = context.store()?.root().join("feeds");
            download(&directory, context).context("getting the feeds; without internet, use --feeds DIR")?;
            directory
        }
    };
    let now = Timestamp::now();
    let mut findings =
        audit(&inventory, &directory, SignedDuration::from_hours(24 * i64::from(args.max_age)), now)?;
    accepted
        .apply(&mut findings, now.to_zoned(TimeZone::UTC).date())
        .iter()
        .for_each(|note| tracing::warn!("{note}"));
    match context.json {
        true => print::json(json!({ "findings": findings, "errors": errors }))?,
        false => print_table(&findings, args.unfixed)?,
    }
    if !errors.is_empty() {
        context.progress.complain(&format!("these machines were not audited:\n  {}", errors.join("\n  ")));
        bail!(Exit(1));
    }
    let is_due = |finding: &Finding| finding.remedy == Remedy::Rebuild && finding.accepted.is_none();
    ensure!(!findings.iter().any(is_due), Exit(EXIT_FIXABLE));
    Ok(())
}

fn download(directory: &Path, context: &Context) -> Result<()> {
    ensure!(!context.options().offline, "--offline forbids the download");
    feeds::download(&feeds::ALL, directory, &context.store()?, &context.progress)
}

fn accepted(args: &Args) -> Result<Accepted> {
    let cluster = match args.images.is_empty() {
        true => Some(args.target.directory()?),
        false => args.target.named_directory(),
    };
    let own = cluster.map(|cluster| cluster.join(accepted::FILE)).filter(|path| path.exists());
    args.accepted.clone().or(own).map_or_else(|| Ok(Accepted::default()), |path| Accepted::load(&path))
}

fn add(inventory: &mut Inventory, name: &str, sbom: &Document) -> Result<()> {
    for package in sbom.installed()? {
        inventory.entry(package).or_default().insert(name.to_owned());
    }
    Ok(())
}

fn of_images(images: &[PathBuf]) -> Result<Inventory> {
    let mut inventory = Inventory::new();
    for image in images {
        let path = if image.is_dir() { image.join(sbom::FILE) } else { image.clone() };
        let mut read = || {
            add(&mut inventory, &image.to_string_lossy(), &serde_json::from_slice(&std::fs::read(&path)?)?)
        };
        read().with_context(|| format!("reading the SBOM {}", path.display()))?;
    }
    Ok(inventory)
}

/// Also returns why machines are missing.
fn of_machines(args: &TargetArgs) -> Result<(Inventory, Vec<String>)> {
    let (all, runtime, request) = (args.load()?, runtime()?, ApiRequest::new(Verb::Sbom));
    let (mut inventory, mut errors) = (Inventory::new(), Vec::new());
    for machines in all.machines.chunks(MACHINES_AT_ONCE) {
        let target = fleet::node::Target { machines: machines.to_vec(), ..all.clone() };
        let replies = runtime.block_on(async { fan_out::send(&target, &request).all().await });
        for (machine, reply) in replies {
            let error =
                reply.and_then(|sbom| add(&mut inventory, &machine.name, &sbom)).err().filter(is_failure);
            errors.extend(error.map(|error| format!("{}: {error:#}", machine.name)));
        }
    }
    ensure!(!inventory.is_empty(), "no machine was audited:\n  {}", errors.join("\n  "));
    Ok((inventory, errors))
}

/// A row for each version of a package, then the counts.
fn print_table(findings: &[Finding], shows_unfixed: bool) -> Result<()> {
    let (accepted, open): (Vec<&Finding>, Vec<&Finding>) =
        findings.iter().partition(|it| it.accepted.is_some());
    let shown: Vec<&Finding> =
        open.iter().copied().filter(|it| shows_unfixed || it.remedy == Remedy::Rebuild).collect();
    let mut table =
        Table::new(&["PACKAGE", "INSTALLED", "FIXED", "SEVERITY", "VULNERABILITIES", "AFFECTED"], []);
    for row in
        shown.chunk_by(|a, b| (a.remedy, &a.package, &a.installed) == (b.remedy, &b.package, &b.installed))
    {
        let fixed = highest_fix(row.iter().copied()).unwrap_or("no fix yet");
        let needs = if row[0].remedy == Remedy::NewerSlipway { ", with a newer Slipway" } else { "" };
        let (ids, affected) =
            (some(row.iter().map(|it| &it.id)), some(row.iter().flat_map(|it| &it.affected)));
        let severity = row.iter().map(|it| it.severity).max().unwrap_or_default();
        table.row(
            [
                row[0].package.as_str(),
                &row[0].installed,
                &format!("{fixed}{needs}"),
                severity.into(),
                &ids,
                &affected,
            ]
            .map(Into::into)
            .into(),
        );
    }
    if !shown.is_empty() {
        print::all(&table.render(Style::for_stdout()))?;
    }
    let distinct = |findings: &mut dyn Iterator<Item = &&Finding>| {
        findings.map(|it| &it.id).collect::<BTreeSet<_>>().len()
    };
    let count = |remedy| distinct(&mut open.iter().filter(|it| it.remedy == remedy));
    let [fixable, newer, unfixed] = [Remedy::Rebuild, Remedy::NewerSlipway, Remedy::NoFix].map(count);
    print::line(format_args!(
        "vulnerabilities: {fixable} that a rebuild fixes, {newer} that need a newer Slipway, {unfixed} without a fix, {} accepted",
        distinct(&mut accepted.iter())
    ))?;
    if fixable > 0 {
        print::line("next: slipway lock --cluster DIR, and slipway upgrade --all --build --cluster DIR")?;
    }
    Ok(())
}

fn some<'a>(names: impl Iterator<Item = &'a String>) -> String {
    let names: BTreeSet<&str> = names.map(String::as_str).collect();
    let text = Vec::from_iter(names.iter().copied().take(NAMES_MAX)).join(", ");
    match names.len().saturating_sub(NAMES_MAX) {
        0 => text,
        more => format!("{text} and {more} more"),
    }
}
