//! Resumable HTTP downloads of files with known digests.
//!
//! Behind a proxy, `http_proxy`, `https_proxy` and `no_proxy` work as for curl.
//!
//! An unfinished download is `partial/DIGEST`. The server's validator for `If-Range` is stored beside it.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use image_format::Digest;
use reqwest::StatusCode;
use reqwest::blocking::Client;
use reqwest::header::{ACCEPT_ENCODING, HeaderMap, HeaderValue, RETRY_AFTER};
use rustls::{ClientConfig, RootCertStore};
use sha2::{Digest as _, Sha256};

use super::rate_limit::{self, Pause};
use super::{Store, failed};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Limits the time without an answer or new data.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of attempts in a row without new data.
const ATTEMPTS: u32 = 3;
const BUFFER_SIZE: usize = 1 << 17;

#[derive(Debug, Clone)]
pub struct RemoteFile {
    /// For error messages, such as `component haproxy: haproxy 3.0.11-1`.
    pub name: String,
    /// If a server refuses a request, the next address is tried.
    pub urls: Vec<String>,
    pub digest: Digest,
    /// In bytes.
    pub size: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    Store,
    Server {
        /// Size of an earlier, interrupted download.
        resumed_at: u64,
    },
}

#[derive(Debug, Clone)]
pub struct Downloader {
    store: Store,
    client: Client,
    pause: Pause,
}

/// Result of an HTTP request.
enum Attempt {
    /// The server has no more data.
    Complete,
    Interrupted(String),
    /// The server asks for fewer requests, perhaps with a time to wait.
    Limited(Option<Duration>),
    Refused(StatusCode),
}

/// The consequence of an HTTP response.
#[derive(Debug, PartialEq, Eq)]
enum Action {
    Append,
    /// The response has the whole file.
    Overwrite,
    /// The server cannot continue the partial file.
    Restart,
    GiveUp,
    Retry,
    Wait,
}

fn action(status: StatusCode, headers: &HeaderMap, have: u64) -> Action {
    match status {
        StatusCode::OK => Action::Overwrite,
        StatusCode::PARTIAL_CONTENT if range_start(headers) == Some(have) => Action::Append,
        StatusCode::PARTIAL_CONTENT | StatusCode::RANGE_NOT_SATISFIABLE => Action::Restart,
        StatusCode::TOO_MANY_REQUESTS => Action::Wait,
        StatusCode::SERVICE_UNAVAILABLE if headers.contains_key(RETRY_AFTER) => Action::Wait,
        StatusCode::REQUEST_TIMEOUT => Action::Retry,
        status if status.is_server_error() => Action::Retry,
        _ => Action::GiveUp,
    }
}

/// 100 for `Content-Range: bytes 100-199/200`.
fn range_start(headers: &HeaderMap) -> Option<u64> {
    let text = headers.get("content-range")?.to_str().ok()?;
    text.strip_prefix("bytes ")?.split('-').next()?.parse().ok()
}

/// The value for `If-Range`, which must not be a weak ETag.
fn validator(headers: &HeaderMap) -> Option<&str> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    text("etag").filter(|etag| !etag.starts_with("W/")).or_else(|| text("last-modified"))
}

