//! Adds components to a cache. The index is replaced last, so readers and interrupted runs always see a whole cache.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use image_format::Digest;
use progress::{Amount, Outcome};
use trust::signing::SigningKey;

use super::index::{self, Index, Listed};
use super::{Location, Trust, archive};
use crate::build::output::digest_of;
use crate::build::{BuildContext, Built};
use crate::profile::ComponentName;

const LOCK: &str = ".lock";
/// The file that is being written. The next run overwrites one that an interrupted run has left.
const PARTIAL: &str = ".partial";

#[derive(Debug)]
pub struct Filled {
    /// Components that were missing or damaged.
    pub added: Vec<String>,
    pub unchanged: usize,
    /// Of the index.
    pub digest: Digest,
}

#[derive(Debug)]
pub struct Writer<'a> {
    build: &'a BuildContext,
    directory: &'a Path,
    key: &'a SigningKey,
}

impl<'a> Writer<'a> {
    /// Refuses a directory that `key` cannot add to, before any time is spent on builds.
    pub fn open(build: &'a BuildContext, directory: &'a Path, key: &'a SigningKey) -> Result<Self> {
        fs::create_dir_all(directory).context("creating its directory")?;
        let writer = Self { build, directory, key };
        writer.lock()?;
        Ok(writer)
    }

    pub fn add(&self, components: &BTreeMap<ComponentName, Built>) -> Result<Filled> {
        let (_lock, mut index) = self.lock()?;
        let task = self.build.progress.task("cache", "components", Amount::Steps(components.len() as u64));
        let mut added = Vec::new();
        for (name, built) in components {
            let name = self.build.profiles.arch.qualify(name);
            task.message(&name);
            if !index.components.get(&built.key).is_some_and(|listed| self.is_whole(listed)) {
                let listed = self.add_archive(&name, built).with_context(|| format!("adding {name}"))?;
                index.components.insert(built.key, listed);
                added.push(name);
            }
            task.advance(1);
        }
        let digest = self.write_index(&index).with_context(|| format!("writing {}", index::FILE))?;
        task.finish(Outcome::Done(String::new()));
        Ok(Filled { unchanged: components.len() - added.len(), added, digest })
    }

    /// Verifies the present index, because the next signature also covers its entries.
    fn lock(&self) -> Result<(File, Index)> {
        let lock = File::create(self.directory.join(LOCK)).and_then(|file| file.lock().map(|()| file));
        let lock = lock.context("locking its directory")?;
        if !self.directory.join(index::FILE).try_exists()? {
            return Ok((lock, Index::default()));
        }
        let (location, store) = (Location::Directory(self.directory.to_owned()), &self.build.store);
        let bytes = location.read(index::FILE, index::SIZE_MAX, store)?;
        let index = Index::verify(&bytes, &location, &Trust::Keys(vec![self.key.public()?]), store).context(
            "verifying its index (name the key that signed it with --key, or fill a new directory)",
        )?;
        Ok((lock, index))
    }

    fn is_whole(&self, listed: &Listed) -> bool {
        digest_of(&self.directory.join(listed.file())).is_ok_and(|(found, _)| found == listed.sha256)
    }

    fn add_archive(&self, name: &str, built: &Built) -> Result<Listed> {
        let file = self.create()?;
        archive::pack(built, &file)?;
        let (sha256, size) = digest_of(&self.directory.join(PARTIAL))?;
        let size = size.try_into().context("its archive has more than 4 GiB")?;
        let listed = Listed { name: name.to_owned(), sha256, size };
        self.commit(&file, &listed.file())?;
        Ok(listed)
    }

    fn write_index(&self, index: &Index) -> Result<Digest> {
        let bytes = serde_json::to_vec_pretty(index)?;
        ensure!(bytes.len() as u64 <= index::SIZE_MAX, "the cache is full: fill a new directory");
        let digest = Digest::of(&bytes);
        let signature = self.key.sign(&bytes, "index of a cache of Slipway")?;
        for (name, bytes) in [(&*index::signature_file(&digest), signature.as_bytes()), (index::FILE, &bytes)]
        {
            let mut file = self.create()?;
            file.write_all(bytes)?;
            self.commit(&file, name)?;
        }
        Ok(digest)
    }

    fn create(&self) -> std::io::Result<File> {
        let file = File::create(self.directory.join(PARTIAL))?;
        // A web server runs as another user.
        file.set_permissions(Permissions::from_mode(0o644))?;
        Ok(file)
    }

    fn commit(&self, file: &File, name: &str) -> std::io::Result<()> {
        file.sync_all()?;
        fs::rename(self.directory.join(PARTIAL), self.directory.join(name))?;
        File::open(self.directory)?.sync_all()
    }
}
