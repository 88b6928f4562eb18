//! Downloads sources and tools into the store, for builds without a network.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use machine_config::Arch;
use progress::{Amount, Outcome};

use crate::build::BuildContext;
use crate::profile::{Component, ComponentName, Profiles, Source, ToolSet};
use crate::recipe::cargo::crates::LockedCrate;
use crate::recipe::{cargo, tool_set};
use crate::{compose, emit, gomod, host};

pub mod file;
mod golang;
mod packages;

pub use packages::Summary;
pub(crate) use packages::{PackageDownload, download_packages};

/// What a release has besides its roles.
const RELEASE_COMPONENTS: [&str; 4] = ["slipway", "kubectl", "kernel", "kernel-um"];
const RELEASE_TOOLS: [&str; 2] = ["boot", "qemu"];

/// Maximum number of missing sources that an error names.
const NAMED: usize = 3;

/// Components to build and the tools for it.
#[derive(Debug)]
pub struct Sources<'a> {
    pub components: Vec<&'a Component>,
    pub tools: Vec<&'a ToolSet>,
}

impl<'a> Sources<'a> {
    /// For x86-64.
    #[must_use]
    pub fn all(profiles: &'a Profiles) -> Self {
        let tools = profiles.tools.values().filter(|set| Arch::split(set.name.as_str()).1 == Arch::X86_64);
        Self { components: profiles.components.values().collect(), tools: tools.collect() }
    }

    /// All that a release is made of, and all that its users can build and boot. Nothing of Slipway's own tests.
    pub fn of_release(profiles: &'a Profiles) -> Result<Self> {
        let roles: Vec<String> = profiles.roles.keys().cloned().collect();
        let components = RELEASE_COMPONENTS
            .iter()
            .map(|name| name.parse())
            .chain(profiles.optional_components().cloned().map(Ok));
        let components = components.collect::<Result<Vec<_>, _>>()?;
        let tools = BTreeSet::from_iter(
            RELEASE_TOOLS.into_iter().flat_map(|name| [name.to_owned(), profiles.arch.qualify(name)]),
        );
        Self::named(profiles, &roles, &components, &Vec::from_iter(tools))
    }

    /// The components of roles, more components, the tools that build them, and more tools.
    pub fn named(
        profiles: &'a Profiles,
        roles: &[String],
        components: &[ComponentName],
        tools: &[String],
    ) -> Result<Self> {
        let mut names = compose::needs(roles, profiles)?;
        names.extend(components.iter().cloned());
        let components = names.iter().map(|name| profiles.component(name)).collect::<Result<_, _>>()?;
        let mut sources = Self::of(profiles, components)?;
        for name in tools {
            sources.tools.push(profiles.tool_set(name)?);
        }
        Ok(sources)
    }

    /// Only the tools that build these components.
    pub fn of(profiles: &'a Profiles, components: Vec<&'a Component>) -> Result<Self> {
        let names: BTreeSet<&str> = components.iter().filter_map(|component| tool_set(component)).collect();
        let tools = names.into_iter().map(|name| profiles.tool_set(name)).collect::<Result<_>>()?;
        Ok(Self { components, tools })
    }
}

/// Downloads missing sources and tools. Offline, fails unless the store has them.
pub fn download(build: &BuildContext, sources: &Sources<'_>) -> Result<Summary> {
    let summary = download_except_go(build, sources)?;
    download_go(build, &sources.components)?;
    Ok(summary)
}

/// Downloads the Go toolchain and modules, after [`download_except_go`].
pub(crate) fn download_go(build: &BuildContext, components: &[&Component]) -> Result<()> {
    if build.options.offline {
        return Ok(());
    }
    let modules = golang::modules(components)?;
    golang::fetch(build, &modules, golang::bootstrap_tools(build, &modules)?)
}

