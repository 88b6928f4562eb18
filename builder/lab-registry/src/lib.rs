//! The images of `slipway lab load`. They are in the lab's directory, and `server` serves them to the machines.
//! `plain` reads the same archives for `slipway debug`.

pub mod archive;
mod compressed;
pub mod plain;
pub mod room;
pub mod server;

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use image_format::Digest;
use serde::{Deserialize, Serialize};
use sha2::Digest as _;

/// The images of one lab.
#[derive(Debug, Clone)]
pub struct ImageStore {
    directory: PathBuf,
}

/// The manifest of an image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Manifest {
    /// "sha256:…".
    pub digest: String,
    pub media_type: String,
}

impl ImageStore {
    pub fn of(lab: &Path) -> Self {
        Self { directory: lab.join("images.oci") }
    }

    /// The manifests by full image name.
    pub fn names(&self) -> Result<BTreeMap<String, Manifest>> {
        let path = self.directory.join("names.json");
        match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
            text => text
                .map_err(anyhow::Error::from)
                .and_then(|text| Ok(serde_json::from_slice(&text)?))
                .with_context(|| format!("reading {}", path.display())),
        }
    }

    /// Adds a name for a manifest that is in the store.
    pub fn add_name(&self, name: String, manifest: Manifest) -> Result<()> {
        let mut names = self.names()?;
        names.insert(name, manifest);
        self.set_names(&names)
    }

    fn set_names(&self, names: &BTreeMap<String, Manifest>) -> Result<()> {
        let text = serde_json::to_vec_pretty(names).context("writing the names of images")?;
        self.replace("names.json", &text)
    }

    pub fn blob(&self, digest: &Digest) -> PathBuf {
        self.directory.join(digest.to_string())
    }

    /// Copies a blob into the store and returns its digest and size. `advance` is called with the size of each step.
    pub fn add_blob(&self, from: &mut dyn Read, mut advance: impl FnMut(u64)) -> Result<(Digest, u64)> {
        fs::create_dir_all(&self.directory).context("creating the directory of images")?;
        let mut file = tempfile::NamedTempFile::new_in(&self.directory).context("creating a blob")?;
        let mut hash = sha2::Sha256::new();
        let mut buffer = vec![0; 256 * 1024];
        let mut size = 0;
        loop {
            let count = from.read(&mut buffer).context("reading a blob")?;
            let Some(bytes) = buffer.get(..count).filter(|bytes| !bytes.is_empty()) else { break };
            hash.update(bytes);
            file.write_all(bytes).context("writing a blob")?;
            size += bytes.len() as u64;
            advance(bytes.len() as u64);
        }
        let digest = Digest::from_bytes(hash.finalize().into());
        file.persist(self.blob(&digest)).context("writing a blob")?;
        Ok((digest, size))
    }

    fn replace(&self, name: &str, text: &[u8]) -> Result<()> {
        let mut file = tempfile::NamedTempFile::new_in(&self.directory).context("creating a file")?;
        file.write_all(text).with_context(|| format!("writing {name}"))?;
        file.persist(self.directory.join(name)).with_context(|| format!("writing {name}"))?;
        Ok(())
    }
}

/// The full name of an image, by which containerd requests it: `app` is `docker.io/library/app:latest`.
fn full_name(name: &str) -> Result<String> {
    const DOCKER_HUB: &str = "docker.io";
    ensure!(!name.contains('@') && !name.is_empty(), "{name:?} is not an image name with a tag");
    let (repository, tag) = match name.rsplit_once(':') {
        Some((repository, tag)) if !tag.contains('/') => (repository, tag),
        _ => (name, "latest"),
    };
    let (host, path) = match repository.split_once('/') {
        Some(("index.docker.io", path)) => (DOCKER_HUB, path),
        Some((host, path)) if host.contains(['.', ':']) || host == "localhost" => (host, path),
        _ => (DOCKER_HUB, repository),
    };
    let library = if host == DOCKER_HUB && !path.contains('/') { "library/" } else { "" };
    Ok(format!("{host}/{library}{path}:{tag}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_names_are_completed_as_containerd_does() {
        for (short, full) in [
            ("app", "docker.io/library/app:latest"),
            ("docker.io/traefik:v3", "docker.io/library/traefik:v3"),
            ("index.docker.io/me/app:1", "docker.io/me/app:1"),
            ("me/app:1", "docker.io/me/app:1"),
            ("localhost/app:1", "localhost/app:1"),
            ("registry.k8s.io/pause:3.10", "registry.k8s.io/pause:3.10"),
            ("host:5000/app", "host:5000/app:latest"),
        ] {
            assert_eq!(full_name(short).unwrap(), full);
        }
        assert!(full_name("app@sha256:00").is_err());
    }
}
