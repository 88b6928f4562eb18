//! Uploads files to an S3-compatible store, with AWS Signature Version 4.

use std::fs::File;
use std::io::{self, Read, Seek as _};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use image_format::Digest;
use jiff::Timestamp;
use machine_config::snapshot_store::SnapshotStore;
use md5::{Digest as _, Md5};
use node_common::etcd::Destination;
use node_common::text::hex;
use ring::hmac;
use ureq::Agent;
use ureq::http::{StatusCode, Uri};
use ureq::tls::{PemItem, RootCerts, TlsConfig, parse_pem};

/// For a whole upload. A snapshot has at most 4 GiB.
const DEADLINE: Duration = Duration::from_hours(1);
const STALLED_WITHIN: Duration = Duration::from_mins(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const ANSWER_MAX: u64 = 64 * 1024;

const SIGNED_HEADERS: &str = "host;x-amz-content-sha256;x-amz-date";
/// The store compares `content-md5`.
const PAYLOAD: &str = "UNSIGNED-PAYLOAD";

#[derive(Debug, thiserror::Error)]
pub(super) enum UploadError {
    #[error(transparent)]
    Http(#[from] ureq::Error),
    #[error("reading the snapshot: {0}")]
    Read(#[from] io::Error),
    #[error("{status}: {why}")]
    Refused { status: StatusCode, why: String },
}

pub(super) fn upload(
    Destination { store, proxy }: &Destination,
    name: &str,
    mut file: &File,
) -> Result<(), UploadError> {
    let checksum = checksum(file)?;
    file.rewind()?;
    let tls = TlsConfig::builder().root_certs(authorities(store)?).build();
    let agent: Agent = Agent::config_builder()
        .tls_config(tls)
        .proxy(proxy.as_ref().map(|proxy| ureq::Proxy::new(&proxy.secret_url())).transpose()?)
        .timeout_global(Some(DEADLINE))
        .timeout_connect(Some(CONNECT_TIMEOUT))
        .timeout_per_write(Some(STALLED_WITHIN))
        .timeout_per_read(Some(STALLED_WITHIN))
        // The signature is for one host.
        .max_redirects(0)
        .http_status_as_error(false)
        .build()
        .into();
    let url = format!("{}/{name}", store.url.as_str().trim_end_matches('/'));
    let url = Uri::try_from(url).map_err(|error| ureq::Error::Http(error.into()))?;
    let time = Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string();
    let mut answer = agent
        .put(&url)
        .header("host", store.url.host())
        .header("x-amz-content-sha256", PAYLOAD)
        .header("x-amz-date", &time)
        // Buckets with Object Lock refuse uploads without a checksum. All stores know this one.
        .header("content-md5", checksum)
        .header("authorization", authorization(store, url.path(), &time))
        // The store refuses a wrong signature before the upload, and not by closing the connection.
        .header("expect", "100-continue")
        .send(file)?;
    if answer.status().is_success() {
        return Ok(());
    }
    let text = answer.body_mut().with_config().limit(ANSWER_MAX).read_to_string().unwrap_or_default();
    Err(UploadError::Refused { status: answer.status(), why: reason(&text) })
}

/// The value of the header `content-md5` (RFC 1864).
fn checksum(mut content: impl Read) -> io::Result<String> {
    let mut digest = Md5::new();
    io::copy(&mut content, &mut digest)?;
    Ok(STANDARD.encode(digest.finalize()))
}

fn authorities(store: &SnapshotStore) -> Result<RootCerts, ureq::Error> {
    let Some(ca) = &store.ca else { return Ok(RootCerts::WebPki) };
    let mut certificates = Vec::new();
    for item in parse_pem(ca.as_pem().as_bytes()) {
        if let PemItem::Certificate(certificate) = item? {
            certificates.push(certificate);
        }
    }
    Ok(certificates.into())
}

/// The value of the header `authorization` for a `PUT` request.
fn authorization(store: &SnapshotStore, path: &str, time: &str) -> String {
    let host = store.url.host();
    let request = format!(
        "PUT\n{path}\n\nhost:{host}\nx-amz-content-sha256:{PAYLOAD}\nx-amz-date:{time}\n\n{SIGNED_HEADERS}\n{PAYLOAD}"
    );
    let date = time.split('T').next().unwrap_or_default();
    let scope = format!("{date}/{}/s3/aws4_request", store.region);
    let request = Digest::of(request.as_bytes());
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{request}");
    let secret = format!("AWS4{}", store.secret_key.expose()).into_bytes();
    let key = scope.split('/').fold(secret, |key, part| sign(&key, part));
    let signature = hex(&sign(&key, &text));
    let credential = format!("{}/{scope}", store.access_key);
    format!("AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={SIGNED_HEADERS}, Signature={signature}")
}

fn sign(key: &[u8], text: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
}

/// The code and message of an error document.
fn reason(answer: &str) -> String {
    let element = |name: &str| {
        let (_, text) = answer.split_once(&format!("<{name}>"))?;
        Some(text.split_once('<')?.0)
    };
    let parts: Vec<&str> = ["Code", "Message"].into_iter().filter_map(element).collect();
    if parts.is_empty() { "no explanation".to_owned() } else { parts.join(": ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn store(url: &str) -> SnapshotStore {
        let text = format!(
            "url = {url:?}\nregion = \"eu-central-1\"\naccess-key = \"AKIAIOSFODNN7EXAMPLE\"\n\
             secret-key = \"wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY\""
        );
        toml::from_str(&text).unwrap()
    }

    #[test]
    fn requests_have_the_signature_of_aws_own_client() {
        let signed = authorization(
            &store("https://s3.example:9000/backups/prod"),
            "/backups/prod/2026-12-01T12-00-00Z.db",
            "20261201T120001Z",
        );
        // From botocore's S3SigV4Auth.
        let expected = "AWS4-HMAC-SHA256 \
            Credential=AKIAIOSFODNN7EXAMPLE/20261201/eu-central-1/s3/aws4_request, \
            SignedHeaders=host;x-amz-content-sha256;x-amz-date, \
            Signature=8eebc760436287ef47353ad4d6b099a8efb8bc0be4c28fadf5d7ee34f2be25d8";
        assert_eq!(signed, expected);
    }

    #[test]
    fn uploads_have_a_checksum_as_buckets_with_object_lock_require() {
        // printf 'a snapshot' | openssl md5 -binary | base64
        assert_eq!(checksum(&b"a snapshot"[..]).unwrap(), "INL51j1tWbRC/sGeVHXQUA==");
    }

    #[test]
    fn refusals_have_the_reason_of_the_store() {
        let answer =
            "<?xml version=\"1.0\"?><Error><Code>NoSuchBucket</Code><Message>It is gone</Message></Error>";
        assert_eq!(reason(answer), "NoSuchBucket: It is gone");
        assert_eq!(reason("<html>"), "no explanation");
    }
}
