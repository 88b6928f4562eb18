//! What all commands get from the global options.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context as _;
use cluster::keys;
use image_format::Digest;
use images::build::{BuildContext, Options};
use images::lock::Lock;
use images::profile::{Catalog, Profiles};
use images::store::{KeyHasher, Store};
use progress::Progress;

use crate::{cache, mirror, node, sources};

/// Settings that all commands share.
#[derive(Debug)]
pub struct Context {
    pub json: bool,
    /// The number of `-v` options.
    pub verbose: u8,
    pub progress: Progress,
    pub(crate) root: Option<PathBuf>,
    pub(crate) store: Option<PathBuf>,
    pub(crate) downloads: mirror::MirrorArgs,
    pub(crate) cache: cache::CacheArgs,
}

impl Context {
    /// The named directory with `profiles/`, or the one that contains the working directory.
    pub fn checkout(&self) -> anyhow::Result<Option<PathBuf>> {
        if let Some(root) = &self.root {
            let root = std::path::absolute(root)
                .with_context(|| format!("finding the directory {}", root.display()))?;
            return Ok(Some(root));
        }
        // A removed working directory is in no checkout.
        let here = std::env::current_dir().unwrap_or_default();
        let is_checkout = |directory: &&Path| directory.join("profiles/components").is_dir();
        Ok(here.ancestors().find(is_checkout).map(Path::to_path_buf))
    }

    /// The profiles of the checkout, or else those in this program.
    pub fn profiles(&self) -> anyhow::Result<Profiles> {
        let root = match self.checkout()? {
            Some(root) => root,
            None => sources::unpack(&self.store()?)?,
        };
        Ok(Profiles::load(&root)?)
    }

    /// The roles and add-ons of the profiles. Needs no store.
    pub fn catalog(&self) -> anyhow::Result<Catalog> {
        let Some(root) = self.checkout()? else { return Ok(Catalog::shipped()?) };
        let profiles = Profiles::load(&root)?;
        let kubernetes_versions = profiles.kubernetes_versions();
        let Profiles { roles, addons, extensions, .. } = profiles;
        Ok(Catalog { roles, addons, extensions, kubernetes_versions })
    }

    /// The user's options for downloads.
    #[must_use]
    pub fn options(&self) -> Options {
        self.downloads.clone().options()
    }

    /// What downloads and builds need.
    pub fn build(&self) -> anyhow::Result<BuildContext> {
        let options = Options { cache: self.cache.policy()?, ..self.options() };
        let profiles = self.profiles()?;
        let lock = Lock::load(&profiles.lock_path())?;
        Ok(BuildContext::new(profiles, lock, self.store()?, self.progress.clone(), options))
    }

    pub fn store(&self) -> anyhow::Result<Store> {
        Ok(match &self.store {
            Some(directory) => Store::open(directory)?,
            None => Store::open(&Store::default_directory()?)?,
        })
    }

    /// Logs to stderr: warnings, or more with `-v`.
    pub fn start_logging(&self) {
        let level = match self.verbose {
            0 => tracing::Level::WARN,
            1 => tracing::Level::DEBUG,
            _ => tracing::Level::TRACE,
        };
        tracing_subscriber::fmt()
            .with_writer(self.progress.log_writer())
            .with_max_level(level)
            .with_target(self.verbose > 1)
            .without_time()
            .init();
    }

    /// Prints the error that ended the command, and returns the exit status.
    #[must_use]
    pub fn report(&self, error: &anyhow::Error) -> ExitCode {
        if let Some(Exit(status)) = error.downcast_ref() {
            return ExitCode::from(*status);
        }
        let text = format!("{error:#}");
        // The JSON document on stdout is complete and already has each machine's error.
        match error.is::<node::Failed>() {
            true => self.progress.complain(&text),
            false => self.progress.error(&text),
        }
        ExitCode::FAILURE
    }
}

impl lab_cluster::Context for Context {
    fn progress(&self) -> &Progress {
        &self.progress
    }

    fn verbosity(&self) -> u8 {
        self.verbose
    }

    fn catalog(&self) -> anyhow::Result<Catalog> {
        Context::catalog(self)
    }

    fn build(&self) -> anyhow::Result<BuildContext> {
        Context::build(self)
    }

    /// The digest of this program's sources, those of the checkout, and the keys that images trust.
    ///
    /// It also changes with sources that no image has. The store then has all results.
    fn inputs(&self) -> anyhow::Result<Digest> {
        let mut key = KeyHasher::new("out 1").field("program", sources::digest().as_bytes());
        if let Some(root) = self.checkout()? {
            key = key.field("checkout", sources::digest_of_checkout(&root)?.as_bytes());
        }
        // Earlier images may contain programs from a cache.
        if self.cache.no_cache {
            key = key.field("no-cache", "");
        }
        Ok(keys::trusted_by_default()?
            .iter()
            .fold(key, |key, trusted| key.field("key", trusted.text()))
            .finish())
    }
}

/// Ends a command that has printed its result, with a status other than 0.
#[derive(Debug, thiserror::Error)]
#[error("exit status {0}")]
pub(crate) struct Exit(pub u8);