impl Downloader {
    pub fn new(store: &Store) -> Result<Self> {
        let identity = [(ACCEPT_ENCODING, HeaderValue::from_static("identity"))];
        let client = Client::builder()
            .default_headers(identity.into_iter().collect())
            .user_agent(concat!("slipway/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(READ_TIMEOUT)
            .tls_backend_preconfigured(tls()?)
            .build();
        Ok(Self {
            store: store.clone(),
            client: client.context("preparing downloads")?,
            pause: Pause::default(),
        })
    }

    /// Downloads a small text without a known digest.
    pub fn text(&self, url: &str, limit: u64) -> Result<String> {
        let attempt = || -> Result<String> {
            let response = self.client.get(url).send()?;
            ensure!(response.status() == StatusCode::OK, "the server answered {}", response.status());
            let mut text = String::new();
            response.take(limit + 1).read_to_string(&mut text)?;
            ensure!(text.len() as u64 <= limit, "the answer has more than {limit} bytes");
            Ok(text)
        };
        let mut attempts = 1;
        loop {
            match attempt() {
                Err(_) if attempts < ATTEMPTS => std::thread::sleep(backoff(attempts)),
                result => return result.with_context(|| format!("downloading {}", without_credentials(url))),
            }
            attempts += 1;
        }
    }

    /// Downloads a large file without a known digest.
    pub fn save(&self, url: &str, limit: u64, to: &mut File) -> Result<()> {
        let mut attempt = || -> Result<()> {
            let response = self.client.get(url).send()?;
            ensure!(response.status() == StatusCode::OK, "the server answered {}", response.status());
            ensure!(
                std::io::copy(&mut response.take(limit + 1), to)? <= limit,
                "it has more than {limit} bytes"
            );
            Ok(())
        };
        attempt().with_context(|| format!("downloading {}", without_credentials(url)))
    }

    /// Downloads a file into the store, unless it is there. Calls `progress` with the number of bytes so far.
    pub fn fetch(&self, file: &RemoteFile, progress: &dyn Fn(u64)) -> Result<Origin> {
        let _lock = self.store.lock_exclusively(&format!("blob-{}", file.digest), || ())?;
        if self.store.has_blob(&file.digest) {
            progress(file.size);
            return Ok(Origin::Store);
        }
        let mut partial = Partial::open(&self.store, &file.digest)?;
        let resumed_at = partial.size;
        loop {
            let from_start = partial.size == 0;
            let url = self.complete_from_any(file, &mut partial, progress)?;
            let digest = partial.digest()?;
            if digest == file.digest {
                partial.finish(&self.store, &file.digest)?;
                return Ok(Origin::Server { resumed_at });
            }
            let size = partial.size;
            partial.clear()?;
            // The damage can be in the part from an earlier download.
            ensure!(
                !from_start,
                "{}: {url} has the wrong contents: expected sha256 {} ({} bytes), got {digest} ({size} bytes); try \
                 another mirror with --debian-mirror URL, or run `slipway lock` if the archive has changed",
                file.name,
                file.digest,
                file.size
            );
        }
    }

    /// Returns the address that had the file.
    fn complete_from_any<'a>(
        &self,
        file: &'a RemoteFile,
        partial: &mut Partial,
        progress: &dyn Fn(u64),
    ) -> Result<&'a str> {
        let mut refusals = String::new();
        for url in &file.urls {
            let Some(status) = self.complete(file, url, partial, progress)? else { return Ok(url) };
            refusals += &format!("\n  {url} answered {status}");
        }
        bail!(
            "{}: no server has this file:{refusals}\nName a mirror that has it with --debian-mirror URL, or a snapshot \
             archive with --debian-snapshot URL, or import the sources of a release with `slipway fetch --input FILE`. \
             If a proxy has answered, check http_proxy, https_proxy and no_proxy",
            file.name
        )
    }

    /// Returns the status of a server that refuses the request.
    fn complete(
        &self,
        file: &RemoteFile,
        url: &str,
        partial: &mut Partial,
        progress: &dyn Fn(u64),
    ) -> Result<Option<StatusCode>> {
        let (mut attempts, mut waited) = (0, Duration::ZERO);
        while partial.size != file.size {
            self.pause.wait();
            let before = partial.size;
            let reason = match self.attempt(file, url, partial, progress)? {
                Attempt::Complete => break,
                Attempt::Refused(status) => return Ok(Some(status)),
                Attempt::Interrupted(reason) => reason,
                Attempt::Limited(asked) => {
                    let delay = rate_limit::delay(asked, waited).with_context(|| {
                        format!(
                            "{}: downloading {url}: the server limits the rate of requests; run the command again \
                             later to resume, or name a mirror with --debian-mirror URL",
                            file.name
                        )
                    })?;
                    self.pause.extend(delay);
                    waited += delay;
                    continue;
                }
            };
            attempts = if partial.size > before { 0 } else { attempts + 1 };
            tracing::debug!(name = file.name, size = partial.size, reason, "download interrupted");
            ensure!(
                attempts < ATTEMPTS,
                "{}: downloading {url} stopped after {} of {} bytes: {reason}; run the command again to resume",
                file.name,
                partial.size,
                file.size
            );
            std::thread::sleep(backoff(attempts));
        }
        Ok(None)
    }

