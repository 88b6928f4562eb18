//! Verifies Debian's suites, resolves packages and writes the lock.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::{
    Lock, LockedGo, LockedPackage, LockedSuite, Resolution, component_inputs, name_in_lock, own, tool_inputs,
};
use crate::deb::index::{self, Candidate};
use crate::deb::release::{self, Release};
use crate::deb::resolve::Universe;
use crate::deb::unpack_packages;
use crate::fetch::{PackageDownload, download_packages};
use crate::gomod;
use crate::mirror::Servers;
use crate::profile::{Component, Profiles, Source, Suite, ToolSet};
use crate::store::{Downloader, RemoteFile, Store};
use anyhow::Context as _;
use jiff::Timestamp;
use machine_config::Arch;
use pgp::composed::SignedPublicKey;
use progress::{Amount, Outcome, Progress};

const RELEASE_SIZE_MAX: u64 = 8 << 20;

/// Areas of Debian's archive. The second has firmware and microcode.
const AREAS: [&str; 2] = ["main", "non-free-firmware"];

/// The new lock, and the one that it replaced.
#[derive(Debug)]
pub struct Renewed {
    pub lock: Lock,
    pub previous: Option<Lock>,
}

/// Pins what the profiles ask for, and writes the lock.
pub fn renew(
    profiles: &Profiles,
    store: &Store,
    servers: Servers,
    progress: &Progress,
) -> anyhow::Result<Renewed> {
    let mut archive =
        Archive::open(profiles, Lock::load(&profiles.lock_path()).ok(), store, servers, progress)?;
    archive.add_areas_of(profiles.components.values());
    let (universe, suites) = archive.read(suites_of(profiles), Arch::X86_64)?;
    let cross_tools = Vec::from_iter(profiles.tools.values().filter(|set| !set.arm64_packages.is_empty()));
    let foreign = if cross_tools.is_empty() { Vec::new() } else { own::for_arm64(profiles)? };
    let names = cross_tools.iter().map(|set| set.suite.clone()).chain(foreign.iter().filter_map(suite_of));
    let (arm64, _) = archive.read(names.collect(), Arch::Arm64)?;
    let mut tools = BTreeMap::new();
    for set in profiles.tools.values() {
        let mut packages = universe
            .closure(&set.suite, &set.packages)
            .with_context(|| format!("resolving the tool set {}", set.name))?;
        for name in &set.arm64_packages {
            packages.insert(arm64.package(&set.suite, name)?.package.clone());
        }
        tools.insert(set.name.clone(), Resolution { inputs: tool_inputs(set), packages });
    }
    let mut components = BTreeMap::new();
    for component in profiles.components.values().chain(&foreign) {
        let Some(inputs) = component_inputs(component)? else { continue };
        let name = name_in_lock(component)?;
        let packages = resolve(if component.arch == Arch::Arm64 { &arm64 } else { &universe }, component);
        let packages = packages.with_context(|| format!("resolving the component {name}"))?;
        components.insert(name, Resolution { inputs, packages });
    }
    let mut go = None;
    for set in profiles.tools.values() {
        if let (Some(version), Some(resolved)) = (&set.go_toolchain, tools.get(&set.name)) {
            go = Some(archive.resolve_go(set, version, &resolved.packages, &suites)?);
        }
    }
    let lock = Lock::assemble(go, suites, tools, components);
    lock.save(&profiles.lock_path())?;
    Ok(Renewed { lock, previous: archive.previous })
}

