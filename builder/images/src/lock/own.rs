//! A cluster's own lock: Slipway's, with Debian's newest packages and the newest patch releases of the main programs.
//!
//! Compilers for C, boot tools and the lab's kernel keep Slipway's pins. Renewing them would recompile the lab's kernel.
//! A newer kernel may also reject our patches.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use image_format::Digest;
use machine_config::Arch;
use progress::{Amount, Outcome};
use serde::Serialize;

pub(crate) use super::go_patches::UPSTREAMS;
use super::go_patches::{self, Go};
use super::renew::{Archive, resolve, suite_of};
use super::{Lock, LockedGo, LockedModule, LockedSuite, Resolution, component_inputs, name_in_lock};
use crate::build::BuildContext;
use crate::profile::{Component, ComponentName, Profiles, Suite};
use crate::{compose, fetch, gomod};

/// In the cluster's directory.
pub const FILE: &str = "slipway.lock";
/// The lock before the last change.
pub const BACKUP: &str = "slipway.lock.old";
const GO: &str = "go";

#[derive(Debug, Default, Serialize)]
pub struct Report {
    pub changed: Vec<Change>,
    /// Why these components keep their pins.
    pub kept: BTreeMap<String, String>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Change {
    pub name: String,
    /// Empty for a new package.
    pub from: String,
    /// Empty for a removed package.
    pub to: String,
}

/// Makes a build use the lock in `cluster`, if there is one.
pub fn apply(build: &mut BuildContext, cluster: &Path) -> Result<()> {
    let Some(own) = load(cluster)? else { return Ok(()) };
    // Otherwise an old lock would silently undo the fixes of a newer Slipway.
    ensure!(
        own.base == Some(digest(&build.lock)?),
        "{} was made with another version of slipway: use that one, or run slipway lock --cluster {}",
        cluster.join(FILE).display(),
        cluster.display()
    );
    go_patches::apply(&mut build.profiles, &own.modules, &build.store)?;
    build.lock = own;
    Ok(())
}

fn load(cluster: &Path) -> Result<Option<Lock>> {
    let path = cluster.join(FILE);
    let hint =
        || format!("reading the cluster's lock: restore it, or delete {} and renew it", path.display());
    path.exists().then(|| Lock::load(&path).with_context(hint)).transpose()
}

fn digest(lock: &Lock) -> Result<Digest> {
    Ok(Digest::of(lock.to_text()?.as_bytes()))
}

/// Renews the lock in `cluster`, except for the components in `keep`. `build` has Slipway's lock. `keys` may sign the archive
/// besides Debian's. Without `has_arm64`, the lock has no packages for such machines: many mirrors of one's own lack them.
pub fn renew(
    mut build: BuildContext,
    cluster: &Path,
    keep: &[String],
    keys: &[PathBuf],
    has_arm64: bool,
) -> Result<Report> {
    let (shipped, stored) = (build.lock.clone(), load(cluster)?);
    let (base, shipped_profiles) = (Some(digest(&shipped)?), build.profiles.clone());
    let foreign = if has_arm64 { for_arm64(&shipped_profiles)? } else { Vec::new() };
    let mut debian = from_debian(&shipped_profiles)?;
    let names: Vec<&str> = UPSTREAMS
        .iter()
        .map(|it| it.name)
        .chain([GO])
        .chain(debian.iter().map(|it| it.name.as_str()))
        .collect();
    if let Some(unknown) = keep.iter().find(|name| !names.contains(&name.as_str())) {
        anyhow::bail!("{unknown} is not renewed anyway; these are: {}", names.join(", "));
    }
    debian.extend(&foreign);
    if stored.as_ref().is_some_and(|own| own.base == base) {
        apply(&mut build, cluster)?;
    }
    let before = stored.as_ref().unwrap_or(&shipped);
    let mut renewal = Renewal { build: &build, keep, keys, kept: BTreeMap::new() };
    let (suites, mut components) = renewal.debian(&debian, &shipped, before)?;
    let go = renewal.toolchain();
    let modules = renewal.modules(go.as_ref());
    let mut profiles = shipped_profiles.clone();
    go_patches::apply(&mut profiles, &modules, &build.store)?;
    for (name, set) in &mut components {
        if let Some(component) = profiles.components.get(name).filter(|it| suite_of(it).is_none()) {
            set.inputs = component_inputs(component)?.unwrap_or(set.inputs);
        }
    }
    let tools = shipped.tools.iter().map(|(name, set)| Ok((name.clone(), shipped.resolution(set)?)));
    let lock =
        Lock { base, modules, ..Lock::assemble(go, suites, tools.collect::<Result<_>>()?, components) };
    let versions = |lock| versions(lock, &shipped_profiles, &debian);
    let changed = changes(&versions(before)?, &versions(&lock)?);
    // A new date alone would rebuild all images.
    if !changed.is_empty() || before.base != base || before.components != lock.components {
        if let Some(old) = &stored {
            old.save(&cluster.join(BACKUP))?;
        }
        lock.save(&cluster.join(FILE))?;
    }
    Ok(Report { changed, kept: renewal.kept })
}

/// The components from Debian that images can have.
fn from_debian(profiles: &Profiles) -> Result<Vec<&Component>> {
    let needed = compose::needs(&profiles.roles.keys().cloned().collect::<Vec<_>>(), profiles)?;
    let is_used = |it: &&Component| {
        needed.contains(&it.name) || profiles.optional_components().any(|name| *name == it.name)
    };
    Ok(profiles
        .components
        .values()
        .filter(is_used)
        .filter(|component| suite_of(component).is_some())
        .collect())
}

pub(super) fn for_arm64(profiles: &Profiles) -> Result<Vec<Component>> {
    let with_modules = || profiles.extensions.values().filter(|it| it.compiles_modules());
    let all = from_debian(profiles)?
        .into_iter()
        .filter(|it| !with_modules().any(|other| other.components.contains(&it.name)));
    Ok(all.map(|component| component.for_arch(Arch::Arm64)).collect())
}

struct Renewal<'a> {
    /// Has the pins until now.
    build: &'a BuildContext,
    keep: &'a [String],
    keys: &'a [PathBuf],
    kept: BTreeMap<String, String>,
}

