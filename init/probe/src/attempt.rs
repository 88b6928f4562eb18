//! Runs a probe once. Files are read each time, because they may not exist yet at the first attempt.

use std::fs::{self, File};
use std::io::{self, BufReader};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use hyper::{Request, StatusCode};
use node_http::Server;
use node_tls::{Identity, TlsError, client_config};
use rustls::ClientConfig;

use super::spec::{ProbeSpec, TlsFiles, Url};

/// For connecting, the handshake and the request each.
const STEP: Duration = Duration::from_secs(2);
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
        ProbeSpec::Http(urls) => any(urls, |url| request(url, None, None)),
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
    let identity = files.client.as_ref().map(|(certificate, key)| Identity::load(certificate, key));
    let config = client_config(&files.authority, identity.transpose()?)?;
    request(url, Some((files.name.as_ref().unwrap_or(&url.host).clone(), Arc::new(config))), token.as_deref())
}

/// Sends a request and checks the status.
fn request(
    url: &Url,
    tls: Option<(String, Arc<ClientConfig>)>,
    token: Option<&str>,
) -> Result<(), ProbeError> {
    let address = format!("{}:{}", url.host, url.port);
    let target = format!("{address}{}", url.path);
    // Before the runtime, because most attempts during a boot end here.
    let stream = dial(&first_address(&address)?, &address)?;
    let server = Server { address, tls, timeout: STEP };
    let mut request =
        Request::get(&url.path).header("user-agent", "slipway-probe").header("connection", "close");
    if let Some(token) = token {
        request = request.header("authorization", format!("Bearer {token}"));
    }
    let exchange = async {
        stream.set_nonblocking(true)?;
        let stream = Box::new(tokio::net::TcpStream::from_std(stream)?);
        let mut connection = server.over(stream).await.map_err(|error| error.cause)?;
        let request = request.body(node_http::body("")).map_err(io::Error::other)?;
        tokio::time::timeout(STEP, connection.send(request)).await?
    };
    let response =
        node_http::block_on(exchange).flatten().map_err(|source| io_error("asking", &target, source))?;
    match response.status() {
        StatusCode::OK => Ok(()),
        status => Err(ProbeError::Answer { target, answer: format!("{:?} {status}", response.version()) }),
    }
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
    use std::io::{BufRead, BufReader, Write};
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