pub(super) fn resolve(universe: &Universe, component: &Component) -> anyhow::Result<BTreeSet<LockedPackage>> {
    match &component.source {
        Source::Deb(deb) => universe.closure(&deb.suite, &deb.packages),
        // The tool set `cc` builds kernels, not the dependencies of the source package.
        Source::Kernel(kernel) => {
            Ok(BTreeSet::from([universe.package(&kernel.suite, &kernel.source_package)?.package.clone()]))
        }
        // Their dependencies are for installing them.
        Source::LinuxImage(image) => {
            let (kernel, others) =
                (universe.linux_image(&image.suite, &image.package), image.other_packages());
            let others = others.iter().map(|name| universe.package(&image.suite, name));
            [kernel].into_iter().chain(others).map(|found| Ok(found?.package.clone())).collect()
        }
        Source::Modules(modules) => {
            let suite = Suite::default();
            let image = &universe.linux_image(&suite, "linux-image-amd64")?.package.name;
            let version = image.trim_start_matches("linux-image-").trim_end_matches("-amd64");
            let of_kernel = [
                image.clone(),
                format!("linux-headers-{version}-amd64"),
                format!("linux-headers-{version}-common"),
                format!("linux-kbuild-{version}"),
            ];
            of_kernel
                .iter()
                .chain(&modules.packages)
                .map(|name| Ok(universe.package(&suite, name)?.package.clone()))
                .collect()
        }
        _ => Ok(BTreeSet::new()),
    }
}

pub(super) fn suite_of(component: &Component) -> Option<Suite> {
    match &component.source {
        Source::Deb(deb) => Some(deb.suite.clone()),
        Source::Kernel(kernel) => Some(kernel.suite.clone()),
        Source::LinuxImage(image) => Some(image.suite.clone()),
        Source::Modules(_) => Some(Suite::default()),
        _ => None,
    }
}

fn suites_of(profiles: &Profiles) -> BTreeSet<Suite> {
    let of_tools = profiles.tools.values().map(|set| set.suite.clone());
    of_tools.chain(profiles.components.values().filter_map(suite_of)).collect()
}

pub(super) struct Archive<'a> {
    progress: &'a Progress,
    servers: Servers,
    now: Timestamp,
    downloader: Downloader,
    keys: Vec<SignedPublicKey>,
    previous: Option<Lock>,
    store: &'a Store,
    /// Only for kernel modules, because many mirrors of one's own lack these areas.
    more_areas: &'static [&'static str],
}

impl<'a> Archive<'a> {
    /// Suites must not be older than in `previous`.
    pub(super) fn open(
        profiles: &Profiles,
        previous: Option<Lock>,
        store: &'a Store,
        servers: Servers,
        progress: &'a Progress,
    ) -> anyhow::Result<Self> {
        progress.note(&format!("Debian packages from {servers}"));
        let now = Timestamp::from_second(Timestamp::now().as_second())?;
        let keys = release::load_keys(&profiles.keys_directory())?;
        Ok(Self {
            progress,
            servers,
            now,
            downloader: Downloader::new(store)?,
            keys,
            previous,
            store,
            more_areas: &[],
        })
    }

