//! Verifies the sources in a file, and adds them to the store.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Component, Path};

use anyhow::{Context as _, Result, ensure};
use progress::{Amount, Outcome, Task};

use super::{BLOBS, FORMAT, GO_PROXY, GO_TOOLCHAIN, INDEX, Index};
use crate::build::BuildContext;
use crate::fetch::{Sources, Summary, golang, require};
use crate::gomod;
use crate::store::Store;
use crate::store::blob::WrongDigest;

/// Bounds what a wrong file writes to the disk: several times the sources of all components.
const UNPACKED_MAX: u64 = 16 << 30;
const INDEX_MAX: u64 = 1 << 20;

/// Imports a file of [`super::export`], without a network. Fails unless the store then has all that the file promises.
pub fn import(build: &BuildContext, path: &Path) -> Result<Summary> {
    read(build, path).with_context(|| format!("importing the sources in {}", path.display()))
}

fn read(build: &BuildContext, path: &Path) -> Result<Summary> {
    let BuildContext { profiles, lock, store, progress, .. } = build;
    let file = File::open(path)?;
    let task = progress.task("import", "sources", Amount::Bytes(file.metadata()?.len()));
    let _lock = store.lock_exclusively("import", || progress.note("import: waiting for another slipway"))?;
    // One name for all imports, so that the next one removes what an interrupted one has left.
    let scratch = store.root().join("tmp/import");
    if scratch.exists() {
        fs::remove_dir_all(&scratch).with_context(|| format!("removing {}", scratch.display()))?;
    }
    let scratch =
        tempfile::Builder::new().prefix("import").rand_bytes(0).tempdir_in(store.root().join("tmp"))?;
    let index = unpack(Counted { file, task: &task }, store, scratch.path())?;
    task.finish(Outcome::Done(String::new()));

    let hint = format!("slipway {} made the file: use the file of this version and lock", index.slipway);
    let sources =
        Sources::named(profiles, &[], &index.components, &index.tools).with_context(|| hint.clone())?;
    let modules = golang::modules(&sources.components)?;
    if let Some(go) = lock.go.as_ref().filter(|_| !modules.is_empty()) {
        gomod::import_toolchain(store, go, &scratch.path().join(GO_TOOLCHAIN))?;
        golang::fetch_modules(
            build,
            &gomod::goroot(store, go)?,
            &modules,
            Some(&scratch.path().join(GO_PROXY)),
        )
        .with_context(|| hint.clone())?;
    }
    require(build, &sources, &hint)
}

/// Puts blobs into the store, and other files into `scratch`.
fn unpack(file: impl Read, store: &Store, scratch: &Path) -> Result<Index> {
    let mut archive = tar::Archive::new(Explained(zstd::Decoder::new(file)?).take(UNPACKED_MAX));
    let mut entries = archive.entries()?;
    let index = index(entries.next()).context("this is no file of `slipway fetch --output`")?;
    ensure!(
        index.format == FORMAT,
        "it has format {}, and this slipway reads {FORMAT}: use slipway {}",
        index.format,
        index.slipway
    );
    for entry in entries {
        let mut entry = entry.context("reading the next entry")?;
        let name = entry.path().context(DAMAGED)?.into_owned();
        let is_plain = name.components().all(|part| matches!(part, Component::Normal(_)));
        ensure!(is_plain && entry.header().entry_type().is_file(), "{} is no plain file", name.display());
        add(&mut entry, &name, store, scratch).with_context(|| format!("unpacking {}", name.display()))?;
    }
    // zstd verifies its checksum at the end.
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    Ok(index)
}

fn index(first: Option<io::Result<tar::Entry<'_, impl Read>>>) -> Result<Index> {
    let entry = first.context("it is empty")??;
    ensure!(entry.path()? == Path::new(INDEX), "it does not begin with {INDEX}");
    Ok(serde_json::from_reader(entry.take(INDEX_MAX))?)
}

fn add(entry: &mut impl Read, name: &Path, store: &Store, scratch: &Path) -> Result<()> {
    if let Ok(digest) = name.strip_prefix(BLOBS) {
        return store
            .receive(entry, &digest.to_string_lossy().parse().context(DAMAGED)?)
            .map_err(|error| if error.is::<WrongDigest>() { error.context(DAMAGED) } else { error });
    }
    let path = scratch.join(name);
    fs::create_dir_all(path.parent().unwrap_or(scratch))?;
    io::copy(entry, &mut File::create(path)?)?;
    Ok(())
}

const DAMAGED: &str = "the file is incomplete or damaged, copy it again";

/// Says what an error of the decompression means.
struct Explained<R>(R);

impl<R: Read> Read for Explained<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| io::Error::other(format!("{DAMAGED}: {error}")))
    }
}

/// Shows progress.
struct Counted<'a> {
    file: File,
    task: &'a Task,
}

impl Read for Counted<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read(buffer).inspect(|count| self.task.advance(*count as u64))
    }
}
