//! Measures how long clients get no answer, and compares that with the README's promise.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};

use crate::cli;
use crate::cluster::Cluster;
use crate::process::Process;
use crate::wait::{self, TIMEOUT};

const CONFIG_MAP: &str = "/api/v1/namespaces/default/configmaps/gaps";
/// "Clients connect again in about 3 s."
const GAP_MAX: Duration = Duration::from_secs(3);
/// Between the starts of two requests of a client.
const INTERVAL: Duration = Duration::from_millis(100);
/// Another interval in milliseconds, to tell a slow failover from a host that the clients overload.
const INTERVAL_VARIABLE: &str = "SLIPWAY_CLIENT_INTERVAL";
/// A request without an answer in this time has failed.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// How long clients run before a failure, and after it.
const BEFORE: Duration = Duration::from_secs(3);
const AFTER: Duration = Duration::from_secs(12);

/// The longest times without a successful request.
#[derive(Debug)]
pub struct Gaps {
    reads: Duration,
    writes: Duration,
    /// Without a failure: the pause between requests, and the delays of this host.
    usual: Duration,
}

impl Gaps {
    pub fn during(cluster: &Cluster, fail: impl FnOnce() -> Result<()>) -> Result<Self> {
        let proxy = Proxy::start(cluster)?;
        wait::until("the ConfigMap exists", TIMEOUT, || {
            let body = r#"{"metadata":{"name":"gaps"}}"#;
            let _ = proxy.request("POST", "/api/v1/namespaces/default/configmaps", body);
            proxy.request("GET", CONFIG_MAP, "")
        })?;
        let usual = wait::until("the cluster answers steadily", TIMEOUT, || {
            let [reads, writes] = reads_and_writes(&proxy, || {
                thread::sleep(BEFORE);
                Ok(())
            })?;
            let usual = reads.max(writes);
            ensure!(usual < GAP_MAX / 2, "it did not answer for {usual:?}");
            Ok(usual)
        })?;
        let [reads, writes] = reads_and_writes(&proxy, || {
            thread::sleep(Duration::from_secs(1));
            fail().map(|()| thread::sleep(AFTER))
        })?;
        Ok(Self { reads, writes, usual })
    }

    /// The longest gap that keeps the promise on this host.
    pub fn limit(&self) -> Duration {
        GAP_MAX + self.usual
    }

    pub fn check(&self, event: &str) -> Result<()> {
        let [reads, writes, limit] = [self.reads, self.writes, self.limit()].map(|gap| gap.as_secs_f64());
        let result = format!("{event}: no reads for {reads:.1} s, no writes for {writes:.1} s");
        println!("{result}");
        ensure!(reads.max(writes) < limit, "{result}; the limit is {limit:.1} s");
        Ok(())
    }
}

/// Checks a failure that can be repeated. A busy host can delay one failover, so after a miss the median of three decides.
pub fn check_repeatable(event: &str, measure: impl Fn() -> Result<Gaps>) -> Result<()> {
    if measure()?.check(event).is_err() {
        measure()?.check(event)?;
        measure()?.check(event)?;
    }
    Ok(())
}

fn reads_and_writes(proxy: &Proxy, event: impl FnOnce() -> Result<()>) -> Result<[Duration; 2]> {
    let done = AtomicBool::new(false);
    let write = |n| proxy.request("PATCH", CONFIG_MAP, &format!(r#"{{"data":{{"n":"{n}"}}}}"#));
    thread::scope(|scope| {
        let reads = scope.spawn(|| longest_gap(&done, |_| proxy.request("GET", CONFIG_MAP, "")));
        let writes = scope.spawn(|| longest_gap(&done, write));
        let outcome = event();
        done.store(true, Ordering::Relaxed);
        outcome.map(|()| [reads, writes].map(|client| client.join().unwrap_or(Duration::MAX)))
    })
}

fn interval() -> Duration {
    let Ok(text) = std::env::var(INTERVAL_VARIABLE) else { return INTERVAL };
    text.parse().map(Duration::from_millis).unwrap_or_else(|_| {
        println!("{INTERVAL_VARIABLE} is {text:?}, not a number: the clients wait {INTERVAL:?}");
        INTERVAL
    })
}

/// Sends requests until `done`. One that hangs does not delay the next, which takes another connection.
pub fn longest_gap(done: &AtomicBool, request: impl Fn(u32) -> Result<()> + Sync) -> Duration {
    let (sender, successes) = mpsc::channel();
    let (start, interval) = (Instant::now(), interval());
    let end = thread::scope(|scope| {
        for n in (0..).take_while(|_| !done.load(Ordering::Relaxed)) {
            let (sender, request) = (&sender, &request);
            scope.spawn(move || request(n).is_ok() && sender.send(Instant::now()).is_ok());
            thread::sleep(interval);
        }
        Instant::now()
    });
    let mut times: Vec<Instant> = successes.try_iter().chain([start, end]).collect();
    times.sort_unstable();
    let gaps = times.array_windows().map(|[before, after]| (*after - *before, *before));
    // To compare with the logs of machines.
    for (gap, before) in gaps.clone().filter(|(gap, _)| *gap > GAP_MAX) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        println!("no answer for {gap:.1?} from Unix time {}", (now - before.elapsed()).as_secs());
    }
    gaps.map(|(gap, _)| gap).max().unwrap_or_default()
}

/// `kubectl proxy`, which adds the admin's certificate to requests.
#[derive(Debug)]
pub struct Proxy {
    _process: Process,
    port: u16,
}

impl Proxy {
    pub fn start(cluster: &Cluster) -> Result<Self> {
        let mut process = cli::command(["lab", "kubectl", cluster.lab(), "--", "proxy", "--port=0"])?
            // A request that times out then closes its connection, so the next one uses another.
            .env("DISABLE_HTTP2", "1")
            .stdout(Stdio::piped())
            // It reports every request that fails.
            .stderr(Stdio::null())
            .spawn()
            .map(Process)
            .context("starting kubectl proxy")?;
        let mut line = String::new();
        let stdout = process.0.stdout.take().context("reading the output of kubectl proxy")?;
        BufReader::new(stdout).read_line(&mut line).context("reading the output of kubectl proxy")?;
        let port = line.trim().rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        Ok(Self { port: port.with_context(|| format!("kubectl proxy printed {line:?}"))?, _process: process })
    }

    pub fn request(&self, method: &str, path: &str, body: &str) -> Result<()> {
        let mut stream =
            TcpStream::connect(("127.0.0.1", self.port)).context("connecting to kubectl proxy")?;
        stream.set_read_timeout(Some(REQUEST_TIMEOUT)).context("setting a timeout")?;
        let kind = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let length = body.len();
        write!(
            stream,
            "{method} {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\nContent-Type: {kind}\r\n\
             Content-Length: {length}\r\n\r\n{body}"
        )
        .context("writing a request")?;
        let mut status = [0; 12];
        stream.read_exact(&mut status).context("reading an answer")?;
        ensure!(status.starts_with(b"HTTP/1.1 2"), "the status is {}", String::from_utf8_lossy(&status));
        Ok(())
    }
}
