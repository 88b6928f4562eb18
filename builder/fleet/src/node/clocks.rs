//! Explains TLS errors that come from a wrong clock.

use std::io;

use anyhow::Error;
use jiff::Timestamp;
use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, Error as TlsError};

/// Adds both clocks to the errors of a connection to `machine`.
pub(super) fn explain(error: Error, machine: &str) -> Error {
    match explanation(&error, machine, Timestamp::now()) {
        Some(explanation) => error.context(explanation),
        None => error,
    }
}

fn explanation(error: &Error, machine: &str, now: Timestamp) -> Option<String> {
    let tls = error.chain().find_map(|cause| cause.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref());
    let date = |time: &UnixTime| {
        let seconds = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
        Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX)
    };
    // Whole seconds are easier to read.
    let now = Timestamp::from_second(now.as_second()).unwrap_or(now);
    Some(match tls? {
        TlsError::InvalidCertificate(CertificateError::NotValidYetContext { not_before, .. }) => format!(
            "the clock of this computer says {now}, and that of the computer that made the certificate of {machine} was \
             later: the certificate is valid from {}",
            date(not_before)
        ),
        TlsError::AlertReceived(AlertDescription::CertificateExpired) => format!(
            "by the clock of {machine}, your certificate is not valid. The clock of this computer says {now}: compare it \
             with that of {machine}, or run slipway cluster renew if the certificate has expired. If \
             slipway cluster client made it, use that command again"
        ),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_clocks_of_both_sides() {
        let explain = |error: TlsError| {
            let error = Error::new(io::Error::new(io::ErrorKind::InvalidData, error)).context("handshake");
            explanation(&error, "w1", "2026-12-01T12:00:00.5Z".parse().unwrap())
        };
        let time = |seconds| UnixTime::since_unix_epoch(std::time::Duration::from_secs(seconds));
        let early = CertificateError::NotValidYetContext { time: time(0), not_before: time(1_800_000_000) };
        let text = explain(TlsError::InvalidCertificate(early)).unwrap();
        assert!(text.contains("2026-12-01T12:00:00Z") && text.contains("2027-01-15T08:00:00Z"), "{text}");
        let text = explain(TlsError::AlertReceived(AlertDescription::CertificateExpired)).unwrap();
        assert!(text.contains("clock of w1") && text.contains("2026-12-01T12:00:00Z"), "{text}");
        assert_eq!(explain(TlsError::DecryptError), None);
    }
}
