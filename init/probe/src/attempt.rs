//! Runs a probe once. Files are read each time, because they may not exist yet at the first attempt.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use machine_config::host::bare_host;
use node_tls::{Identity, TlsError, client_config};
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, StreamOwned};

use super::spec::{ProbeSpec, TlsFiles, Url};

/// For connecting, writing and reading each.
const STEP: Duration = Duration::from_secs(2);
/// Enough for the status line.
const ANSWER_MAX: usize = 1024;
/// Of a document, such as a page of pods.
const DOCUMENT_MAX: u64 = 2 * 1024 * 1024;
/// Programs have up to 100 MB, and system calls are slow in a lab.
const READ_AT_ONCE: usize = 256 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    #[error("{doing} {target}: {source}")]
    Io { doing: &'static str, target: String, source: io::Error },
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("{target} answered {answer:?}")]
    Answer { target: String, answer: String },
    #[error("{} is empty", .0.display())]
    Empty(PathBuf),
}

pub fn run(spec: &ProbeSpec) -> Result<(), ProbeError> {
    match spec {
        ProbeSpec::Http(urls) => any(urls, |url| {
            let stream = connect(&url.host, url.port)?;
            request(stream, url, None)
        }),
        ProbeSpec::Https { urls, tls } => any(urls, |url| https(url, tls)),
        ProbeSpec::Tcp(targets) => {
            any(targets, |target| first_address(target).and_then(|at| dial(&at, target)).map(drop))
        }
        ProbeSpec::Unix(path) => UnixStream::connect(path)
            .map(drop)
            .map_err(|source| io_error("connecting to", path.display(), source)),
        ProbeSpec::File(path) => {
            let found = fs::metadata(path).map_err(|source| io_error("reading", path.display(), source))?;
            if found.len() > 0 { Ok(()) } else { Err(ProbeError::Empty(path.clone())) }
        }
    }
}

/// Returns the document of an HTTPS probe.
pub fn fetch(method: &str, spec: &ProbeSpec) -> Result<Vec<u8>, ProbeError> {
    let ProbeSpec::Https { urls, tls } = spec else { return Ok(Vec::new()) };
    let Some(url) = urls.first() else { return Ok(Vec::new()) };
    let target = format!("{}:{}{}", url.host, url.port, url.path);
    let (mut stream, mut answer) = (connect_tls(url, tls)?, Vec::new());
    // With HTTP/1.0, the body is not sent in chunks.
    let text =
        format!("{method} {} HTTP/1.0\r\nHost: {}\r\nUser-Agent: slipway-probe\r\n\r\n", url.path, url.host);
    stream.write_all(text.as_bytes()).map_err(|source| io_error("writing to", &target, source))?;
    let reading = stream.take(DOCUMENT_MAX).read_to_end(&mut answer);
    reading.map_err(|source| io_error("reading from", &target, source))?;
    check_status(&answer, target)?;
    let head = answer.windows(4).position(|bytes| bytes == b"\r\n\r\n");
    Ok(answer.split_off(head.unwrap_or(answer.len())))
}

/// Reads a file into the page cache. Errors do not matter.
pub(super) fn read(path: &Path) {
    if let Ok(file) = File::open(path) {
        let _ = io::copy(&mut BufReader::with_capacity(READ_AT_ONCE, file), &mut io::sink());
    }
}

/// Succeeds if one target does.
fn any<T>(targets: &[T], mut attempt: impl FnMut(&T) -> Result<(), ProbeError>) -> Result<(), ProbeError> {
    let mut last = Ok(());
    for target in targets {
        last = attempt(target);
        if last.is_ok() {
            return last;
        }
    }
    last
}

fn https(url: &Url, files: &TlsFiles) -> Result<(), ProbeError> {
    let token = match &files.token {
        Some(path) => {
            let text =
                fs::read_to_string(path).map_err(|source| io_error("reading", path.display(), source))?;
            Some(text.trim().to_owned())
        }
        None => None,
    };
    request(connect_tls(url, files)?, url, token.as_deref())
}

fn connect_tls(url: &Url, files: &TlsFiles) -> Result<StreamOwned<ClientConnection, TcpStream>, ProbeError> {
    let identity = match &files.client {
        Some((certificate, key)) => Some(Identity::load(certificate, key)?),
        None => None,
    };
    let config = client_config(&files.authority, identity)?;
    let name = files.name.as_ref().unwrap_or(&url.host);
    let name = ServerName::try_from(bare_host(name).to_owned()).map_err(|_| TlsError::Name(name.clone()))?;
    let session = ClientConnection::new(Arc::new(config), name).map_err(TlsError::Session)?;
    Ok(StreamOwned::new(session, connect(&url.host, url.port)?))
}

