//! Uploads files to an S3-compatible store, with AWS Signature Version 4.

use std::fs::File;
use std::io::{self, Read, Seek as _};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::{StreamExt as _, stream};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use hyper::{Request, StatusCode};
use image_format::Digest;
use jiff::Timestamp;
use machine_config::snapshot_store::SnapshotStore;
use md5::{Digest as _, Md5};
use node_common::etcd::Destination;
use node_common::text::hex;
use node_http::HttpError;
use ring::hmac;
use tokio::sync::Notify;
use tokio::time::timeout;

/// For a whole upload. A snapshot has at most 4 GiB.
const DEADLINE: Duration = Duration::from_hours(1);
const STALLED_WITHIN: Duration = Duration::from_mins(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const ANSWER_MAX: usize = 64 * 1024;
/// Not every store answers `Expect: 100-continue`.
const CONTINUE_WITHIN: Duration = Duration::from_secs(1);
const CHUNK_BYTES: u64 = 64 * 1024;

const SIGNED_HEADERS: &str = "host;x-amz-content-sha256;x-amz-date";
/// The store compares `content-md5`.
const PAYLOAD: &str = "UNSIGNED-PAYLOAD";

#[derive(Debug, thiserror::Error)]
pub(super) enum UploadError {
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error("sending the snapshot: {0}")]
    Send(io::Error),
    #[error("reading the snapshot: {0}")]
    Read(#[from] io::Error),
    #[error("{status}: {why}")]
    Refused { status: StatusCode, why: String },
}

pub(super) fn upload(destination: &Destination, name: &str, file: &File) -> Result<(), UploadError> {
    let upload = async { timeout(DEADLINE, put(destination, name, file)).await };
    node_http::block_on(upload).and_then(|outcome| Ok(outcome?)).map_err(UploadError::Send)?
}

async fn put(
    Destination { store, proxy }: &Destination,
    name: &str,
    mut file: &File,
) -> Result<(), UploadError> {
    let checksum = checksum(file)?;
    file.rewind()?;
    let ca = store.ca.as_ref().map(|ca| ca.as_pem());
    let mut connection = node_http::connect(&store.url, ca, proxy.as_ref(), CONNECT_TIMEOUT).await?;
    let (path, time) = (store.url.path_of(name), Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string());
    let may_continue = Arc::new(Notify::new());
    let mut request = Request::put(&path)
        .header("host", store.url.host())
        .header("content-length", file.metadata()?.len())
        .header("x-amz-content-sha256", PAYLOAD)
        .header("x-amz-date", &time)
        // Buckets with Object Lock refuse uploads without a checksum. All stores know this one.
        .header("content-md5", checksum)
        .header("authorization", authorization(store, &path, &time))
        // The store refuses a wrong signature before the upload, and not by closing the connection.
        .header("expect", "100-continue")
        .body(chunks(file.try_clone()?, Arc::clone(&may_continue)))
        .map_err(|error| UploadError::Send(io::Error::other(error)))?;
    hyper::ext::on_informational(&mut request, move |_| may_continue.notify_one());
    let mut sending = pin!(connection.send(request));
    let answer = loop {
        // The body's clone of the file shares this position.
        let sent = file.stream_position()?;
        match timeout(STALLED_WITHIN, &mut sending).await {
            Err(_) if file.stream_position()? > sent => {}
            outcome => break outcome.unwrap_or_else(|late| Err(late.into())).map_err(UploadError::Send)?,
        }
    };
    let status = answer.status();
    if status.is_success() {
        return Ok(());
    }
    let text = timeout(STALLED_WITHIN, node_http::read(answer.into_body(), ANSWER_MAX)).await;
    let text = text.ok().and_then(Result::ok).unwrap_or_default();
    Err(UploadError::Refused { status, why: reason(&String::from_utf8_lossy(&text)) })
}

fn chunks(file: File, may_continue: Arc<Notify>) -> node_http::Body {
    let chunks = std::iter::from_fn(move || {
        let mut chunk = Vec::new();
        let read = (&file).take(CHUNK_BYTES).read_to_end(&mut chunk);
        read.map(|length| (length > 0).then(|| Frame::data(chunk.into()))).transpose()
    });
    let start = async move {
        let _ = timeout(CONTINUE_WITHIN, may_continue.notified()).await;
        stream::iter(chunks)
    };
    StreamBody::new(stream::once(start).flatten()).boxed_unsync()
}

/// The value of the header `content-md5` (RFC 1864).
fn checksum(mut content: impl Read) -> io::Result<String> {
    let mut digest = Md5::new();
    io::copy(&mut content, &mut digest)?;
    Ok(STANDARD.encode(digest.finalize()))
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
    fn a_whole_snapshot_passes_a_proxy_and_a_store_that_ignores_expect() {
        use std::io::{BufRead as _, BufReader, Write as _};

        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy =
            format!("url = 'http://{}'\nusername = 'a'\npassword = 'b@'", listener.local_addr().unwrap());
        let (content, mut file) = (b"snapshot\n".repeat(100_000), tempfile::tempfile().unwrap());
        file.write_all(&content).and_then(|()| file.rewind()).unwrap();
        let destination = Destination {
            store: store("http://s3.example/b/"),
            proxy: Some(toml::from_str(&proxy).unwrap()),
        };
        let uploading = std::thread::spawn(move || upload(&destination, "1.db", &file));
        let mut client = BufReader::new(listener.accept().unwrap().0);
        for (line, header, body) in [
            ("CONNECT s3.example:80 HTTP/1.1", "Proxy-Authorization: Basic YTpiQA==", &[][..]),
            ("PUT /b/1.db HTTP/1.1", "Content-Length: 900000", &content),
        ] {
            let head: Vec<String> =
                client.by_ref().lines().map(Result::unwrap).take_while(|it| !it.is_empty()).collect();
            let mut received = vec![0; body.len()];
            client.read_exact(&mut received).unwrap();
            assert!(head[0] == line && head.iter().any(|it| it == header) && received == body, "{head:?}");
            client.get_mut().write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
        }
        uploading.join().unwrap().unwrap();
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
