//! Copies components from a cache into the store. The build makes those that do not arrive.

use std::collections::BTreeSet;
use std::io::Seek as _;

use anyhow::{Context as _, Result, ensure};
use image_format::Digest;
use progress::{Amount, Outcome};

use super::index::{self, Index, Listed};
use super::{Location, Policy, archive};
use crate::build::{BuildContext, Built, component};
use crate::profile::ComponentName;
use crate::recipe;
use crate::store::{Area, Entry, Store};

/// An unreachable cache or a damaged archive is a warning. An index that fails its verification is an error, because
/// the settings are wrong or the cache was tampered with.
pub(crate) fn restore(build: &BuildContext, names: &BTreeSet<ComponentName>) -> Result<()> {
    let BuildContext { store, progress, options, .. } = build;
    let Policy::Ask(location, trust) = &options.cache else { return Ok(()) };
    let missing = missing(build, names)?;
    if missing.is_empty() {
        return Ok(());
    }
    if options.offline && matches!(location, Location::Url(_)) {
        tracing::warn!("building without the cache {location}, because of --offline");
        return Ok(());
    }
    let bytes = match location.read(index::FILE, index::SIZE_MAX, store) {
        Ok(bytes) => bytes,
        Err(error) => {
            tracing::warn!("building without the cache: {error:#}");
            return Ok(());
        }
    };
    let index = Index::verify(&bytes, location, trust, store).with_context(|| {
        format!(
            "verifying the cache {location} (check --cache-key or --cache-digest, or build with --no-cache)"
        )
    })?;
    let task = progress.task("fetch", "cached components", Amount::Steps(missing.len() as u64));
    let mut left = Vec::new();
    for (name, key) in &missing {
        task.message(name);
        match index.components.get(key).map(|listed| take(location, key, listed, store)) {
            Some(Ok(())) => {}
            Some(Err(error)) => {
                tracing::warn!("not using component {name} from the cache: {error:#}");
                left.push(*name);
            }
            None => left.push(*name),
        }
        task.advance(1);
    }
    let rest = if left.is_empty() { String::new() } else { format!("; to build: {}", left.join(", ")) };
    task.finish(Outcome::Done(format!("{} of {}{rest}", missing.len() - left.len(), missing.len())));
    Ok(())
}

/// The names and input keys of the components that the store lacks.
fn missing<'a>(build: &BuildContext, names: &'a BTreeSet<ComponentName>) -> Result<Vec<(&'a str, Digest)>> {
    let mut missing = Vec::new();
    for name in names {
        // The checks of the computer follow, and report unknown inputs such as a missing Rust toolchain.
        let Ok(inputs) = recipe::inputs(build, build.profiles.component(name)?) else { continue };
        if component::directory(build, &inputs.key()).is_none() {
            missing.push((name.as_str(), inputs.key()));
        }
    }
    Ok(missing)
}

fn take(location: &Location, key: &Digest, listed: &Listed, store: &Store) -> Result<()> {
    let Entry::Vacant(writer) = store.entry(Area::Cached, key, || ())? else { return Ok(()) };
    let name = listed.file();
    let mut file = location.copy(&name, listed.size.into(), store)?;
    let (found, _) = Digest::of_reader(&mut file)?;
    ensure!(found == listed.sha256, "{location}/{name} is damaged: it has sha256 {found}");
    file.rewind()?;
    archive::unpack(file, writer.directory()).with_context(|| format!("unpacking {name}"))?;
    Built::load(*key, writer.directory().to_owned())?;
    writer.commit().map(drop)
}
