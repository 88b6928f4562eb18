//! `profiles/slipway.lock`: every input of every build by digest.
//!
//! Go modules and Rust crates are pinned by go.sum and Cargo.lock instead. The lock names no host.

mod go_patches;
pub mod own;
pub mod renew;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use image_format::Digest;
use machine_config::Arch;
use serde::{Deserialize, Serialize};

use crate::profile::{Component, ComponentName, Source, Suite, ToolSet, ToolSetName};
use crate::store::KeyHasher;

const SCHEMA: u32 = 1;

const HEADER: &str = "\
# Every input of every build, by digest. Made by `slipway lock`; do not edit.
# A package is named by its name, or by `name version` where the lock holds two of that name.

";

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Lock {
    schema: u32,
    /// In a cluster's own lock: the digest of Slipway's lock, which it renews.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    base: Option<Digest>,
    pub go: Option<LockedGo>,
    pub suites: BTreeMap<Suite, LockedSuite>,
    pub tools: BTreeMap<ToolSetName, LockedSet>,
    pub components: BTreeMap<ComponentName, LockedSet>,
    #[serde(rename = "package")]
    packages: Vec<LockedPackage>,
    /// In a cluster's own lock: newer patch releases, by the go.mod that they replace, such as `etcd/go.mod`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    modules: BTreeMap<String, LockedModule>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct LockedModule {
    version: String,
    go_mod: String,
    go_sum: String,
}

/// The state of a suite when the lock was made.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct LockedSuite {
    pub date: String,
    /// When `slipway lock` first saw this state: the time for Debian's snapshot archive. Old locks have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<jiff::Timestamp>,
    /// The times of earlier states, from which some packages were kept.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub earlier: BTreeSet<jiff::Timestamp>,
    pub in_release: Digest,
    /// Key fingerprints.
    pub signed_by: Vec<String>,
}

impl LockedSuite {
    /// Parses `date`.
    pub fn signed_at(&self) -> Result<jiff::Timestamp, jiff::Error> {
        // Debian writes `UTC`, which RFC 2822 does not allow.
        Ok(jiff::fmt::rfc2822::parse(&self.date.replace(" UTC", " +0000"))?.timestamp())
    }
}

/// The Go toolchain that builds Go components.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct LockedGo {
    /// Such as `1.26.8`.
    pub version: String,
    /// Go's `h1:` hash of the toolchain's module.
    pub sum: String,
}

/// What a component or tool set is locked to.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct LockedSet {
    /// Digest of the profile's requirements, to notice an outdated lock.
    pub inputs: Digest,
    /// Packages with their dependencies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub packages: Vec<PackageId>,
}

/// `name`, or `name version` if the lock has several versions. Names for arm64 end with `:arm64`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PackageId(String);

/// A Debian package.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct LockedPackage {
    pub name: String,
    pub version: String,
    /// `amd64`, `arm64` or `all`.
    pub architecture: String,
    pub suite: Suite,
    /// `name version` of the source package.
    pub source: String,
    /// Path on the mirror.
    pub path: String,
    /// In bytes.
    pub size: u64,
    pub sha256: Digest,
}

impl LockedPackage {
    /// As dpkg names it on x86-64.
    #[must_use]
    pub fn full_name(&self) -> String {
        if self.architecture == Arch::Arm64.debian() {
            format!("{}:{}", self.name, self.architecture)
        } else {
            self.name.clone()
        }
    }
}

/// The resolved packages of a component or tool set.
#[derive(Debug, Clone)]
pub struct Resolution {
    pub inputs: Digest,
    pub packages: BTreeSet<LockedPackage>,
}

impl Lock {
    #[must_use]
    pub fn assemble(
        go: Option<LockedGo>,
        suites: BTreeMap<Suite, LockedSuite>,
        tools: BTreeMap<ToolSetName, Resolution>,
        components: BTreeMap<ComponentName, Resolution>,
    ) -> Self {
        let packages: BTreeSet<LockedPackage> =
            tools.values().chain(components.values()).flat_map(|set| set.packages.iter().cloned()).collect();
        let packages: Vec<LockedPackage> = packages.into_iter().collect();
        let mut versions: BTreeMap<String, usize> = BTreeMap::new();
        for package in &packages {
            *versions.entry(package.full_name()).or_default() += 1;
        }
        let id = |package: &LockedPackage| match versions.get(&package.full_name()) {
            Some(1) => PackageId(package.full_name()),
            _ => PackageId(format!("{} {}", package.full_name(), package.version)),
        };
        let locked = |set: Resolution| LockedSet {
            inputs: set.inputs,
            packages: set.packages.iter().map(id).collect(),
        };
        let tools = tools.into_iter().map(|(name, set)| (name, locked(set))).collect();
        let components = components.into_iter().map(|(name, set)| (name, locked(set))).collect();
        Self { schema: SCHEMA, base: None, go, suites, tools, components, packages, modules: BTreeMap::new() }
    }

