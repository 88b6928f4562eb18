//! Carries out the plan for a volume.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use node_common::paths;
use node_sys::{block, mount};

use super::volume::{self, Found, Step, Volume};
use super::{StorageError, device, format, quotas};

pub(super) fn mount(volume: &Volume, partition: &Path) -> Result<(), StorageError> {
    let found = Found {
        head: format::head(partition)?,
        bytes: format::size(partition)?,
        was_adding_quotas: Path::new(quotas::CHANGING).exists(),
    };
    let occupied = || match Path::new(paths::DISK_SECRET).exists() {
        true => StorageError::Undecryptable(volume.label),
        false => StorageError::Occupied { path: partition.to_owned(), label: volume.label },
    };
    for step in volume::plan(volume, &found).ok_or_else(occupied)? {
        match (step, take(step, volume, partition)) {
            (Step::AddQuotas, Err(error)) => tracing::error!(%error, "volumes of pods cannot be limited"),
            (Step::Grow(_), Err(error)) => tracing::warn!(%error, "{} keeps its size", volume.target),
            (_, outcome) => outcome?,
        }
    }
    Ok(())
}

fn take(step: Step, volume: &Volume, partition: &Path) -> Result<(), StorageError> {
    let (target, changing) = (Path::new(volume.target), Path::new(quotas::CHANGING));
    match step {
        Step::Create => format::create(partition, volume),
        Step::Repair => quotas::repair(partition),
        Step::Check => format::check(partition),
        Step::AddQuotas => quotas::add(partition, changing),
        Step::Mount => {
            let options =
                mount::Options { no_atime: true, no_exec: !volume.has_programs, ..mount::Options::DATA };
            let data = if quotas::are_supported(partition)? { "prjquota" } else { "" };
            mount::mount(&partition.to_string_lossy(), target, "ext4", options, data)
                .map_err(device("mounting", partition))?;
            fs::set_permissions(target, fs::Permissions::from_mode(volume.mode))
                .map_err(device("setting the mode of", target))
        }
        Step::Grow(blocks) => {
            File::open(target)
                .and_then(|root| block::grow_ext4(&root, blocks))
                .map_err(device("enlarging", target))?;
            tracing::info!(blocks, "{} has grown", volume.target);
            Ok(())
        }
    }
}

pub(super) fn unmount(volume: &Volume) -> Result<(), StorageError> {
    mount::unmount(volume.target.as_ref()).map_err(device("unmounting", volume.target.as_ref()))
}
