//! Clients that read and write a ConfigMap through the cluster's endpoint.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use serde_json::json;
use ureq::Agent;

use super::endpoint::{CONFIG_MAPS, Endpoint};
use super::gap::{self, Gap, Request};

/// Clients with kept connections per operation, so that every control plane serves one.
const KEPT: usize = 3;

#[derive(Debug, Clone, Copy, clap::Args)]
pub struct Rate {
    /// Wait this long between new connections, and twice as long on kept ones. Raise it if the clients saturate the CPUs
    // A second without a success counts as an outage.
    #[arg(long, value_name = "MS", default_value_t = 100, value_parser = clap::value_parser!(u64).range(10..=400))]
    interval: u64,
}

impl Rate {
    fn interval(self, series: Series) -> Duration {
        Duration::from_millis(self.interval) * if series.keeps { 2 } else { 1 }
    }
}

/// What a client does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Series {
    /// Whether the client uses one connection for all requests.
    pub keeps: bool,
    pub writes: bool,
}

impl Series {
    pub const ALL: [Series; 4] = [
        Series { keeps: false, writes: false },
        Series { keeps: false, writes: true },
        Series { keeps: true, writes: false },
        Series { keeps: true, writes: true },
    ];

    pub fn name(self) -> &'static str {
        match (self.keeps, self.writes) {
            (false, false) => "new-read",
            (false, true) => "new-write",
            (true, false) => "kept-read",
            (true, true) => "kept-write",
        }
    }
}

#[derive(Debug, Clone)]
struct Client {
    series: Series,
    url: String,
    agent: Agent,
    requests: Arc<Mutex<Vec<Request>>>,
}

/// Running clients. Dropping it stops them.
#[derive(Debug)]
pub struct Load {
    start: Instant,
    pub series: &'static [Series],
    clients: Vec<Client>,
    stop: Arc<AtomicBool>,
}

impl Load {
    pub fn start(endpoint: &Endpoint, all: &'static [Series], rate: Rate) -> Result<Self> {
        let mut clients = Vec::new();
        for &series in all {
            for _ in 0..if series.keeps { KEPT } else { 1 } {
                let name = format!("bench-{}", clients.len());
                let map = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": name } });
                let url = endpoint.create(CONFIG_MAPS, &name, &map)?;
                clients.push(Client { series, url, agent: endpoint.agent(), requests: Arc::default() });
            }
        }
        let load = Load { start: Instant::now(), series: all, clients, stop: Arc::default() };
        for client in &load.clients {
            let (client, stop, start) = (client.clone(), Arc::clone(&load.stop), load.start);
            thread::spawn(move || client.run(start, rate.interval(client.series), &stop));
        }
        Ok(load)
    }

    /// Time since the start of the load.
    pub fn now(&self) -> Duration {
        self.start.elapsed()
    }

    /// The longest gap of any client of a series.
    pub fn longest_gap(&self, series: Series, from: Duration, to: Duration) -> Gap {
        let gaps = self.of(series).map(|client| gap::longest(&client.requests(), from, to));
        gaps.max().unwrap_or(Gap { length: to.saturating_sub(from), start: from, over: false })
    }

    /// The requests of all clients of a series that ended in a period.
    pub fn requests(&self, series: Series, from: Duration, to: Duration) -> Vec<Request> {
        let all = self.of(series).flat_map(Client::requests);
        all.filter(|request| (from..=to).contains(&request.ended)).collect()
    }

    /// Whether every client has had a success in each second of this time.
    pub fn is_steady_for(&self, time: Duration) -> bool {
        let now = self.now();
        let from = now.saturating_sub(time);
        self.series.iter().all(|series| self.longest_gap(*series, from, now).length < Duration::from_secs(1))
    }

    fn of(&self, series: Series) -> impl Iterator<Item = &Client> {
        self.clients.iter().filter(move |client| client.series == series)
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

impl Client {
    fn requests(&self) -> Vec<Request> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn run(&self, start: Instant, interval: Duration, stop: &AtomicBool) {
        let mut next = Instant::now();
        for number in 0_u64.. {
            if stop.load(Ordering::Relaxed) {
                return;
            }
            if self.series.keeps {
                self.request(number, start);
            } else {
                // A request that hangs must not delay the next.
                let client = self.clone();
                thread::spawn(move || client.request(number, start));
            }
            next = (next + interval).max(Instant::now());
            thread::sleep(next.saturating_duration_since(Instant::now()));
        }
    }

    fn request(&self, number: u64, start: Instant) {
        let connection = if self.series.keeps { "keep-alive" } else { "close" };
        let response = if self.series.writes {
            let body = json!({ "data": { "number": number.to_string() } }).to_string();
            let request = self.agent.patch(&self.url).header("connection", connection);
            request.header("content-type", "application/merge-patch+json").send(body)
        } else {
            self.agent.get(&self.url).header("connection", connection).call()
        };
        // Reading the whole answer makes the connection usable again.
        let succeeded = response.is_ok_and(|mut response| response.body_mut().read_to_vec().is_ok());
        let request = Request { ended: start.elapsed(), succeeded };
        self.requests.lock().unwrap_or_else(PoisonError::into_inner).push(request);
    }
}