    /// The date of the newest suite.
    pub fn date(&self) -> Result<jiff::Timestamp> {
        let mut newest = None;
        for (suite, locked) in &self.suites {
            let reading = || format!("reading the date {:?} of suite {suite} in the lock", locked.date);
            newest = newest.max(Some(locked.signed_at().with_context(reading)?));
        }
        newest.context("the lock has no suite and thus no date: run `slipway lock`")
    }

    fn resolution(&self, set: &LockedSet) -> Result<Resolution> {
        let packages = set.packages.iter().map(|id| self.package(id).cloned()).collect::<Result<_>>()?;
        Ok(Resolution { inputs: set.inputs, packages })
    }

    pub fn load(path: &Path) -> Result<Self> {
        ensure!(path.is_file(), "there is no lock at {}: run `slipway lock`", path.display());
        Self::parse(path, &crate::profile::read(path)?)
    }

    /// Parses a lock. `path` is for error messages.
    pub fn parse(path: &Path, text: &str) -> Result<Self> {
        let lock: Self = crate::profile::parse(path, text)?;
        ensure!(
            lock.schema == SCHEMA,
            "{} has schema {}, this slipway needs {SCHEMA}: run `slipway lock`",
            path.display(),
            lock.schema
        );
        Ok(lock)
    }

    pub fn to_text(&self) -> Result<String> {
        Ok(format!("{HEADER}{}", toml::to_string_pretty(self).context("writing the lock as TOML")?))
    }

    /// Replaces the file atomically.
    pub fn save(&self, path: &Path) -> Result<()> {
        let writing = || format!("writing {}", path.display());
        let file = tempfile::Builder::new()
            .permissions(std::os::unix::fs::PermissionsExt::from_mode(0o644))
            .tempfile_in(path.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new(".")))
            .with_context(writing)?;
        std::fs::write(file.path(), self.to_text()?).with_context(writing)?;
        file.as_file().sync_all().with_context(writing)?;
        file.persist(path).with_context(writing)?;
        Ok(())
    }

    #[must_use]
    pub fn packages(&self) -> &[LockedPackage] {
        &self.packages
    }

    fn package(&self, id: &PackageId) -> Result<&LockedPackage> {
        let (name, version) = match id.0.split_once(' ') {
            Some((name, version)) => (name, Some(version)),
            None => (id.0.as_str(), None),
        };
        self.packages
            .iter()
            .filter(|package| name.starts_with(&package.name))
            .find(|package| {
                package.full_name() == name && version.is_none_or(|version| package.version == version)
            })
            .with_context(|| format!("the lock lacks the package {:?}: run `slipway lock`", id.0))
    }

    /// The packages of a component. Fails if the profile changed since the lock was made.
    pub fn component_packages(&self, component: &Component) -> Result<Vec<&LockedPackage>> {
        let Some(inputs) = component_inputs(component)? else { return Ok(Vec::new()) };
        let name = name_in_lock(component)?;
        self.set_packages(self.components.get(&name), inputs, || format!("component {name}"))
    }

    /// The packages of a tool set. Fails if the profile changed since the lock was made.
    pub fn tool_packages(&self, tools: &ToolSet) -> Result<Vec<&LockedPackage>> {
        let set = self.tools.get(&tools.name);
        self.set_packages(set, tool_inputs(tools), || format!("tool set {}", tools.name))
    }

    fn set_packages(
        &self,
        set: Option<&LockedSet>,
        inputs: Digest,
        name: impl Fn() -> String,
    ) -> Result<Vec<&LockedPackage>> {
        let set = set.filter(|set| set.inputs == inputs);
        let set = set.with_context(|| format!("the lock is older than {}: run `slipway lock`", name()))?;
        set.packages.iter().map(|id| self.package(id)).collect()
    }
}

/// Only Debian's packages differ between architectures.
fn name_in_lock(component: &Component) -> Result<ComponentName> {
    let arch = renew::suite_of(component).map(|_| component.arch).unwrap_or_default();
    Ok(arch.qualify(&component.name).parse()?)
}

