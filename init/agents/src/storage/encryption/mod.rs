//! Encrypts volumes with plain dm-crypt. A header would let whoever has the disk choose the cipher.
//!
//! Each machine has one random secret, from which the keys of all its volumes follow.

pub(super) mod convert;
mod cryptsetup;
mod keys;
mod tang;
pub(crate) mod tpm;
pub(super) mod unlock;

use std::io;
use std::path::{Path, PathBuf};

use node_common::text::hex;
use node_common::{files, paths};
use node_sys::dm;
use trust::disk_secret::{CIPHER, DiskSecret};

pub(crate) use self::keys::{Keys, renew};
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
pub(super) fn open(volume: &Volume, lower: &Path) -> Result<PathBuf, StorageError> {
    let Some(secret) = secret()? else { return Ok(lower.to_owned()) };
    close(volume)?;
    let parameters = &format!(
        "{CIPHER} {} 0 {} 0 1 allow_discards",
        hex(&secret.volume_key(volume.label)),
        lower.display()
    );
    let target = dm::Target { kind: "crypt", sectors: format::size(lower)? >> 9, parameters };
    dm::create(volume.label, target).map_err(device("decrypting", lower))
}

pub(super) fn close(volume: &Volume) -> Result<(), StorageError> {
    dm::remove(volume.label).map_err(device("closing the device of", volume.target.as_ref()))
}

/// Creates the file system, encrypted if the machine has a secret.
pub(super) fn format(volume: &Volume, lower: &Path) -> Result<(), StorageError> {
    format::create(&open(volume, lower)?, volume)?;
    close(volume)
}
