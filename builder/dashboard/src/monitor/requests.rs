//! Requests per second to the Kubernetes API, from the API servers' metrics.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Each answer comes from one API server, chosen by the load balancer.
const SEEN_WITHIN: Duration = Duration::from_secs(120);

#[derive(Debug, Default)]
pub struct Requests {
    /// By start time, which tells API servers apart.
    servers: BTreeMap<String, Server>,
}

#[derive(Debug)]
struct Server {
    at: Instant,
    count: f64,
    per_second: Option<f64>,
}

impl Requests {
    /// Reads `metrics` of an API server.
    pub fn add(&mut self, metrics: &str, now: Instant) {
        let value = |line: &str| line.rsplit(' ').next()?.parse::<f64>().ok();
        let started = metrics.lines().find_map(|line| line.strip_prefix("process_start_time_seconds "));
        let Some(started) = started else { return };
        let lines = metrics.lines().filter(|line| line.starts_with("apiserver_request_total{"));
        let count: f64 = lines.filter_map(value).sum();
        let before = self.servers.get(started);
        let per_second = before.map(|server| {
            let passed = now.duration_since(server.at).as_secs_f64().max(1.0);
            (count - server.count).max(0.0) / passed
        });
        self.servers.insert(started.to_owned(), Server { at: now, count, per_second });
        self.servers.retain(|_, server| now.duration_since(server.at) < SEEN_WITHIN);
    }

    pub fn per_second(&self, now: Instant) -> Option<f64> {
        let current = self.servers.values().filter(|server| now.duration_since(server.at) < SEEN_WITHIN);
        current.filter_map(|server| server.per_second).reduce(|sum, one| sum + one)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_of_several_api_servers_are_added() {
        let metrics = |started: &str, count: u32| {
            format!(
                "apiserver_request_total{{code=\"200\",verb=\"GET\"}} {count}\napiserver_request_total{{code=\"500\"}} 1\n\
                 apiserver_request_total_other 7\nprocess_start_time_seconds {started}\n"
            )
        };
        let mut requests = Requests::default();
        let begin = Instant::now();
        let at = |seconds| begin + Duration::from_secs(seconds);
        requests.add(&metrics("1.5e+09", 100), at(0));
        assert_eq!(requests.per_second(at(0)), None);
        requests.add(&metrics("1.6e+09", 1000), at(10));
        requests.add(&metrics("1.5e+09", 300), at(20));
        requests.add(&metrics("1.6e+09", 1050), at(20));
        assert_eq!(requests.per_second(at(20)), Some(15.0));
        // One of them has stopped.
        requests.add(&metrics("1.6e+09", 1050), at(145));
        assert_eq!(requests.per_second(at(145)), Some(0.0));
        assert_eq!(requests.per_second(at(400)), None);
    }
}
