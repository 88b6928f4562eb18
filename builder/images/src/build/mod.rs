//! Builds components, each from its locked inputs to a manifest in the store.
//!
//! `inputs` makes the cache key, `output` describes results, `component` builds one, `schedule` runs several at once,
//! `estimate` says how long that takes.
//! [`crate::recipe`] knows how each kind of source is built.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use anyhow::{Context as _, Result};
use progress::Progress;

use crate::cache;
use crate::lock::Lock;
use crate::mirror::MirrorChoice;
use crate::profile::{Component, ComponentName, Profiles};
use crate::recipe::cargo::toolchain::RustToolchain;
use crate::store::Store;

pub mod component;
mod estimate;
pub mod inputs;
pub mod output;
mod schedule;

pub(crate) use estimate::Estimate;
pub use output::Built;

/// What every build step needs.
#[derive(Debug)]
pub struct BuildContext {
    pub profiles: Profiles,
    pub lock: Lock,
    pub store: Store,
    pub progress: Progress,
    pub options: Options,
    rust: OnceLock<RustToolchain>,
}

#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Compile with empty compiler caches, to test reproducibility.
    pub cold: bool,
    /// Fail instead of downloading.
    pub offline: bool,
    /// Cargo's directory: the registry cache in it saves downloads. Default: this user's.
    pub cargo_home: Option<PathBuf>,
    /// For downloads.
    pub mirror: MirrorChoice,
    pub cache: cache::Policy,
}

impl Options {
    pub fn cargo_home(&self) -> Result<PathBuf> {
        let set = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let found = self.cargo_home.clone().or_else(|| set("CARGO_HOME"));
        found
            .or_else(|| set("HOME").map(|home| home.join(".cargo")))
            .context("finding cargo's directory: neither CARGO_HOME nor HOME is set")
    }
}

impl BuildContext {
    #[must_use]
    pub fn new(profiles: Profiles, lock: Lock, store: Store, progress: Progress, options: Options) -> Self {
        Self { profiles, lock, store, progress, options, rust: OnceLock::new() }
    }

    /// The host's Rust toolchain.
    pub fn rust(&self) -> Result<&RustToolchain> {
        if let Some(rust) = self.rust.get() {
            return Ok(rust);
        }
        let found = RustToolchain::of(&self.profiles.root, &self.options)?;
        Ok(self.rust.get_or_init(|| found))
    }

    /// The components among `names` that the store does not have.
    pub fn missing(&self, names: &BTreeSet<ComponentName>) -> Result<Vec<&Component>> {
        let mut missing = Vec::new();
        for name in names {
            let component = self.profiles.component(name)?;
            if component::find(self, component)?.is_none() {
                missing.push(component);
            }
        }
        Ok(missing)
    }

    /// Builds the components that the store does not have, several at once, and returns all results.
    ///
    /// After a failure the other builds end with this process.
    pub fn build(
        self: &Arc<Self>,
        names: &BTreeSet<ComponentName>,
    ) -> Result<BTreeMap<ComponentName, Built>> {
        component::remove_leftovers(self)?;
        schedule::run(self, names)
    }
}
