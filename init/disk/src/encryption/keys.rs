//! The wrapped copies of a machine's secret. They follow its config.

use std::thread;
use std::time::{Duration, Instant};

use machine_config::PlainConfig;
use machine_config::disk_encryption::DiskEncryption;
use serde::{Deserialize, Serialize};
use trust::disk_secret::{DiskSecret, Wrapped};
use trust::enrolment::PublicKey;

use super::{tang, tpm};
use crate::StorageError;
use crate::system_disks::SystemDisks;
use crate::unlock::{self, Request};

/// For the network and the first Tang server. The disks agent tries again later.
const BIND_WITHIN: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Keys {
    /// `slipway disk keys` reads this field.
    pub(super) recovery: Wrapped,
    pub(super) recovery_for: PublicKey,
    pub(super) tpm: Vec<tpm::Sealed>,
    pub(super) tang: Vec<tang::Bound>,
    /// During a conversion: the encrypted STATE is a file on DATA.
    pub(crate) state_is_on_data: bool,
}

impl Keys {
    /// Makes the machine's secret.
    pub(crate) fn generate(config: &PlainConfig) -> Result<Self, StorageError> {
        let (secret, started) = (DiskSecret::generate(), Instant::now());
        let (recovery, recovery_for) = for_recovery(&secret, config)?;
        super::remember(&secret)?;
        let ways = config.system.disk_encryption.clone().unwrap_or_default();
        let mut keys =
            Self { recovery, recovery_for, tpm: Vec::new(), tang: Vec::new(), state_is_on_data: false };
        // The disks agent reports what fails here.
        let _ = ways.tpm.then(|| tpm::renew(&mut keys.tpm));
        while !ways.tang.is_empty() && started.elapsed() < BIND_WITHIN {
            keys.tang = unlock::ask(&Request::Bind(ways.tang.clone(), secret.clone())).unwrap_or_default();
            if !keys.tang.is_empty() {
                break;
            }
            thread::sleep(Duration::from_millis(200));
        }
        Ok(keys)
    }

    pub(super) fn change<T>(change: impl FnOnce(&mut Self) -> T) -> Result<Option<T>, StorageError> {
        SystemDisks::change(|disks| Some(change(disks.record.as_mut()?.keys.as_mut()?)))
    }
}

pub(super) fn for_recovery(
    secret: &DiskSecret,
    config: &PlainConfig,
) -> Result<(Wrapped, PublicKey), StorageError> {
    let wrap = || {
        let key = config.disk_recovery.clone()?.try_into().ok()?;
        Some((secret.wrap(config.header.signed_for().as_str(), &key).ok()?, key))
    };
    wrap().ok_or_else(|| StorageError::Keys("the config has no valid recovery key".to_owned()))
}

/// Returns the problems of the unlock methods. `config` must come from STATE, and never from the record.
pub(crate) fn renew(config: &PlainConfig) -> Result<Vec<String>, StorageError> {
    let Some(secret) = super::secret()? else { return Ok(Vec::new()) };
    let (recovery, recovery_for) = for_recovery(&secret, config)?;
    let ways = config.system.disk_encryption.clone().unwrap_or_default();
    // Servers can be slow, so the record is not locked meanwhile.
    let mut bound = Keys::change(|keys| keys.tang.clone())?.unwrap_or_default();
    let mut failures = tang::renew(&mut bound, &ways.tang, &secret);
    let works =
        Works { tang: failures.len() < ways.tang.len(), tpm: SystemDisks::load()?.was_unlocked_by_tpm };
    let kept = Keys::change(|keys| {
        if keys.recovery_for != recovery_for {
            (keys.recovery, keys.recovery_for) = (recovery, recovery_for);
        }
        keys.tang = bound;
        let kept = drop_old_methods(&ways, works, &mut keys.tpm, &mut keys.tang);
        if ways.tpm || !keys.tpm.is_empty() {
            failures.extend(tpm::renew(&mut keys.tpm).err());
        }
        kept
    })?;
    let kept = kept
        .flatten()
        .map(|method| format!("{method} still unlocks the disks, until the new method has worked"));
    Ok(failures.iter().map(|why| format!("the next boot may be locked: {why}")).chain(kept).collect())
}

/// A Tang server can be tried at any time. The TPM answers only at boot.
#[derive(Debug, Clone, Copy)]
struct Works {
    tang: bool,
    tpm: bool,
}

/// Drops the methods that the config lacks, once one of its own has worked. Returns a method that stays until then.
fn drop_old_methods<S, B>(
    ways: &DiskEncryption,
    works: Works,
    tpm: &mut Vec<S>,
    tang: &mut Vec<B>,
) -> Option<&'static str> {
    if ways.needs_operator() || works.tang || ways.tpm && works.tpm {
        tpm.retain(|_| ways.tpm);
        tang.retain(|_| !ways.tang.is_empty());
    }
    let old_tpm = (!ways.tpm && !tpm.is_empty()).then_some("the TPM");
    old_tpm.or((ways.tang.is_empty() && !tang.is_empty()).then_some("Tang"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether the TPM and Tang are left, of both.
    fn left(ways: &str, tang: bool, tpm: bool) -> (bool, bool) {
        let (mut seals, mut bindings) = (vec![()], vec![()]);
        drop_old_methods(&toml::from_str(ways).unwrap(), Works { tang, tpm }, &mut seals, &mut bindings);
        (!seals.is_empty(), !bindings.is_empty())
    }

    #[test]
    fn an_old_method_stays_until_the_new_one_has_worked() {
        let tang = "tang = [{ url = 'http://tang', thumbprint = 'a' }]";
        assert_eq!(
            [left("tpm = true", false, false), left("tpm = true", false, true)],
            [(true, true), (true, false)]
        );
        assert_eq!([left(tang, false, true), left(tang, true, true)], [(true, true), (false, true)]);
        assert_eq!(left("", false, false), (false, false));
    }
}
