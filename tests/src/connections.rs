//! Measures new connections to Services while a node is lost, and before Kubernetes knows.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use jiff::Timestamp;

use crate::api::Client;
use crate::application::Application;
use crate::cluster::Cluster;

/// Milliseconds after the loss. Kubernetes marks the Node after 40 to 55 s.
const WINDOW: std::ops::Range<i64> = 5_000..40_000;

/// The attempts that succeeded within 5 s, and all attempts.
#[derive(Debug, Clone, Copy)]
pub struct Share(pub u32, pub u32);

impl Share {
    pub fn percent(self) -> f64 {
        100.0 * f64::from(self.0) / f64::from(self.1)
    }
}

/// For kernels and address families with which no test loses a node. flannel only logs a refusal of its rules.
pub fn check_rules(cluster: &Cluster, node: &str) -> Result<()> {
    let log = Client::admin(&cluster.files()).text(&["logs", "flannel", "--node", node])?;
    ensure!(log.contains(", mtu ") && !log.contains("may go to unreachable nodes"), "{log}");
    Ok(())
}

/// The pods `server-0` to `server-2`. The Service `two` has the first two of them, and `three` has all.
#[derive(Debug)]
pub struct Servers<'a>(&'a Application);

impl<'a> Servers<'a> {
    pub fn start(application: &'a Application, nodes: [&str; 3]) -> Result<Self> {
        let servers = Self(application);
        for (number, (node, labels)) in
            nodes.into_iter().zip([",two=,three=", ",two=,three=", ",three="]).enumerate()
        {
            servers.pod(&format!("server-{number}"), node, labels)?;
        }
        for name in ["two", "three"] {
            application
                .kubectl(&format!("expose pod server-0 --name={name} --port=8080 --selector={name}="))?;
        }
        Ok(servers)
    }

    /// Starts a pod that connects to these Services again and again, and sends DNS queries.
    pub fn client(&self, name: &str, node: &str, services: &str) -> Result<()> {
        self.pod(name, node, &format!(" -- connect {services}"))
    }

    /// Each pod has its name as the label `measured`.
    fn pod(&self, name: &str, node: &str, rest: &str) -> Result<()> {
        let options =
            format!(r#"--image=slipway.local/http-echo:1 --overrides={{"spec":{{"nodeName":"{node}"}}}}"#);
        self.0.kubectl(&format!("run {name} {options} --labels=measured={name}{rest}"))?;
        self.0.kubectl(&format!("wait pod/{name} --for=condition=Ready --timeout=4m")).map(drop)
    }

    /// Calls `lose`, and deletes all pods afterwards. Returns a share for each pair of a client and a Service or `dns`.
    pub fn measure<const N: usize>(
        self,
        pairs: [(&str, &str); N],
        lose: impl FnOnce() -> Result<()>,
    ) -> Result<[Share; N]> {
        sleep(Duration::from_secs(5));
        let lost = Timestamp::now().as_millisecond();
        lose()?;
        sleep(Duration::from_secs(46));
        let mut shares = [Share(0, 0); N];
        for (share, (client, target)) in shares.iter_mut().zip(pairs) {
            *share = count(&self.0.kubectl(&format!("logs {client}"))?, target, lost);
        }
        self.0.kubectl("delete pods,services --selector=measured --wait=false")?;
        ensure!(shares.iter().all(|share| share.1 > 100), "too few attempts: {shares:?}");
        Ok(shares)
    }
}

fn count(log: &str, target: &str, lost: i64) -> Share {
    let lines = log.lines().filter_map(|line| line.strip_prefix(target)?.trim().split_once(' '));
    let lines =
        lines.filter(|(start, _)| start.parse().is_ok_and(|start: i64| WINDOW.contains(&(start - lost))));
    lines.fold(Share(0, 0), |Share(good, all), (_, outcome)| {
        Share(good + u32::from(outcome == "true"), all + 1)
    })
}
