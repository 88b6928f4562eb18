//! A node's identity: the client certificate that the kubelet requests with a bootstrap token and then renews.

use jiff::{SignedDuration, Timestamp};
use trust::pki::CertInfo;

use crate::NodeIdentity;

/// A certificate that expires sooner is treated as missing.
const MIN_REMAINING: SignedDuration = SignedDuration::from_mins(10);

/// `kubelet` is the kubelet's pair of certificate and key, `published` the pair that flannel and kube-proxy use.
pub(super) fn identity(kubelet: Option<&str>, published: Option<&str>, now: Timestamp) -> NodeIdentity {
    let is_valid = |pair: Option<&str>| pair.is_some_and(|pair| is_valid(pair, now));
    if is_valid(kubelet) {
        NodeIdentity::Certificate
    } else if is_valid(published) {
        NodeIdentity::OfOldCa
    } else {
        NodeIdentity::None
    }
}

pub(super) fn is_valid(pair: &str, now: Timestamp) -> bool {
    CertInfo::from_pem(&certificates(pair))
        .is_ok_and(|info| info.not_before <= now && info.not_after.duration_since(now) > MIN_REMAINING)
}

/// Whether the pair was issued while a clock was ahead.
pub(super) fn starts_later(pair: &str, now: Timestamp) -> bool {
    CertInfo::from_pem(&certificates(pair)).is_ok_and(|info| info.not_before > now)
}

/// The certificates of a PEM text, without the private key.
pub(super) fn certificates(pem: &str) -> String {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----\n";
    pem.split_inclusive(END)
        .filter_map(|part| part.rfind(BEGIN).and_then(|begin| part.get(begin..)))
        .filter(|part| part.ends_with(END) && !part.contains("PRIVATE KEY"))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use fixture::made;
    use trust::pki::{Authority, IssuedCert, Validity};

    use super::*;

    fn kubelet(lifetime: Duration) -> IssuedCert {
        Authority::generate("kubelet", Validity::starting(made(), lifetime).unwrap()).unwrap()
    }

    #[test]
    fn a_certificate_that_is_about_to_expire_is_treated_as_missing() {
        let pair = |lifetime| {
            let IssuedCert { certificate, key } = kubelet(lifetime);
            format!("{certificate}{key}")
        };
        let (expiring, valid) = (pair(Duration::from_mins(9)), pair(Duration::from_hours(9)));
        assert_eq!(identity(None, None, made()), NodeIdentity::None);
        assert_eq!(identity(Some(&expiring), Some(&expiring), made()), NodeIdentity::None);
        assert_eq!(identity(Some(&valid), Some(&valid), made()), NodeIdentity::Certificate);
        assert_eq!(identity(None, Some(&valid), made()), NodeIdentity::OfOldCa);
    }

    #[test]
    fn a_certificate_from_a_clock_that_was_ahead_is_treated_as_missing() {
        let IssuedCert { certificate, key } = kubelet(Duration::from_hours(30 * 24));
        let (pair, before) = (format!("{certificate}{key}"), made() - SignedDuration::from_hours(25));
        assert!(starts_later(&pair, before) && !starts_later(&pair, made()));
        assert_eq!(identity(Some(&pair), Some(&pair), before), NodeIdentity::None);
    }

    #[test]
    fn the_private_key_is_removed_whatever_the_order_in_the_file() {
        let IssuedCert { certificate, key } = kubelet(Duration::from_hours(1));
        let certificate = certificate.replace("\r\n", "\n");
        for text in [format!("{certificate}{key}"), format!("{key}{certificate}")] {
            assert_eq!(certificates(&text), certificate);
        }
        assert_eq!(certificates(&certificate.repeat(2)), certificate.repeat(2));
    }

    #[test]
    fn a_damaged_file_never_shows_its_key() {
        let key = "-----BEGIN PRIVATE KEY-----\nsecret\n-----END PRIVATE KEY-----\n";
        let (begin, end) = ("-----BEGIN CERTIFICATE-----\n", "-----END CERTIFICATE-----\n");
        for text in [format!("{begin}abc\n{key}{end}"), format!("{key}{end}"), format!("{begin}abc\n{key}")] {
            assert_eq!(certificates(&text), "", "{text}");
        }
    }
}
