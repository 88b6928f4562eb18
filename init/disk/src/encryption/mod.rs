//! Encrypts volumes with dm-crypt. The cipher and the offset are fixed: a LUKS2 header could be forged.
//!
//! Each machine has one random secret, from which the keys of all its volumes follow.

pub(super) mod convert;
mod cryptsetup;
mod keys;
pub mod luks;
pub mod tang;
pub mod tpm;
pub(super) mod unlock;

use std::io;
use std::path::PathBuf;

use node_common::text::hex;
use node_common::{files, paths};
use node_sys::dm;
use trust::disk_secret::{CIPHER, DiskSecret};

pub use self::keys::Keys;
pub(crate) use self::keys::renew;
use super::layout::Lower;
use super::volume::Volume;
use super::{StorageError, device, format};

/// `None` on a machine with plain disks.
pub(super) fn secret() -> Result<Option<DiskSecret>, StorageError> {
    match files::read(paths::DISK_SECRET.as_ref(), 64) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        bytes => Ok(Some(DiskSecret(
            bytes?.try_into().map_err(|_| StorageError::Keys("the secret is damaged".to_owned()))?,
        ))),
    }
}

fn remember(secret: &DiskSecret) -> Result<(), StorageError> {
    Ok(files::replace(paths::DISK_SECRET.as_ref(), &secret.0, 0o600).map(drop)?)
}

pub(super) fn forget() -> Result<(), StorageError> {
    Ok(files::remove(paths::DISK_SECRET.as_ref()).map(drop)?)
}

/// Returns the device for the file system, which is `lower` on a machine with plain disks.
pub(super) fn open(volume: &Volume, lower: &Lower) -> Result<PathBuf, StorageError> {
    secret()?.map_or_else(|| Ok(lower.device.clone()), |secret| open_with(volume, lower, &secret))
}

pub(super) fn open_with(
    volume: &Volume,
    lower: &Lower,
    secret: &DiskSecret,
) -> Result<PathBuf, StorageError> {
    close(volume)?;
    let (key, path) = (hex(&secret.volume_key(volume.label)), &lower.device);
    let parameters = &format!("{CIPHER} {key} 0 {} {} 1 allow_discards", path.display(), lower.header >> 9);
    let sectors = format::size(path)?.saturating_sub(lower.header) >> 9;
    dm::create(volume.label, dm::Target { kind: "crypt", sectors, parameters })
        .map_err(device("decrypting", path))
}

pub(super) fn close(volume: &Volume) -> Result<(), StorageError> {
    dm::remove(volume.label).map_err(device("closing the device of", volume.target.as_ref()))
}

/// Creates the file system, encrypted if the machine has a secret.
pub(super) fn format(volume: &Volume, lower: &Lower) -> Result<(), StorageError> {
    format::create(&open(volume, lower)?, volume)?;
    close(volume)
}
