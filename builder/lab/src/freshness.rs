//! Whether the files in `out/` are of today's inputs.
//!
//! A build without special options leaves a record in `out/.inputs/` for each file. `slipway lab up` replaces only such
//! files, because it would build others, such as the images of a release, in another way than their maker did.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use image_format::Digest;
use images::make::Order;
use sha2::{Digest as _, Sha256};

/// The components that labs run on the host, with their files.
pub const UML_KERNEL: (&str, &str) = ("kernel-um", "kernel/linux-um");
pub const KUBECTL: (&str, &str) = ("kubectl", "tools/kubectl");

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    Missing,
    Current,
    Outdated,
    /// Built with special options, or by a version without records.
    Foreign,
}

/// The file of a role that changes with each of its others.
pub fn index(role: &str) -> PathBuf {
    Path::new(role).join(image_format::artifacts::FILE)
}

/// The state of `file`, which is relative to `out`.
pub fn state(out: &Path, file: &Path, inputs: &Digest) -> State {
    if !out.join(file).exists() {
        return State::Missing;
    }
    let record = fs::read_to_string(record_path(out, file)).unwrap_or_default();
    match record.trim_end().split_once(' ') {
        Some((recorded, _)) if recorded == inputs.to_string() => State::Current,
        // The user or an older slipway may have replaced the file.
        Some((_, contents)) if digest(&out.join(file)).is_ok_and(|found| found == contents) => {
            State::Outdated
        }
        _ => State::Foreign,
    }
}

/// Records the inputs of a finished order.
pub fn record(order: &Order, inputs: &Digest) -> Result<()> {
    for file in files(order) {
        let path = record_path(&order.out, &file);
        let write = || {
            fs::create_dir_all(path.parent().unwrap_or(&order.out))?;
            fs::write(&path, format!("{inputs} {}\n", digest(&order.out.join(&file))?))
        };
        write()
            .with_context(|| format!("recording the inputs of {} in {}", file.display(), path.display()))?;
    }
    Ok(())
}

/// Makes the files of an order [`State::Foreign`].
pub fn forget(order: &Order) -> Result<()> {
    for path in files(order).map(|file| record_path(&order.out, &file)) {
        match fs::remove_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            removed => removed.with_context(|| format!("removing {}", path.display()))?,
        }
    }
    Ok(())
}

fn files(order: &Order) -> impl Iterator<Item = PathBuf> {
    let is_ordered =
        |(name, _): &(&str, &str)| order.components.iter().any(|ordered| ordered.as_str() == *name);
    let programs = [UML_KERNEL, KUBECTL].into_iter().filter(is_ordered).map(|(_, file)| file.into());
    order.roles.iter().map(|role| index(role)).chain(programs)
}

fn record_path(out: &Path, file: &Path) -> PathBuf {
    out.join(".inputs").join(file.to_string_lossy().replace('/', "-"))
}

fn digest(path: &Path) -> std::io::Result<String> {
    let mut hasher = Sha256::new();
    std::io::copy(&mut File::open(path)?, &mut hasher)?;
    Ok(Digest::from_bytes(hasher.finalize().into()).to_string())
}