/// Sends a request and checks the status line.
fn request(mut stream: impl Read + Write, url: &Url, token: Option<&str>) -> Result<(), ProbeError> {
    let target = format!("{}:{}{}", url.host, url.port, url.path);
    let credentials = token.map(|token| format!("Authorization: Bearer {token}\r\n")).unwrap_or_default();
    let text = format!(
        "GET {} HTTP/1.1\r\nHost: {}\r\nUser-Agent: slipway-probe\r\n{credentials}Connection: close\r\n\r\n",
        url.path, url.host
    );
    stream.write_all(text.as_bytes()).map_err(|source| io_error("writing to", &target, source))?;
    let mut answer = Vec::new();
    let mut chunk = [0; 256];
    while !answer.contains(&b'\n') && answer.len() < ANSWER_MAX {
        let n = stream.read(&mut chunk).map_err(|source| io_error("reading from", &target, source))?;
        if n == 0 {
            break;
        }
        answer.extend_from_slice(chunk.get(..n).unwrap_or_default());
    }
    check_status(&answer, target)
}

fn check_status(answer: &[u8], target: String) -> Result<(), ProbeError> {
    let line =
        String::from_utf8_lossy(answer.split(|byte| *byte == b'\r').next().unwrap_or_default()).into_owned();
    if line.split(' ').nth(1) == Some("200") {
        Ok(())
    } else {
        Err(ProbeError::Answer { target, answer: line })
    }
}

fn connect(host: &str, port: u16) -> Result<TcpStream, ProbeError> {
    let target = format!("{host}:{port}");
    let stream = dial(&first_address(&target)?, &target)?;
    let failed = |source| io_error("setting timeouts for", &target, source);
    stream.set_read_timeout(Some(STEP)).map_err(failed)?;
    stream.set_write_timeout(Some(STEP)).map_err(failed)?;
    Ok(stream)
}

fn first_address(target: &str) -> Result<SocketAddr, ProbeError> {
    let mut found = target.to_socket_addrs().map_err(|source| io_error("resolving", target, source))?;
    found.next().ok_or_else(|| io_error("resolving", target, io::ErrorKind::NotFound.into()))
}

fn dial(address: &SocketAddr, target: &str) -> Result<TcpStream, ProbeError> {
    TcpStream::connect_timeout(address, STEP).map_err(|source| io_error("connecting to", target, source))
}

fn io_error(doing: &'static str, target: impl ToString, source: io::Error) -> ProbeError {
    ProbeError::Io { doing, target: target.to_string(), source }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::net::TcpListener;
    use std::os::unix::net::UnixListener;
    use std::thread;

    use super::*;

    /// Starts a server that always replies with `status`.
    fn server(status: &'static str) -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = stream.unwrap();
                let mut line = String::new();
                BufReader::new(&stream).read_line(&mut line).unwrap();
                stream.write_all(format!("HTTP/1.1 {status}\r\n\r\n").as_bytes()).unwrap();
            }
        });
        port
    }

    fn http(port: u16) -> Url {
        Url { host: "127.0.0.1".to_owned(), port, path: "/readyz".to_owned() }
    }

    #[test]
    fn only_status_200_succeeds() {
        assert!(run(&ProbeSpec::Http(vec![http(server("200 OK"))])).is_ok());
        let error = run(&ProbeSpec::Http(vec![http(server("503 Service Unavailable"))])).unwrap_err();
        assert!(
            matches!(error, ProbeError::Answer { answer, .. } if answer == "HTTP/1.1 503 Service Unavailable")
        );
    }

    #[test]
    fn one_successful_target_is_enough() {
        let (bad, good) = (server("500 No"), server("200 OK"));
        assert!(run(&ProbeSpec::Http(vec![http(bad), http(good)])).is_ok());
    }

    #[test]
    fn a_closed_port_fails() {
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        assert!(run(&ProbeSpec::Tcp(vec![format!("127.0.0.1:{port}")])).is_err());
        assert!(run(&ProbeSpec::Tcp(vec![format!("127.0.0.1:{}", server("200 OK"))])).is_ok());
    }

    #[test]
    fn sockets_need_a_listener_and_files_content() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("s");
        assert!(run(&ProbeSpec::Unix(path.clone())).is_err());
        let listener = UnixListener::bind(&path).unwrap();
        assert!(run(&ProbeSpec::Unix(path.clone())).is_ok());
        drop(listener);
        assert!(run(&ProbeSpec::Unix(path)).is_err(), "the socket exists without a listener");

        let file = dir.path().join("f");
        assert!(run(&ProbeSpec::File(file.clone())).is_err());
        fs::write(&file, "").unwrap();
        assert!(matches!(run(&ProbeSpec::File(file.clone())), Err(ProbeError::Empty(_))));
        fs::write(&file, "x").unwrap();
        assert!(run(&ProbeSpec::File(file)).is_ok());
    }
}