    pub(super) fn add_areas_of<'c>(&mut self, mut components: impl Iterator<Item = &'c Component>) {
        if components.any(|component| matches!(component.source, Source::Modules(_))) {
            self.more_areas = &["contrib", "non-free"];
        }
    }

    pub(super) fn trust(&mut self, key: &Path) -> anyhow::Result<()> {
        self.keys.push(release::load_key(key)?);
        Ok(())
    }

    /// Reads suites with their security updates.
    pub(super) fn read(
        &self,
        names: BTreeSet<Suite>,
        arch: Arch,
    ) -> anyhow::Result<(Universe, BTreeMap<Suite, LockedSuite>)> {
        let (mut universe, mut suites) = (Universe::default(), BTreeMap::new());
        for suite in names {
            for part in [Some(suite.clone()), suite.security()].into_iter().flatten() {
                let (locked, candidates) = self
                    .read_suite(&part, arch.debian())
                    .with_context(|| format!("reading the suite {part}"))?;
                universe.add(suite.clone(), candidates);
                suites.insert(part, locked);
            }
        }
        Ok((universe, suites))
    }

    /// Verifies a suite's signature and reads its list of packages.
    fn read_suite(&self, suite: &Suite, arch: &str) -> anyhow::Result<(LockedSuite, Vec<Candidate>)> {
        let progress = self.progress;
        let task = progress.task("read", suite.as_str(), Amount::Unknown);
        let urls = |path: &str| self.servers.urls_at(suite, &[self.now], path);
        let release = urls(&format!("dists/{suite}/InRelease"));
        let text = self.downloader.text(release.first().context("no server is known")?, RELEASE_SIZE_MAX)?;
        let release = Release::verify(suite.as_str(), &text, &self.keys, self.now)?;
        let previous = self.previous.as_ref().and_then(|lock| lock.suites.get(suite));
        if let Some(locked) = previous {
            release.refuse_older_than(&locked.date)?;
        }
        let mut candidates = Vec::new();
        for &area in AREAS.iter().chain(self.more_areas) {
            let directory = format!("{area}/binary-{arch}");
            let listed = |name| Some((name, release.file(&format!("{directory}/{name}")).ok()?));
            let Some((file_name, (digest, size))) = index::FILES.into_iter().find_map(listed) else {
                // Archives of one's own often have only `main`.
                anyhow::ensure!(
                    area != "main",
                    "InRelease does not list {directory}/{}",
                    index::FILES.join(" or ")
                );
                continue;
            };
            // Debian's mirrors keep files under their digest while an update replaces the plain names. By default,
            // aptly has only the plain names. Each server is asked for both, because the next may be unreachable.
            let [by_hash, plain] = [&format!("by-hash/SHA256/{digest}"), file_name]
                .map(|name| urls(&format!("dists/{suite}/{directory}/{name}")));
            let urls = by_hash.into_iter().zip(plain).flat_map(<[String; 2]>::from).collect();
            let list = RemoteFile { urls, name: format!("package list of {suite}/{area}"), digest, size };
            self.downloader.fetch(&list, &|_| ())?;
            let blob = self.store.blob(&list.name, &digest)?;
            let file = std::fs::File::open(&blob).with_context(|| format!("opening {}", blob.display()))?;
            let packages = index::decompress(file_name, file)
                .with_context(|| format!("decompressing {}", blob.display()))?;
            candidates.extend(index::read(suite, &packages)?);
        }
        let signers = release.signed_by.join(", ");
        task.finish(Outcome::Done(format!("{} packages, signed by {signers}", candidates.len())));
        let in_release = image_format::Digest::of(text.as_bytes());
        // An unchanged suite leaves the lock unchanged.
        let seen =
            previous.filter(|locked| locked.in_release == in_release).and_then(|locked| locked.snapshot);
        let locked = LockedSuite {
            date: release.date,
            snapshot: seen.or(Some(self.now)),
            earlier: BTreeSet::new(),
            in_release,
            signed_by: release.signed_by,
        };
        Ok((locked, candidates))
    }

    fn resolve_go(
        &self,
        set: &ToolSet,
        version: &str,
        packages: &BTreeSet<LockedPackage>,
        suites: &BTreeMap<Suite, LockedSuite>,
    ) -> anyhow::Result<LockedGo> {
        let locked = self.previous.as_ref().and_then(|lock| lock.go.as_ref());
        if let Some(locked) = locked.filter(|locked| locked.version == version) {
            return Ok(locked.clone());
        }
        let progress = self.progress;
        let packages: Vec<&LockedPackage> = packages.iter().collect();
        let needed_by = format!("tool set {}", set.name);
        let downloads = packages.iter().map(|package| PackageDownload::new(&needed_by, package));
        download_packages(downloads.collect(), &self.servers, suites, self.store, progress)?;
        let name = set.name.as_str();
        let bootstrap = unpack_packages(self.store, name, &packages, &set.links, &set.leave_out, progress)?;
        let task = progress.task("fetch", &format!("go {version}"), Amount::Unknown);
        let go = gomod::resolve_toolchain(self.store, &bootstrap, version)?;
        task.finish(Outcome::Done(go.sum.clone()));
        Ok(go)
    }
}
