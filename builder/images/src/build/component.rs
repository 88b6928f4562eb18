//! Builds one component in a directory of its own, with a log in `logs/`.
//!
//! The store keeps each result with its inputs; `last/NAME.json` has the inputs of the latest build, so that the next
//! one can say what changed.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use image_format::Digest;
use progress::{Amount, Outcome, Task};

use super::BuildContext;
use super::inputs::Inputs;
use super::output::{self, Built};
use crate::cache::Policy;
use crate::profile::Component;
use crate::recipe::{self, Job};
use crate::sandbox::tail;
use crate::store::{Area, Entry, EntryWriter};

/// How often progress shows the last line of a running build's log.
const LOG_INTERVAL: Duration = Duration::from_millis(500);

/// The result in the store, if there is one.
pub(super) fn find(context: &BuildContext, component: &Component) -> Result<Option<Built>> {
    let key = inputs(context, component)?.key();
    directory(context, &key).map(|directory| Built::load(key, directory)).transpose()
}

/// A result of this computer wins over one from a cache.
pub(crate) fn directory(context: &BuildContext, key: &Digest) -> Option<PathBuf> {
    let areas: &[Area] = match context.options.cache {
        Policy::Never => &[Area::Built],
        Policy::Stored | Policy::Ask(..) => &[Area::Built, Area::Cached],
    };
    areas.iter().map(|area| context.store.entry_path(*area, key)).find(|directory| directory.is_dir())
}

/// Builds the component, unless the store has the result.
pub(super) fn build(context: &BuildContext, component: &Component) -> Result<Built> {
    let name = &component.name;
    let inputs = inputs(context, component)?;
    let key = inputs.key();
    let waiting =
        || context.progress.note(&format!("build {name}: waiting for another slipway that builds it"));
    let directory = match context.store.entry(Area::Built, &key, waiting)? {
        Entry::Ready(directory) => directory,
        Entry::Vacant(writer) => {
            make(context, component, &inputs, writer).with_context(|| format!("building component {name}"))?
        }
    };
    Built::load(key, directory)
}

fn inputs(context: &BuildContext, component: &Component) -> Result<Inputs> {
    recipe::inputs(context, component)
        .with_context(|| format!("reading the inputs of component {}", component.name))
}

fn make(
    context: &BuildContext,
    component: &Component,
    inputs: &Inputs,
    writer: EntryWriter,
) -> Result<PathBuf> {
    let name = &component.arch.qualify(&component.name);
    let reason = inputs.reason(last(context, name).as_ref());
    let task = context.progress.task("build", name, Amount::Unknown);
    task.message(&reason);
    // A new name for each build: the previous directory may still be under removal.
    let work = tempfile::Builder::new()
        .prefix(&format!("work-{}-", inputs.key()))
        .permissions(fs::Permissions::from_mode(0o755))
        .tempdir_in(context.store.root().join("tmp"))
        .context("creating the build directory")?
        .keep();
    let log = log_path(context, name, inputs);
    remove(&log)?;
    write(&log, b"")?;
    tracing::debug!(component = name, reason, log = %log.display(), "building");

    let job = Job { work: work.clone(), log: log.clone() };
    let done = with_log(&task, &log, || recipe::build(context, component, &job))
        .and_then(|outputs| output::keep(writer.directory(), outputs));
    remove_in_background(work);
    done?;

    let text = serde_json::to_vec(inputs).context("serializing the inputs")?;
    write(&writer.directory().join("inputs.json"), &text)?;
    let directory = writer.commit()?;
    remember(context, name, &text)?;
    task.finish(Outcome::Done(reason));
    Ok(directory)
}

/// Runs `build` and shows the last line of its log as progress; `-v` shows all lines.
fn with_log<T>(task: &Task, log: &Path, build: impl FnOnce() -> T) -> T {
    let (ended, end) = mpsc::channel::<()>();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            let mut lines = tail::Follower::new(log);
            loop {
                let over = end.recv_timeout(LOG_INTERVAL) != Err(mpsc::RecvTimeoutError::Timeout);
                for line in lines.new_lines() {
                    tracing::debug!("{line}");
                    task.message(&line);
                }
                if over {
                    return;
                }
            }
        });
        let made = build();
        drop(ended);
        made
    })
}

/// One log per key: another process may build another version of the component.
fn log_path(context: &BuildContext, name: &str, inputs: &Inputs) -> PathBuf {
    let key = inputs.key().to_string();
    let file = format!("{name}-{}.log", key.get(..8).unwrap_or(&key));
    context.store.root().join("logs").join(file)
}

/// The inputs of the component's latest build.
fn last(context: &BuildContext, name: &str) -> Option<Inputs> {
    let text = fs::read(last_path(context, name)).ok()?;
    serde_json::from_slice(&text).ok()
}

fn remember(context: &BuildContext, name: &str, inputs: &[u8]) -> Result<()> {
    let path = last_path(context, name);
    let next = path.with_extension(format!("{}.new", std::process::id()));
    write(&next, inputs)?;
    fs::rename(&next, &path).with_context(|| format!("writing {}", path.display()))
}

fn last_path(context: &BuildContext, name: &str) -> PathBuf {
    context.store.root().join("last").join(format!("{name}.json"))
}

/// Removes a build directory; a kernel's has tens of thousands of files. The next command removes the rest.
fn remove_in_background(work: PathBuf) {
    std::thread::spawn(move || {
        if let Err(error) = remove(&work) {
            tracing::debug!(error = format!("{error:#}"), "build directory not removed");
        }
    });
}

/// Removes build directories without a lock: their processes have ended.
pub(super) fn remove_leftovers(context: &BuildContext) -> Result<()> {
    let tmp = context.store.root().join("tmp");
    let listing = || format!("listing {}", tmp.display());
    for entry in fs::read_dir(&tmp).with_context(listing)? {
        let entry = entry.with_context(listing)?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let key = name.strip_prefix("work-").and_then(|rest| rest.split('-').next());
        let Some(key) = key else { continue };
        let lock = context.store.root().join("locks").join(format!("built-{key}"));
        let Ok(lock) = File::open(&lock) else { continue };
        if lock.try_lock().is_ok() {
            remove_in_background(entry.path());
        }
    }
    Ok(())
}

fn write(path: &Path, text: &[u8]) -> Result<()> {
    let writing = || format!("writing {}", path.display());
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent).with_context(writing)?;
    }
    fs::write(path, text).with_context(writing)
}

fn remove(path: &Path) -> Result<()> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("removing {}", path.display()))
        }
        _ => Ok(()),
    }
}
