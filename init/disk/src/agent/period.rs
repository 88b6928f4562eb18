//! Numbers the weeks and months for regular work on disks.

use std::path::Path;

use jiff::Timestamp;
use node_common::files::{self, FileError};
use node_common::paths;

/// The number of the current period of this length. `None` until the clock is set.
pub(crate) fn period(seconds: i64) -> Result<Option<i64>, FileError> {
    // The pki agent starts after the clock is set.
    if !Path::new(paths::API).join("tls.crt").exists() {
        return Ok(None);
    }
    Ok(Some(number(Timestamp::now(), seconds, &files::read_text(Path::new(paths::MACHINE_ID), 64)?)))
}

/// Each machine's period begins at another time, because the work can stall a member of etcd.
fn number(now: Timestamp, seconds: i64, machine_id: &str) -> i64 {
    let offset = machine_id.get(..8).and_then(|digits| i64::from_str_radix(digits, 16).ok());
    now.as_second().saturating_add(offset.unwrap_or_default()) / seconds
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_machines_trim_weekly_at_different_hours() {
        let hours = |id| {
            let at = |hour: i64| number(Timestamp::from_second(hour * 3600).unwrap(), 7 * 24 * 3600, id);
            Vec::from_iter((0..336).filter(|hour| at(*hour) != at(hour + 1)))
        };
        assert_eq!([hours("00000000"), hours("00015180")], [[167, 335], [143, 311]]);
    }
}
