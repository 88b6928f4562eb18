//! The wrapped copies of a machine's secret. They follow its config.

use std::thread;
use std::time::{Duration, Instant};

use machine_config::PlainConfig;
use serde::{Deserialize, Serialize};
use trust::disk_secret::{DiskSecret, Wrapped};
use trust::enrolment::PublicKey;

use super::{tang, tpm};
use crate::storage::StorageError;
use crate::storage::system_disks::SystemDisks;

/// For the network and the first Tang server. The disks agent tries again later.
const BIND_WITHIN: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Keys {
    /// `slipway disk keys` reads this field.
    pub(super) recovery: Wrapped,
    pub(super) recovery_for: PublicKey,
    pub(super) tpm: Vec<tpm::Sealed>,
    pub(super) tang: Vec<tang::Bound>,
    /// During a conversion: the encrypted STATE is a file on DATA.
    pub(super) state_is_on_data: bool,
}

impl Keys {
    /// Makes the machine's secret.
    pub(in crate::storage) fn generate(config: &PlainConfig) -> Result<Self, StorageError> {
        let (secret, started) = (DiskSecret::generate(), Instant::now());
        let (recovery, recovery_for) = for_recovery(&secret, config)?;
        super::remember(&secret)?;
        let ways = config.system.disk_encryption.clone().unwrap_or_default();
        let mut keys =
            Self { recovery, recovery_for, tpm: Vec::new(), tang: Vec::new(), state_is_on_data: false };
        // The disks agent reports what fails here.
        let _ = tpm::renew(&mut keys.tpm, ways.tpm);
        while !tang::renew(&mut keys.tang, &ways.tang, &secret).is_empty()
            && keys.tang.is_empty()
            && started.elapsed() < BIND_WITHIN
        {
            thread::sleep(Duration::from_millis(200));
        }
        Ok(keys)
    }

    pub(super) fn change<T>(change: impl FnOnce(&mut Self) -> T) -> Result<Option<T>, StorageError> {
        SystemDisks::change(|disks| Some(change(disks.record.as_mut()?.keys.as_mut()?)))
    }
}

fn for_recovery(secret: &DiskSecret, config: &PlainConfig) -> Result<(Wrapped, PublicKey), StorageError> {
    let wrap = || {
        let key = config.disk_recovery.clone()?.try_into().ok()?;
        Some((secret.wrap(config.header.signed_for().as_str(), &key).ok()?, key))
    };
    wrap().ok_or_else(|| StorageError::Keys("the config has no valid recovery key".to_owned()))
}

/// Returns why a way would not unlock the next boot. `config` must come from STATE, and never from the record.
pub(crate) fn renew(config: &PlainConfig) -> Result<Vec<String>, StorageError> {
    let Some(secret) = super::secret()? else { return Ok(Vec::new()) };
    let (recovery, recovery_for) = for_recovery(&secret, config)?;
    let ways = config.system.disk_encryption.clone().unwrap_or_default();
    // Servers can be slow, so the record is not locked meanwhile.
    let mut bound = Keys::change(|keys| keys.tang.clone())?.unwrap_or_default();
    let mut problems = tang::renew(&mut bound, &ways.tang, &secret);
    Keys::change(|keys| {
        if keys.recovery_for != recovery_for {
            (keys.recovery, keys.recovery_for) = (recovery, recovery_for);
        }
        keys.tang = bound;
        problems.extend(tpm::renew(&mut keys.tpm, ways.tpm).err());
    })?;
    Ok(problems)
}
