//! The registry crates that Cargo.lock pins for a package.
//!
//! Cargo downloads them with the user's configuration. Builds see verified copies.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail};
use image_format::Digest;
use serde::Deserialize;

use super::workspace::Member;
use crate::build::BuildContext;
use crate::store::{Area, Entry, KeyHasher, Store};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct LockedCrate {
    pub name: String,
    pub version: String,
    pub checksum: Digest,
}

#[derive(Deserialize)]
struct LockFile {
    #[serde(default)]
    package: Vec<LockEntry>,
}

#[derive(Deserialize)]
struct LockEntry {
    name: String,
    version: String,
    checksum: Option<Digest>,
    #[serde(default)]
    dependencies: Vec<String>,
}

impl LockedCrate {
    /// The name of the archive and its directory: `name-version`.
    #[must_use]
    pub fn label(&self) -> String {
        format!("{}-{}", self.name, self.version)
    }
}

/// The crates that `members` depend on, for all platforms, because cargo resolves for all of them.
pub fn closure(lock: &str, members: &[&Member]) -> Result<Vec<LockedCrate>> {
    let lock: LockFile = machine_config::nesting::from_str(lock).context("reading Cargo.lock")?;
    let mut by_name: BTreeMap<&str, Vec<&LockEntry>> = BTreeMap::new();
    for entry in &lock.package {
        by_name.entry(&entry.name).or_default().push(entry);
    }
    let named = |text: &str| -> Result<&LockEntry> {
        let mut words = text.split(' ');
        let (name, version) = (words.next().unwrap_or_default(), words.next());
        let entries = by_name.get(name).map(Vec::as_slice).unwrap_or_default();
        let found = entries.iter().find(|entry| version.is_none_or(|version| entry.version == version));
        found.copied().with_context(|| format!("Cargo.lock does not hold {text}: run `cargo build` once"))
    };
    let mut open = Vec::new();
    for member in members {
        let wanted = member.dependencies();
        // Cargo.lock also lists the dependencies of a member's tests.
        open.extend(
            named(&member.name)?
                .dependencies
                .iter()
                .filter(|text| wanted.contains(text.split(' ').next().unwrap_or_default())),
        );
    }
    let mut seen = BTreeSet::new();
    let mut crates = BTreeSet::new();
    while let Some(text) = open.pop() {
        if !seen.insert(text) {
            continue;
        }
        let entry = named(text)?;
        // Workspace members have no checksum. Their own entries are in `members`.
        let Some(checksum) = entry.checksum else { continue };
        crates.insert(LockedCrate { name: entry.name.clone(), version: entry.version.clone(), checksum });
        open.extend(&entry.dependencies);
    }
    Ok(crates.into_iter().collect())
}

#[must_use]
pub fn key(crates: &[LockedCrate]) -> Digest {
    let key = KeyHasher::new("crates 1");
    crates.iter().fold(key, |key, locked| key.field(&locked.label(), locked.checksum.as_bytes())).finish()
}

/// Copies crates from cargo's cache into the store. Returns false if the store had all of them.
pub fn fetch(
    store: &Store,
    cargo_home: &Path,
    root: &Path,
    crates: &[LockedCrate],
    offline: bool,
) -> Result<bool> {
    let absent: Vec<&LockedCrate> =
        crates.iter().filter(|locked| !store.has_blob(&locked.checksum)).collect();
    let mut missing = copy(store, cargo_home, &absent)?;
    if !missing.is_empty() && !offline {
        run_cargo_fetch(root)?;
        missing = copy(store, cargo_home, &missing)?;
    }
    if let Some(first) = missing.first() {
        let more = missing.len().saturating_sub(1);
        bail!("crate {} (and {more} more) is not in the store: run `slipway fetch`", first.label());
    }
    Ok(!absent.is_empty())
}

/// Copies crates from cargo's cache and returns the missing ones.
fn copy<'a>(store: &Store, cargo_home: &Path, crates: &[&'a LockedCrate]) -> Result<Vec<&'a LockedCrate>> {
    let mut missing = Vec::new();
    for locked in crates {
        if !copy_cached(store, cargo_home, locked)? {
            missing.push(*locked);
        }
    }
    Ok(missing)
}

/// Copies a crate from cargo's cache into the store. Returns false if the cache lacks it.
pub(crate) fn copy_cached(store: &Store, cargo_home: &Path, locked: &LockedCrate) -> Result<bool> {
    let Some(bytes) = cached(cargo_home, locked)? else { return Ok(false) };
    store.keep(&bytes).map(|_| true)
}

fn cached(cargo_home: &Path, locked: &LockedCrate) -> Result<Option<Vec<u8>>> {
    let cache = cargo_home.join("registry/cache");
    let registries = match fs::read_dir(&cache) {
        Ok(registries) => registries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error).with_context(|| format!("listing {}", cache.display())),
    };
    for registry in registries {
        let registry = registry.with_context(|| format!("listing {}", cache.display()))?;
        let path = registry.path().join(format!("{}.crate", locked.label()));
        if let Ok(bytes) = fs::read(&path) {
            let found = Digest::of(&bytes);
            if found == locked.checksum {
                return Ok(Some(bytes));
            }
            tracing::warn!(path = %path.display(), %found, expected = %locked.checksum, "ignoring a damaged crate");
        }
    }
    Ok(None)
}