impl Renewal<'_> {
    /// None if the component keeps its pin.
    fn attempt<T>(&mut self, name: &str, renew: impl FnOnce() -> Result<T>) -> Option<T> {
        let is_kept = self.keep.iter().any(|kept| kept == name);
        let outcome = if is_kept { Err(anyhow::anyhow!("--keep names it")) } else { renew() };
        outcome.map_err(|error| self.kept.insert(name.to_owned(), format!("{error:#}"))).ok()
    }

    fn debian(
        &mut self,
        components: &[&Component],
        shipped: &Lock,
        before: &Lock,
    ) -> Result<(BTreeMap<Suite, LockedSuite>, BTreeMap<ComponentName, Resolution>)> {
        let BuildContext { profiles, lock, store, progress, options, .. } = self.build;
        let mut archive =
            Archive::open(profiles, Some(before.clone()), store, options.mirror.find()?, progress)?;
        self.keys.iter().try_for_each(|key| archive.trust(key))?;
        archive.add_areas_of(components.iter().copied());
        let sets = lock.components.iter().map(|(name, set)| Ok((name.clone(), lock.resolution(set)?)));
        let mut sets: BTreeMap<_, _> = sets.collect::<Result<_>>()?;
        let (mut read, mut wanted) =
            (BTreeMap::new(), BTreeSet::from_iter(profiles.components.keys().cloned()));
        // Only a checkout has the components of tests, and colleagues without one must get the same lock.
        wanted.extend(
            shipped.components.keys().filter(|name| Arch::split(name.as_str()).1 == Arch::X86_64).cloned(),
        );
        for arch in Arch::ALL {
            let components = components.iter().copied().filter(|it| it.arch == arch);
            let (universe, suites) = archive.read(components.clone().filter_map(suite_of).collect(), arch)?;
            read.extend(suites);
            for component in components {
                let name = name_in_lock(component)?;
                let packages = self.attempt(component.name.as_str(), || resolve(&universe, component));
                if let Some((inputs, packages)) = component_inputs(component)?.zip(packages) {
                    sets.insert(name.clone(), Resolution { inputs, packages });
                }
                wanted.insert(name);
            }
        }
        // The description may have lost an extension.
        sets.retain(|name, _| wanted.contains(name));
        let mut suites = lock.suites.clone();
        for (name, mut suite) in read {
            let sources = [Some(shipped), Some(lock).filter(|_| !self.kept.is_empty())];
            for old in sources.into_iter().flatten().filter_map(|lock| lock.suites.get(&name)) {
                suite.earlier.extend(old.snapshot.iter().chain(&old.earlier));
            }
            suites.insert(name, suite);
        }
        Ok((suites, sets))
    }

    fn toolchain(&mut self) -> Option<LockedGo> {
        let BuildContext { lock, store, progress, .. } = self.build;
        let pinned = lock.go.as_ref()?;
        let build = self.build;
        let renewed = self.attempt(GO, || {
            let task = progress.task("renew", GO, Amount::Unknown);
            let newest = go_command(build, pinned)?.newest_toolchain(&pinned.version)?;
            let go = match newest == pinned.version {
                true => pinned.clone(),
                false => gomod::resolve_toolchain(store, &bootstrap(build)?, &newest)?,
            };
            task.finish(Outcome::Done(newest));
            Ok(go)
        });
        renewed.or(Some(pinned.clone()))
    }

    fn modules(&mut self, toolchain: Option<&LockedGo>) -> BTreeMap<String, LockedModule> {
        let BuildContext { profiles, lock, progress, .. } = self.build;
        let (mut locked, build) = (lock.modules.clone(), self.build);
        for (key, module) in go_patches::modules(profiles) {
            let renewed = self.attempt(module.upstream.name, || {
                let task = progress.task("renew", &key, Amount::Unknown);
                let go = go_command(build, toolchain.context("the lock has no Go toolchain")?)?;
                let renewed = module.renew(&go).with_context(|| key.clone())?;
                task.finish(Outcome::Done(String::new()));
                Ok(renewed)
            });
            locked.extend(renewed.flatten().map(|module| (key, module)));
        }
        locked
    }
}

