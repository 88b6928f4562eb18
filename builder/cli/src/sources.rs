//! The profiles and sources that this program carries, for builds outside a checkout. `build.rs` lists them.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use image_format::Digest;
use images::recipe::sources;
use images::store::{Area, Entry, KeyHasher, Store};

/// Contents by their path in the checkout.
static FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/sources.rs"));

/// `init` uses two packages of `builder/`.
const BUILT_FROM: [&str; 8] = [
    "Cargo.lock",
    "Cargo.toml",
    "builder/format",
    "builder/trust",
    "init",
    "kernel-config",
    "profiles",
    "rust-toolchain.toml",
];

/// The files below `directory`, by their path in it.
pub fn below(directory: &str) -> impl Iterator<Item = (&'static Path, &'static [u8])> {
    FILES
        .iter()
        .filter_map(move |(path, bytes)| Some((Path::new(path).strip_prefix(directory).ok()?, *bytes)))
}

pub fn digest() -> Digest {
    FILES.iter().fold(KeyHasher::new("sources 1"), |key, (path, bytes)| key.field(path, bytes)).finish()
}

/// The digest of the files in a checkout that images are built from.
pub fn digest_of_checkout(root: &Path) -> Result<Digest> {
    let mut key = KeyHasher::new("checkout 1");
    for part in BUILT_FROM.into_iter().filter(|part| root.join(part).exists()) {
        let files = sources::read(&root.join(part), |entry| {
            !["tests", "target"].iter().any(|name| entry.file_name() == *name)
        })?;
        for (path, bytes) in files {
            key = key.field(&format!("{part}/{}", path.display()), bytes);
        }
    }
    Ok(key.finish())
}

/// Returns a directory of the store that has the files.
pub fn unpack(store: &Store) -> Result<PathBuf> {
    let writer = match store.entry(Area::Trees, &digest(), || ())? {
        Entry::Ready(directory) => return Ok(directory),
        Entry::Vacant(writer) => writer,
    };
    for (path, bytes) in FILES {
        let path = writer.directory().join(path);
        fs::create_dir_all(path.parent().unwrap_or(&path))
            .and_then(|()| fs::write(&path, bytes))
            .with_context(|| format!("unpacking Slipway's sources to {}", path.display()))?;
    }
    writer.commit()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use images::profile::Profiles;
    use images::recipe::cargo::workspace::Workspace;

    use super::*;

    fn unpacked() -> (tempfile::TempDir, PathBuf) {
        let store = tempfile::tempdir().unwrap();
        let root = unpack(&Store::open(store.path()).unwrap()).unwrap();
        (store, root)
    }

    #[test]
    fn programs_of_images_have_the_same_sources_as_in_the_checkout() {
        let (_store, root) = unpacked();
        let checkout = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let [ours, theirs] = [&root, &checkout].map(|root| {
            let workspace = Workspace::load(root).unwrap();
            let sources = workspace.sources(&workspace.closure(&["init", "pause"]).unwrap()).unwrap();
            let mut components = Profiles::load(root).unwrap().components;
            components.retain(|_, component| !component.directory.starts_with(root.join("tests")));
            (sources, components.into_keys().collect::<Vec<_>>())
        });
        assert!(ours == theirs);
    }

    #[test]
    fn cargo_reads_the_workspace() {
        let (_store, root) = unpacked();
        let mut cargo = Command::new(env!("CARGO"));
        // `cargo metadata` accepts a manifest whose tests are missing, and `cargo fetch` does not.
        cargo.args(["fetch", "--locked", "--offline", "--target=host-tuple"]).current_dir(root);
        let output = cargo.output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        // Cargo's cache may lack crates that no test needs.
        assert!(output.status.success() || error.contains("failed to download"), "{error}");
    }
}
