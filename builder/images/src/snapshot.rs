//! Debian's snapshot archive, which keeps the files that mirrors drop.
//!
//! `/archive/ARCHIVE/TIME/PATH` is a file of the last import at or before that time. The server may redirect to the
//! file's digest, and limits the rate of requests: [`crate::store::download`] handles both.

use anyhow::{Result, ensure};
use jiff::{SignedDuration, Timestamp};

use crate::lock::LockedSuite;
use crate::mirror::{is_security, is_web};
use crate::profile::Suite;

/// The environment variable that names another archive.
pub(crate) const VARIABLE: &str = "SLIPWAY_DEBIAN_SNAPSHOT";

const DEBIAN: &str = "https://snapshot.debian.org";
const OFF: &str = "off";

/// Times after a suite's date at which the archive has probably imported it. The date itself is too early: Debian signs
/// a suite before it publishes it, and the archive imports a few times a day.
const IMPORTED_AFTER: [SignedDuration; 2] = [SignedDuration::from_hours(8), SignedDuration::from_hours(24)];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot(String);

impl Snapshot {
    /// The archive that the user named, or else Debian's. `None` if the user has turned it off.
    pub(crate) fn choose(named: Option<&str>) -> Result<Option<Self>> {
        let named = named.map(str::trim).filter(|named| !named.is_empty()).unwrap_or(DEBIAN);
        if named == OFF {
            return Ok(None);
        }
        ensure!(
            is_web(named),
            "the snapshot archive {named:?} (from --debian-snapshot or {VARIABLE}) must be `{OFF}`, or begin with \
             http:// or https://"
        );
        Ok(Some(Self(named.trim_end_matches('/').to_owned())))
    }

    pub(crate) fn url(&self, suite: &Suite, time: Timestamp, path: &str) -> String {
        let archive = if is_security(suite.as_str()) { "debian-security" } else { "debian" };
        format!("{}/archive/{archive}/{}/{path}", self.0, time.strftime("%Y%m%dT%H%M%SZ"))
    }
}

impl std::fmt::Display for Snapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// The times at which to look for a suite's files, the most likely first.
///
/// The lock's own time misses a file that was too new for the archive, or that only an outdated mirror still had. Old
/// locks have no time.
pub(crate) fn times(suite: &LockedSuite) -> Vec<Timestamp> {
    let imported = IMPORTED_AFTER.iter().filter_map(|delay| suite.signed_at().ok()?.checked_add(*delay).ok());
    suite.snapshot.into_iter().chain(imported).chain(suite.earlier.iter().rev().copied()).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::lock::Lock;

    #[test]
    fn debians_archive_is_the_default_and_has_the_security_suites_apart() {
        let archive = Snapshot::choose(None).unwrap().unwrap();
        let url = |suite: &str| archive.url(&suite.parse().unwrap(), Timestamp::UNIX_EPOCH, "pool/a+b.deb");
        assert_eq!(url("trixie-backports"), format!("{DEBIAN}/archive/debian/19700101T000000Z/pool/a+b.deb"));
        assert_eq!(
            url("trixie-security"),
            format!("{DEBIAN}/archive/debian-security/19700101T000000Z/pool/a+b.deb")
        );
    }

    #[test]
    fn an_archive_is_a_web_address_or_off() {
        assert_eq!(Snapshot::choose(Some("off")).unwrap(), None);
        assert_eq!(Snapshot::choose(Some("http://a.example/")).unwrap().unwrap().0, "http://a.example");
        assert!(Snapshot::choose(Some("a.example")).is_err());
    }

    #[test]
    fn each_suite_of_our_lock_has_a_time_after_its_date() {
        let lock = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../profiles/slipway.lock");
        for (name, suite) in Lock::load(&lock).unwrap().suites {
            assert!(suite.snapshot > Some(suite.signed_at().unwrap()), "{name}");
        }
    }
}