/// Cargo resolves for all platforms, so their crates must be there too.
fn run_cargo_fetch(root: &Path) -> Result<()> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo)
        .args(["fetch", "--locked"])
        .current_dir(root)
        .output()
        .context("running cargo fetch")?;
    if !output.status.success() {
        bail!("cargo fetch --locked: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}

/// Unpacks crates for use as a cargo directory source.
pub(super) fn unpack(context: &BuildContext, crates: &[LockedCrate]) -> Result<PathBuf> {
    let writer = match context.store.entry(Area::Trees, &key(crates), || ())? {
        Entry::Ready(path) => return Ok(path),
        Entry::Vacant(writer) => writer,
    };
    let (options, root) = (&context.options, &context.profiles.root);
    fetch(&context.store, &options.cargo_home()?, root, crates, options.offline)?;
    for locked in crates {
        let blob = context.store.blob(&locked.label(), &locked.checksum)?;
        unpack_one(&blob, writer.directory(), locked)
            .with_context(|| format!("unpacking the crate {}", locked.label()))?;
    }
    writer.commit()
}

fn unpack_one(blob: &Path, into: &Path, locked: &LockedCrate) -> Result<()> {
    let archive = fs::File::open(blob).with_context(|| format!("opening {}", blob.display()))?;
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(archive));
    archive.unpack(into)?;
    let directory = into.join(locked.label());
    if !directory.is_dir() {
        bail!("its archive does not hold {}", locked.label());
    }
    // The digest of the archive was verified: the files need none.
    let sums = format!("{{\"files\":{{}},\"package\":\"{}\"}}", locked.checksum);
    fs::write(directory.join(".cargo-checksum.json"), sums).context("writing its checksum")
}

#[cfg(test)]
mod tests {
    use super::super::workspace::Workspace;
    use super::*;

    const LOCK: &str = r#"
        version = 4
        [[package]]
        name = "init"
        version = "0.1.0"
        dependencies = ["nix 0.31.0", "machine-config", "proptest"]
        [[package]]
        name = "machine-config"
        version = "0.1.0"
        dependencies = ["serde"]
        [[package]]
        name = "nix"
        version = "0.30.0"
        source = "registry+x"
        checksum = "0000000000000000000000000000000000000000000000000000000000000030"
        [[package]]
        name = "nix"
        version = "0.31.0"
        source = "registry+x"
        checksum = "0000000000000000000000000000000000000000000000000000000000000031"
        dependencies = ["libc"]
        [[package]]
        name = "libc"
        version = "0.2.0"
        source = "registry+x"
        checksum = "0000000000000000000000000000000000000000000000000000000000000001"
        [[package]]
        name = "serde"
        version = "1.0.0"
        source = "registry+x"
        checksum = "0000000000000000000000000000000000000000000000000000000000000002"
        [[package]]
        name = "proptest"
        version = "1.0.0"
        source = "registry+x"
        checksum = "0000000000000000000000000000000000000000000000000000000000000003"
    "#;

    fn workspace() -> (tempfile::TempDir, Workspace) {
        let dir = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            fs::create_dir_all(dir.path().join(path).parent().unwrap()).unwrap();
            fs::write(dir.path().join(path), text).unwrap();
        };
        write("Cargo.toml", "[workspace]\nmembers = ['a', 'b']\n");
        write("Cargo.lock", LOCK);
        write(
            "a/Cargo.toml",
            "[package]\nname = 'init'\n[dependencies]\nnix = '0.31'\nmachine-config = { path = '../b' }\n[dev-dependencies]\nproptest = '1'\n",
        );
        write("b/Cargo.toml", "[package]\nname = 'machine-config'\n[dependencies]\nserde = '1'\n");
        let workspace = Workspace::load(dir.path()).unwrap();
        (dir, workspace)
    }

    #[test]
    fn test_dependencies_are_left_out() {
        let (_dir, workspace) = workspace();
        let members = workspace.closure(&["init"]).unwrap();
        let labels: Vec<String> =
            closure(&workspace.lock, &members).unwrap().iter().map(LockedCrate::label).collect();
        assert_eq!(labels, ["libc-0.2.0", "nix-0.31.0", "serde-1.0.0"]);
    }

    #[test]
    fn a_damaged_crate_in_cargo_s_cache_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let cache = dir.path().join("registry/cache/somewhere");
        fs::create_dir_all(&cache).unwrap();
        fs::write(cache.join("x-1.crate"), "damaged").unwrap();
        let checksum = Digest::of(b"whole");
        let locked = LockedCrate { name: "x".to_owned(), version: "1".to_owned(), checksum };
        assert_eq!(cached(dir.path(), &locked).unwrap(), None);
        fs::write(cache.join("x-1.crate"), "whole").unwrap();
        assert_eq!(cached(dir.path(), &locked).unwrap().as_deref(), Some(&b"whole"[..]));
    }

    #[test]
    fn this_repository_s_lock_parses() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let workspace = Workspace::load(&root).unwrap();
        let members = workspace.closure(&["init"]).unwrap();
        let crates = closure(&workspace.lock, &members).unwrap();
        assert!(crates.iter().any(|locked| locked.name == "nix"));
        assert!(crates.iter().all(|locked| locked.name != "proptest"), "a dependency of tests only");
    }
}