/// The directory of Debian's Go, which downloads toolchains.
fn bootstrap(build: &BuildContext) -> Result<PathBuf> {
    let set = build.profiles.tools.values().find(|set| set.go_toolchain.is_some());
    fetch::tools(build, set.context("no tool set has a go-toolchain")?.name.as_str())
}

fn go_command<'a>(build: &'a BuildContext, locked: &LockedGo) -> Result<Go<'a>> {
    gomod::fetch_toolchain(&build.store, locked, || bootstrap(build), || ())?;
    Ok(Go { goroot: gomod::goroot(&build.store, locked)?, store: &build.store })
}

type Versions = BTreeMap<String, BTreeSet<String>>;

/// Of Go, the main programs, and the source packages of `debian`.
fn versions(lock: &Lock, shipped: &Profiles, debian: &[&Component]) -> Result<Versions> {
    let mut found = Versions::new();
    let mut add =
        |name: &str, version: &str| found.entry(name.to_owned()).or_default().insert(version.to_owned());
    if let Some(go) = &lock.go {
        add(GO, &go.version);
    }
    for (key, module) in go_patches::modules(shipped) {
        let version = lock.modules.get(&key).cloned().map_or_else(|| module.pinned(), Ok)?.version;
        add(
            &format!("{} {}", module.upstream.name, version.rsplit_once('.').unwrap_or_default().0),
            &version,
        );
    }
    for set in debian.iter().filter_map(|component| lock.components.get(&name_in_lock(component).ok()?)) {
        for package in lock.resolution(set)?.packages {
            add(crate::sbom::tracked_source(&package).0, &package.version);
        }
    }
    Ok(found)
}

fn changes(old: &Versions, new: &Versions) -> Vec<Change> {
    let text = |versions: &Versions, name| {
        Vec::from_iter(versions.get(name).into_iter().flatten().cloned()).join(", ")
    };
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let all = names.into_iter().map(|name| Change {
        name: name.clone(),
        from: text(old, name),
        to: text(new, name),
    });
    all.filter(|change| change.from != change.to).collect()
}