    fn attempt(
        &self,
        file: &RemoteFile,
        url: &str,
        partial: &mut Partial,
        progress: &dyn Fn(u64),
    ) -> Result<Attempt> {
        let mut request = self.client.get(url);
        if partial.size > 0 {
            request = request.header("Range", format!("bytes={}-", partial.size));
            if let Some(validator) = partial.validator()? {
                request = request.header("If-Range", validator);
            }
        }
        let response = match request.send() {
            Ok(response) => response,
            // The causes say what went wrong.
            Err(error) => {
                return Ok(Attempt::Interrupted(format!("{:#}", anyhow::Error::new(error.without_url()))));
            }
        };
        let status = response.status();
        match action(status, response.headers(), partial.size) {
            Action::Append => {}
            Action::Overwrite => partial.restart(validator(response.headers()))?,
            Action::Restart => {
                partial.clear()?;
                return Ok(Attempt::Interrupted("the server cannot resume".to_owned()));
            }
            Action::Retry => return Ok(Attempt::Interrupted(format!("the server answered {status}"))),
            Action::Wait => {
                let header = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
                let asked = header.and_then(|text| rate_limit::retry_after(text, jiff::Timestamp::now()));
                return Ok(Attempt::Limited(asked));
            }
            Action::GiveUp => return Ok(Attempt::Refused(status)),
        }
        // One byte more than expected shows that the file is too long.
        let limit = (file.size + 1).saturating_sub(partial.size);
        let mut body = response.take(limit);
        let mut buffer = vec![0; BUFFER_SIZE];
        loop {
            progress(partial.size.min(file.size));
            let count = match body.read(&mut buffer) {
                Ok(0) => return Ok(Attempt::Complete),
                Ok(count) => count,
                Err(error) => return Ok(Attempt::Interrupted(error.to_string())),
            };
            partial.append(buffer.get(..count).unwrap_or_default())?;
        }
    }
}

/// Trusts Mozilla's certificate authorities and those of this computer: companies have proxies that look into TLS.
fn tls() -> Result<ClientConfig> {
    let mut roots: RootCertStore = webpki_roots::TLS_SERVER_ROOTS.iter().cloned().collect();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    let provider = std::sync::Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    Ok(config.context("preparing TLS")?.with_root_certificates(roots).with_no_client_auth())
}

fn backoff(attempts: u32) -> Duration {
    Duration::from_millis(500) * attempts
}

/// An unfinished download on disk.
struct Partial {
    path: PathBuf,
    validator: PathBuf,
    file: File,
    size: u64,
}

impl Partial {
    fn open(store: &Store, digest: &Digest) -> Result<Self> {
        let path = store.root.join("partial").join(digest.to_string());
        let validator = path.with_extension("validator");
        let file = File::options().create(true).truncate(false).read(true).write(true).open(&path);
        let mut file = file.map_err(failed("opening", &path))?;
        let size = file.seek(SeekFrom::End(0)).map_err(failed("reading", &path))?;
        Ok(Self { path, validator, file, size })
    }

    fn validator(&self) -> Result<Option<String>> {
        match std::fs::read_to_string(&self.validator) {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(failed("reading", &self.validator)(error)),
        }
    }

    fn restart(&mut self, validator: Option<&str>) -> Result<()> {
        self.clear()?;
        match validator {
            Some(text) => std::fs::write(&self.validator, text).map_err(failed("writing", &self.validator)),
            None => Ok(()),
        }
    }

    fn clear(&mut self) -> Result<()> {
        // The validator must not outlive the data that it belongs to.
        remove(&self.validator)?;
        self.file.set_len(0).map_err(failed("truncating", &self.path))?;
        self.file.rewind().map_err(failed("truncating", &self.path))?;
        self.size = 0;
        Ok(())
    }

    fn append(&mut self, bytes: &[u8]) -> Result<()> {
        self.file.write_all(bytes).map_err(failed("writing to", &self.path))?;
        self.size += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        Ok(())
    }

    fn digest(&mut self) -> Result<Digest> {
        let mut hasher = Sha256::new();
        self.file.rewind().map_err(failed("reading", &self.path))?;
        std::io::copy(&mut self.file, &mut hasher).map_err(failed("reading", &self.path))?;
        Ok(Digest::from_bytes(hasher.finalize().into()))
    }

    fn finish(self, store: &Store, digest: &Digest) -> Result<()> {
        store.place(&self.file, &self.path, digest)?;
        remove(&self.validator)
    }
}

fn remove(path: &Path) -> Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(failed("removing", path)(error)),
        _ => Ok(()),
    }
}

/// A URL for messages.
pub fn without_credentials(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };
    let end = rest.split('/').next().and_then(|authority| authority.rfind('@'));
    format!("{scheme}://{}", &rest[end.map_or(0, |at| at + 1)..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_have_no_passwords() {
        for url in ["https://ann:p@ss@cache.example/a@b", "https://cache.example/a@b"] {
            assert_eq!(without_credentials(url), "https://cache.example/a@b");
        }
    }
}