/// Downloads Debian packages and crates. Go's modules are most of the bytes, so other builds do not wait for them.
pub(crate) fn download_except_go(build: &BuildContext, sources: &Sources<'_>) -> Result<Summary> {
    let BuildContext { lock, store, progress, options, .. } = build;
    if options.offline {
        let hint = "offline, nothing is downloaded: import a file of `slipway fetch --output` with `slipway fetch \
                    --input FILE`";
        return require(build, sources, hint);
    }
    let mut tools = sources.tools.clone();
    let modules = golang::modules(&sources.components)?;
    tools.extend(golang::bootstrap_tools(build, &modules)?);
    let downloads = packages::needed(lock, &sources.components, &tools)?;
    let summary = if downloads.iter().all(|download| store.has_blob(download.digest())) {
        progress.task("fetch", "packages", Amount::Unknown).finish(Outcome::FromStore);
        Summary { from_store: downloads.len(), ..Summary::default() }
    } else {
        let servers = options.mirror.find()?;
        progress.note(&format!("Debian packages from {servers}"));
        packages::download_packages(downloads, &servers, &lock.suites, store, progress)?
    };
    fetch_crates(build, &sources.components)?;
    Ok(summary)
}

/// Unpacks a tool set. Missing packages are downloaded, except offline.
pub fn tools(build: &BuildContext, name: &str) -> Result<PathBuf> {
    host::platform()?;
    let sources = Sources { components: Vec::new(), tools: vec![build.profiles.tool_set(name)?] };
    if missing_bytes(build, &sources)? > 0 {
        // The programs of the other sets run on the host.
        if name == emit::TOOL_SET {
            host::sandbox(build)?;
        }
        download(build, &sources)?;
    }
    build.tools(name)
}

/// The size of the Debian packages that the store lacks.
pub(crate) fn missing_bytes(build: &BuildContext, sources: &Sources<'_>) -> Result<u64> {
    let packages = packages::needed(&build.lock, &sources.components, &sources.tools)?;
    let missing = packages.iter().filter(|package| !build.store.has_blob(package.digest()));
    Ok(missing.map(packages::PackageDownload::size).sum())
}

/// Fails with the sources that the store lacks, and `hint`.
fn require(build: &BuildContext, sources: &Sources<'_>, hint: &str) -> Result<Summary> {
    let BuildContext { lock, store, options, .. } = build;
    let packages = packages::needed(lock, &sources.components, &sources.tools)?;
    let absent = packages.iter().filter(|package| !store.has_blob(package.digest()));
    let mut missing: Vec<String> = absent.map(packages::PackageDownload::name).collect();
    let modules = golang::modules(&sources.components)?;
    if !modules.is_empty() && lock.go.as_ref().is_some_and(|go| gomod::goroot(store, go).is_err()) {
        missing.push("the Go toolchain".to_owned());
    }
    let absent = modules.iter().filter(|(inputs, _)| !golang::has_module(store, inputs));
    missing.extend(absent.map(|(_, module)| format!("the Go modules of {}", module.name)));
    for locked in crates(build, &sources.components)? {
        if !store.has_blob(&locked.checksum)
            && !cargo::crates::copy_cached(store, &options.cargo_home()?, &locked)?
        {
            missing.push(format!("crate {}", locked.label()));
        }
    }
    let more = missing.len().saturating_sub(NAMED);
    missing.truncate(NAMED);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    ensure!(missing.is_empty(), "the store lacks {}{more}; {hint}", missing.join(", "));
    Ok(Summary { from_store: packages.len(), ..Summary::default() })
}

fn crates(build: &BuildContext, components: &[&Component]) -> Result<Vec<LockedCrate>> {
    let mut crates = BTreeSet::new();
    for component in components {
        if let Source::Cargo(source) = &component.source {
            crates.extend(cargo::locked_crates(&build.profiles.root, source)?);
        }
    }
    Ok(crates.into_iter().collect())
}

/// Takes crates from cargo's cache, after `cargo fetch` if some are missing there.
fn fetch_crates(build: &BuildContext, components: &[&Component]) -> Result<()> {
    let BuildContext { profiles, store, progress, options, .. } = build;
    let crates = crates(build, components)?;
    if crates.is_empty() {
        return Ok(());
    }
    let task = progress.task("fetch", "crates", Amount::Unknown);
    let fetched = cargo::crates::fetch(store, &options.cargo_home()?, &profiles.root, &crates, false)?;
    task.finish(if fetched { Outcome::Done(String::new()) } else { Outcome::FromStore });
    Ok(())
}