/// The digest of a component's requirements for the lock, if it has any.
pub fn component_inputs(component: &Component) -> Result<Option<Digest>> {
    let key = match &component.source {
        Source::Deb(deb) => packages_key(&deb.suite, &deb.packages),
        Source::Kernel(kernel) => KeyHasher::new("lock kernel 1")
            .field("suite", kernel.suite.as_str())
            .field("source-package", &kernel.source_package),
        Source::LinuxImage(image) => {
            packages_key(&image.suite, &image.other_packages()).field("kernel", &image.package)
        }
        Source::Modules(modules) => packages_key(&Suite::default(), &modules.packages),
        Source::Go(_) => {
            let mut key = KeyHasher::new("lock go 1");
            for (file, path) in component.go_files().into_iter().flatten() {
                let text = std::fs::read(&path).with_context(|| format!("reading {}", path.display()))?;
                key = key.field(file, text);
            }
            key
        }
        Source::Cargo(_) | Source::Files(_) | Source::Image(_) => return Ok(None),
    };
    Ok(Some(key.finish()))
}

/// The digest of a tool set's requirements for the lock.
#[must_use]
pub fn tool_inputs(tools: &ToolSet) -> Digest {
    let key = packages_key(&tools.suite, &tools.packages);
    let key = tools.arm64_packages.iter().fold(key, |key, package| key.field("arm64", package));
    key.field("go-toolchain", tools.go_toolchain.as_deref().unwrap_or_default()).finish()
}

fn packages_key(suite: &Suite, packages: &[String]) -> KeyHasher {
    let mut key = KeyHasher::new("lock packages 1").field("suite", suite.as_str());
    for package in packages {
        key = key.field("package", package);
    }
    key
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    fn package(name: &str, version: &str) -> LockedPackage {
        LockedPackage {
            name: name.to_owned(),
            version: version.to_owned(),
            architecture: "amd64".to_owned(),
            suite: Suite::default(),
            source: format!("{name} {version}"),
            path: format!("pool/main/{name}_{version}_amd64.deb"),
            size: 1,
            sha256: Digest::of(version.as_bytes()),
        }
    }

    fn tools(packages: &[&str]) -> ToolSet {
        ToolSet {
            arm64_packages: Vec::new(),
            name: "cc".parse().unwrap(),
            path: PathBuf::from("cc.toml"),
            description: String::new(),
            suite: Suite::default(),
            packages: packages.iter().map(ToString::to_string).collect(),
            links: Vec::new(),
            leave_out: Vec::new(),
            go_toolchain: None,
        }
    }

    fn lock(tools: &ToolSet, packages: impl IntoIterator<Item = LockedPackage>) -> Lock {
        let set = Resolution { inputs: tool_inputs(tools), packages: packages.into_iter().collect() };
        Lock::assemble(None, BTreeMap::new(), BTreeMap::from([(tools.name.clone(), set)]), BTreeMap::new())
    }

    #[test]
    fn a_written_lock_can_be_read() {
        let tools = tools(&["gcc"]);
        let lock = lock(&tools, [package("gcc", "14"), package("libc6", "2.41")]);
        let text = lock.to_text().unwrap();
        let again = Lock::parse(Path::new("slipway.lock"), &text).unwrap();
        assert_eq!(again, lock);
        assert_eq!(again.to_text().unwrap(), text);
    }

    #[test]
    fn a_lock_can_have_two_versions_of_a_package() {
        let tools = tools(&["gcc"]);
        let lock = lock(&tools, [package("linux-libc-dev", "6.12"), package("linux-libc-dev", "7.2")]);
        let versions: Vec<_> =
            lock.tool_packages(&tools).unwrap().into_iter().map(|package| package.version.as_str()).collect();
        assert_eq!(versions, ["6.12", "7.2"]);
    }

    #[test]
    fn a_lock_older_than_a_tool_set_is_refused() {
        let lock = lock(&tools(&["gcc"]), [package("gcc", "14")]);
        let error = lock.tool_packages(&tools(&["gcc", "make"])).unwrap_err().to_string();
        assert!(error.contains("older than tool set cc"), "{error}");
    }

    #[test]
    fn an_unknown_field_in_the_lock_is_refused() {
        let tools = tools(&["gcc"]);
        let text = lock(&tools, []).to_text().unwrap().replace("schema = 1", "schema = 1\nextra = 1");
        assert!(Lock::parse(Path::new("slipway.lock"), &text).is_err());
    }
}
