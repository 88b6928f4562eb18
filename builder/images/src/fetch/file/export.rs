//! Writes sources of the store to a file. Equal sources give equal bytes.

use std::collections::BTreeMap;
use std::fs::{File, Permissions};
use std::io::{Read, Seek as _, Write};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use image_format::Digest;
use progress::{Amount, Outcome};
use sha2::{Digest as _, Sha256};

use super::{BLOBS, FORMAT, GO_PROXY, GO_TOOLCHAIN, INDEX, Index};
use crate::build::BuildContext;
use crate::fetch::{Sources, crates, golang, packages};
use crate::gomod;

/// Only the toolchain is not compressed already.
const ZSTD_LEVEL: i32 = 3;

/// Writes downloaded `sources` to `path`, and returns its size in bytes. The file appears only when it is complete.
pub fn export(build: &BuildContext, sources: &Sources<'_>, path: &Path) -> Result<u64> {
    write(build, sources, path).with_context(|| format!("writing the sources to {}", path.display()))
}

fn write(build: &BuildContext, sources: &Sources<'_>, path: &Path) -> Result<u64> {
    let entries = entries(build, sources)?;
    let index = serde_json::to_vec(&Index {
        format: FORMAT,
        slipway: env!("CARGO_PKG_VERSION").to_owned(),
        components: sources.components.iter().map(|component| component.name.clone()).collect(),
        tools: sources.tools.iter().map(|set| set.name.to_string()).collect(),
    })?;
    let task = build.progress.task("export", "sources", Amount::Steps(entries.len() as u64));
    let directory = std::path::absolute(path)?.with_file_name("");
    let file = tempfile::Builder::new().permissions(Permissions::from_mode(0o644)).tempfile_in(directory)?;
    let mut encoder = zstd::Encoder::new(file.as_file(), ZSTD_LEVEL)?;
    encoder.include_checksum(true)?;
    let mut archive = tar::Builder::new(encoder);
    append(&mut archive, Path::new(INDEX), index.len() as u64, index.as_slice())?;
    for (name, from) in &entries {
        copy(&mut archive, name, from).with_context(|| format!("adding {}", from.display()))?;
        task.advance(1);
    }
    archive.into_inner()?.finish()?.sync_all()?;
    let size = file.persist(path).map_err(|error| error.error)?.metadata()?.len();
    task.finish(Outcome::Done(String::new()));
    Ok(size)
}

/// Files of the store by their path in the archive.
fn entries(build: &BuildContext, sources: &Sources<'_>) -> Result<BTreeMap<PathBuf, PathBuf>> {
    let BuildContext { lock, store, .. } = build;
    let packages = packages::needed(lock, &sources.components, &sources.tools)?;
    let crates = crates(build, &sources.components)?;
    let digests = packages.iter().map(|package| package.digest()).chain(crates.iter().map(|it| &it.checksum));
    let mut entries: BTreeMap<_, _> =
        digests.map(|digest| (Path::new(BLOBS).join(digest.to_string()), store.blob_path(digest))).collect();
    let modules = golang::modules(&sources.components)?;
    let Some(go) = lock.go.as_ref().filter(|_| !modules.is_empty()) else { return Ok(entries) };
    let goroot = gomod::goroot(store, go)?;
    for file in gomod::toolchain_files(&goroot)? {
        entries.insert(Path::new(GO_TOOLCHAIN).join(file.strip_prefix(&goroot)?), file);
    }
    let downloads = gomod::downloads(&store.go_modules());
    for module in modules.values() {
        for name in module.proxy_files(store, &goroot)? {
            entries.insert(Path::new(GO_PROXY).join(&name), downloads.join(name));
        }
    }
    Ok(entries)
}

fn copy(archive: &mut tar::Builder<impl Write>, name: &Path, from: &Path) -> Result<()> {
    let mut file = File::open(from)?;
    // Otherwise the damage would show only at the site that cannot download.
    if let Ok(expected) = name.strip_prefix(BLOBS) {
        let mut hasher = Sha256::new();
        std::io::copy(&mut file, &mut hasher)?;
        let found = Digest::from_bytes(hasher.finalize().into()).to_string();
        ensure!(expected == Path::new(&found), "it is damaged: remove it, and run the command again");
        file.rewind()?;
    }
    append(archive, name, file.metadata()?.len(), file)
}

fn append(archive: &mut tar::Builder<impl Write>, name: &Path, size: u64, bytes: impl Read) -> Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::Regular);
    header.set_mode(0o644);
    header.set_size(size);
    Ok(archive.append_data(&mut header, name, bytes)?)
}
