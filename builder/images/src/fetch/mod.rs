//! Downloads sources and tools into the store, for builds without a network.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::Result;
use progress::{Amount, Outcome};

use crate::build::BuildContext;
use crate::profile::{Component, Profiles, Source, ToolSet};
use crate::recipe::{cargo, tool_set};

mod golang;
mod packages;

pub use packages::Summary;
#[cfg(feature = "lock")]
pub(crate) use packages::{PackageDownload, download_packages};

/// Components to build and the tools for it.
#[derive(Debug)]
pub struct Sources<'a> {
    pub components: Vec<&'a Component>,
    pub tools: Vec<&'a ToolSet>,
}

impl<'a> Sources<'a> {
    #[must_use]
    pub fn all(profiles: &'a Profiles) -> Self {
        Self { components: profiles.components.values().collect(), tools: profiles.tools.values().collect() }
    }

    /// Only the tools that build these components.
    pub fn of(profiles: &'a Profiles, components: Vec<&'a Component>) -> Result<Self> {
        let names: BTreeSet<&str> =
            components.iter().filter_map(|component| tool_set(&component.source)).collect();
        let tools = names.into_iter().map(|name| profiles.tool_set(name)).collect::<Result<_>>()?;
        Ok(Self { components, tools })
    }
}

/// Downloads missing sources and tools.
pub fn download(build: &BuildContext, sources: &Sources<'_>) -> Result<Summary> {
    let summary = download_except_go(build, sources)?;
    download_go(build, &sources.components)?;
    Ok(summary)
}

/// Downloads the Go toolchain and modules, after [`download_except_go`].
pub(crate) fn download_go(build: &BuildContext, components: &[&Component]) -> Result<()> {
    let modules = golang::modules(components)?;
    golang::fetch(build, &modules, golang::bootstrap_tools(build, &modules)?)
}

/// Downloads Debian packages and crates. Go's modules are most of the bytes, so other builds do not wait for them.
pub(crate) fn download_except_go(build: &BuildContext, sources: &Sources<'_>) -> Result<Summary> {
    let BuildContext { lock, store, progress, options, .. } = build;
    let mut tools = sources.tools.clone();
    let modules = golang::modules(&sources.components)?;
    tools.extend(golang::bootstrap_tools(build, &modules)?);
    let downloads = packages::needed(lock, &sources.components, &tools)?;
    let summary = if downloads.iter().all(|download| store.has_blob(download.digest())) {
        progress.task("fetch", "packages", Amount::Unknown).finish(Outcome::FromStore);
        Summary { from_store: downloads.len(), ..Summary::default() }
    } else {
        let mirror = options.mirror.find()?;
        progress.note(&format!("Debian packages from {mirror}"));
        packages::download_packages(downloads, &mirror, store, progress)?
    };
    fetch_crates(build, &sources.components)?;
    Ok(summary)
}

/// Unpacks a tool set. Missing packages are downloaded, except offline.
pub fn tools(build: &BuildContext, name: &str) -> Result<PathBuf> {
    if !build.options.offline {
        let sources = Sources { components: Vec::new(), tools: vec![build.profiles.tool_set(name)?] };
        download(build, &sources)?;
    }
    build.tools(name)
}

/// Takes crates from cargo's cache, after `cargo fetch` if some are missing there.
fn fetch_crates(build: &BuildContext, components: &[&Component]) -> Result<()> {
    let BuildContext { profiles, store, progress, options, .. } = build;
    let mut crates = BTreeSet::new();
    for component in components {
        if let Source::Cargo(source) = &component.source {
            crates.extend(cargo::locked_crates(&profiles.root, source)?);
        }
    }
    if crates.is_empty() {
        return Ok(());
    }
    let task = progress.task("fetch", "crates", Amount::Unknown);
    let crates: Vec<_> = crates.into_iter().collect();
    let fetched = cargo::crates::fetch(store, &options.cargo_home()?, &profiles.root, &crates, false)?;
    task.finish(if fetched { Outcome::Done(String::new()) } else { Outcome::FromStore });
    Ok(())
}
