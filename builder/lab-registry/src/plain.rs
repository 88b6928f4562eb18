//! The image of an archive with uncompressed layers, for a machine that runs it without a container runtime.

use std::fs::{self, File};
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::archive::Archive;
use super::{ImageStore, compressed};

#[derive(Debug)]
pub struct PlainImage {
    pub name: String,
    /// Tar files, lowest first.
    pub layers: Vec<File>,
    /// Entrypoint and arguments.
    pub command: Vec<String>,
    pub environment: Vec<String>,
}

#[derive(Deserialize)]
struct Manifest {
    config: Blob,
    layers: Vec<Blob>,
}

#[derive(Deserialize)]
struct Blob {
    digest: String,
}

#[derive(Deserialize)]
struct Config {
    config: Option<Process>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Process {
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    env: Option<Vec<String>>,
}

impl PlainImage {
    pub fn open(archive: &Path) -> Result<Self> {
        // The layers stay readable after their directory is gone.
        let scratch = tempfile::tempdir().context("creating a directory for the image")?;
        let store = ImageStore::of(scratch.path());
        Archive::open(archive, &store, &|_| ())?.import(&store, &|_| ())?;
        let mut names = store.names()?;
        let (name, manifest) = names.pop_first().context("it has no image")?;
        if let Some((other, _)) = names.iter().find(|(_, other)| **other != manifest) {
            bail!("it has the images {name} and {other}: save only one");
        }
        let path = |digest: &str| anyhow::Ok(store.blob(&digest.trim_start_matches("sha256:").parse()?));
        let Manifest { config, layers } = json(&path(&manifest.digest)?)?;
        let Process { entrypoint, cmd, env } =
            json::<Config>(&path(&config.digest)?)?.config.unwrap_or_default();
        let open = |layer: &Blob| {
            let path = path(&layer.digest)?;
            let unpacked = compressed::unpack(&path, scratch.path(), &|_| ())?;
            anyhow::Ok(File::open(unpacked.as_ref().map_or(path.as_path(), |file| file.path()))?)
        };
        Ok(Self {
            name,
            layers: layers.iter().map(open).collect::<Result<_>>()?,
            command: entrypoint.into_iter().chain(cmd).flatten().collect(),
            environment: env.unwrap_or_default(),
        })
    }
}

fn json<T: DeserializeOwned>(path: &Path) -> Result<T> {
    Ok(serde_json::from_slice(&fs::read(path)?)?)
}
