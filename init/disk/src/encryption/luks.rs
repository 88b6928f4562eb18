//! The LUKS2 headers, with which any Linux opens a volume. The machine writes them, and never takes a cipher or a key from one.
//!
//! STATE has the digest of each header. A header that is missing, damaged or forged is written again.

use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use machine_config::PlainConfig;
use node_common::files;
use node_common::text::hex;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use trust::disk_secret::{CIPHER, DiskSecret, Wrapped};

use super::{cryptsetup, keys};
use crate::layout::{LUKS_HEADER, Lower};
use crate::system_disks::{DIRECTORY, SystemDisks};
use crate::volume::Volume;
use crate::{StorageError, device};

const DIGESTS: &str = "/state/luks";
/// Each of the two copies of the metadata.
const METADATA: u64 = 16 << 10;

/// An open volume that has room for a header.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    pub(crate) device: PathBuf,
    /// Where the encrypted data begins.
    offset: u64,
    /// Of a volume from an earlier installation.
    secret: Option<DiskSecret>,
}

/// Makes the disks agent keep the header of a volume.
pub(crate) fn register(
    volume: &Volume,
    lower: &Lower,
    secret: Option<DiskSecret>,
) -> Result<(), StorageError> {
    if lower.header == 0 {
        return Ok(());
    }
    let header = Header { device: lower.device.clone(), offset: lower.header, secret };
    SystemDisks::change(|disks| drop(disks.headers.insert(volume.label.to_owned(), header)))
}

/// Whether the machine has ever written a header for this volume.
pub(crate) fn was_written(label: &str) -> bool {
    Path::new(DIGESTS).join(label).exists()
}

/// The secret in the header, sealed for the recovery key.
pub(crate) fn wrapped_secret(lower: &Lower) -> Result<Option<Wrapped>, StorageError> {
    Ok(Wrapped::in_luks_header(&read(&lower.device)?))
}

fn read(path: &Path) -> Result<Vec<u8>, StorageError> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(LUKS_HEADER).read_to_end(&mut bytes))
        .map_err(device("reading", path))?;
    Ok(bytes)
}

/// `config` must come from STATE, and never from the record.
impl Header {
    fn secret(&self) -> Result<DiskSecret, StorageError> {
        let secret = self.secret.clone().or(super::secret()?);
        secret.ok_or_else(|| StorageError::Keys("the secret is gone".to_owned()))
    }

    fn digest(&self, label: &str, config: &PlainConfig, header: &[u8]) -> Result<String, StorageError> {
        let secret = self.secret()?;
        let (_, recovery_key) = keys::for_recovery(&secret, config)?;
        let inputs =
            format!("{} {} {}", String::from(recovery_key), self.offset, hex(&secret.volume_key(label)));
        Ok(hex(&Sha256::new().chain_update(inputs).chain_update(header).finalize()))
    }

    /// Whether the disk has the header that the machine has written for the volume's key and the recovery key.
    pub(crate) fn is_current(&self, label: &str, config: &PlainConfig) -> Result<bool, StorageError> {
        let written = files::read_text(&Path::new(DIGESTS).join(label), 128);
        let (Ok(found), Ok(written)) = (read(&self.device), written) else { return Ok(false) };
        Ok(self.digest(label, config, &found)? == written)
    }

    pub(crate) fn renew(&self, label: &str, config: &PlainConfig) -> Result<(), StorageError> {
        if self.is_current(label, config)? {
            return Ok(());
        }
        tracing::info!(device = %self.device.display(), "writing the LUKS2 header of {label}");
        let secret = self.secret()?;
        let (key, (wrapped, _)) = (secret.volume_key(label), keys::for_recovery(&secret, config)?);
        let header = make(DIRECTORY.as_ref(), label, self.offset, &key, &wrapped)?;
        let write = |file: File| file.write_all_at(&header, 0).and_then(|()| file.sync_all());
        File::options()
            .write(true)
            .open(&self.device)
            .and_then(write)
            .map_err(device("writing to", &self.device))?;
        files::make_directory(DIGESTS.as_ref(), 0o700)?;
        let digest = self.digest(label, config, &header)?;
        Ok(files::replace(&Path::new(DIGESTS).join(label), digest.as_bytes(), 0o600).map(drop)?)
    }
}

/// cryptsetup formats a file, so it cannot touch the data. The volume's key is also the passphrase.
fn make(
    scratch: &Path,
    label: &str,
    offset: u64,
    key: &[u8],
    wrapped: &Wrapped,
) -> Result<Vec<u8>, StorageError> {
    let paths @ [image, key_file, token] = &["luks", "luks-key", "luks-token"].map(|name| scratch.join(name));
    let format = || {
        files::replace(key_file, key, 0o600)?;
        files::replace(token, wrapped.luks_token().as_bytes(), 0o600)?;
        File::create(image)
            .and_then(|file| file.set_len(offset + (1 << 20)))
            .map_err(device("creating", image))?;
        // The key is random, so stretching it gains nothing.
        let options = format!(
            "luksFormat --type luks2 --label {label} --cipher {CIPHER} --key-size 512 --sector-size 512 --offset {} \
             --luks2-metadata-size {METADATA} --luks2-keyslots-size {} --pbkdf pbkdf2 --pbkdf-force-iterations 1000 \
             --volume-key-file {key_file} --key-file {key_file}",
            offset >> 9,
            LUKS_HEADER - 2 * METADATA,
            key_file = key_file.display()
        );
        cryptsetup::run(&options, &[image], &mut |_| ())?;
        cryptsetup::run(&format!("token import --json-file {}", token.display()), &[image], &mut |_| ())?;
        read(image)
    };
    let header = format();
    paths.iter().try_for_each(|path| files::remove(path).map(drop))?;
    header
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write as _;

    use serde_json::{Value, json};
    use trust::enrolment::KeyPair;

    use super::*;
    use crate::layout::HEADROOM;

    #[test]
    fn cryptsetup_accepts_the_header_and_the_recovery_key_opens_it() {
        if !Path::new(cryptsetup::PROGRAM).exists() {
            return writeln!(std::io::stdout(), "\nSKIPPED: no cryptsetup here").unwrap();
        }
        let (directory, recovery, secret) =
            (tempfile::tempdir().unwrap(), KeyPair::generate(), DiskSecret::generate());
        let [volume, key] = &["volume", "key"].map(|name| directory.path().join(name));
        for offset in [LUKS_HEADER, HEADROOM] {
            let wrapped = secret.wrap("w1", &recovery.public()).unwrap();
            let mut bytes =
                make(directory.path(), "slipway-etcd", offset, &secret.volume_key("slipway-etcd"), &wrapped)
                    .unwrap();
            assert_eq!(bytes.len() as u64, LUKS_HEADER);
            let (found, _) = Wrapped::in_luks_header(&bytes).unwrap().open(&recovery).unwrap();
            bytes.resize(8 << 20, 0);
            fs::write(volume, bytes).and_then(|()| fs::write(key, found.volume_key("slipway-etcd"))).unwrap();
            let test = format!("open --test-passphrase --key-file {}", key.display());
            cryptsetup::run(&test, &[volume], &mut |_| ()).unwrap();
            let mut dump = String::new();
            cryptsetup::run("luksDump --dump-json-metadata", &[volume], &mut |line| dump += line).unwrap();
            let segment = &serde_json::from_str::<Value>(&dump).unwrap()["segments"]["0"];
            let expected = json!({
                "type": "crypt", "offset": offset.to_string(), "size": "dynamic", "iv_tweak": "0",
                "encryption": CIPHER, "sector_size": 512,
            });
            assert_eq!(*segment, expected);
        }
    }
}
