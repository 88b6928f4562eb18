//! A mock of Debian's snapshot archive.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context, Result};
use e2e::cli;

/// Serves the locked packages on loopback as Debian's snapshot archive does: only in their own archive and at the
/// lock's time, behind a redirect, and with a rate limit.
pub struct Archive {
    pub url: String,
    /// Digests by the path of a request.
    digests: BTreeMap<String, String>,
    store: PathBuf,
    requests: AtomicUsize,
    pub served: AtomicUsize,
}

impl Archive {
    /// Serves from this host's store, after `slipway fetch` with `arguments`.
    pub fn start(arguments: &[&str]) -> Result<Arc<Self>> {
        cli::run([&["fetch"], arguments].concat())?;
        let lock: toml::Table = fs::read_to_string(cli::root().join("profiles/slipway.lock"))?.parse()?;
        let mut digests = BTreeMap::new();
        for package in lock["package"].as_array().context("the lock has no packages")? {
            let [suite, path, digest] =
                ["suite", "path", "sha256"].map(|key| package[key].as_str().unwrap_or_default());
            let time = lock["suites"][suite]["snapshot"].as_str().unwrap_or_default().replace(['-', ':'], "");
            let archive = if suite.ends_with("-security") { "debian-security" } else { "debian" };
            digests.insert(format!("/archive/{archive}/{time}/{path}"), digest.to_owned());
        }
        let listener = TcpListener::bind("127.0.0.1:0").context("listening on loopback")?;
        let url = format!("http://{}", listener.local_addr()?);
        let archive =
            Arc::new(Self { url, digests, store: cli::store()?, requests: 0.into(), served: 0.into() });
        let server = Arc::clone(&archive);
        // Slipway repeats a request that fails.
        std::thread::spawn(move || {
            listener.incoming().flatten().for_each(|stream| drop(server.answer(stream)))
        });
        Ok(archive)
    }

    fn answer(&self, mut stream: TcpStream) -> io::Result<()> {
        let lines = BufReader::new(&stream).lines().map_while(Result::ok);
        let request: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let path = request.first().and_then(|line| line.split(' ').nth(1)).unwrap_or_default();
        let mut head = |head: &str, length: u64| {
            write!(stream, "HTTP/1.1 {head}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n")
        };
        if self.requests.fetch_add(1, Ordering::Relaxed) % 100 == 99 {
            return head("429 Too Many Requests\r\nRetry-After: 1", 0);
        }
        if let Some(digest) = self.digests.get(path) {
            return head(&format!("302 Found\r\nLocation: /file/{digest}"), 0);
        }
        let Some(digest) = self.digests.values().find(|digest| path.strip_prefix("/file/") == Some(digest))
        else {
            return head("404 Not Found", 0);
        };
        let mut file = File::open(self.store.join("blobs/sha256").join(&digest[..2]).join(digest))?;
        head("200 OK", file.metadata()?.len())?;
        io::copy(&mut file, &mut stream)?;
        self.served.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}
