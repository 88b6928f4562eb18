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

/// The client runs on the second node. Returns the shares of a Service on the first two nodes, of one on all three, and
/// of DNS. `lose` takes the first node away.
pub fn measure(
    application: &Application,
    nodes: [&str; 3],
    lose: impl FnOnce() -> Result<()>,
) -> Result<[Share; 3]> {
    let pod = |name: &str, node: &str, rest: &str| {
        let options =
            format!(r#"--image=slipway.local/http-echo:1 --overrides={{"spec":{{"nodeName":"{node}"}}}}"#);
        application.kubectl(&format!("run {name} {options} --labels=measured={rest}"))?;
        application.kubectl(&format!("wait pod/{name} --for=condition=Ready --timeout=4m"))
    };
    for (number, (node, labels)) in
        nodes.into_iter().zip([",two=,three=", ",two=,three=", ",three="]).enumerate()
    {
        pod(&format!("server-{number}"), node, labels)?;
    }
    for name in ["two", "three"] {
        application.kubectl(&format!("expose pod server-0 --name={name} --port=8080 --selector={name}="))?;
    }
    pod("client", nodes[1], " -- connect two three")?;
    sleep(Duration::from_secs(5));
    let lost = Timestamp::now().as_millisecond();
    lose()?;
    sleep(Duration::from_secs(46));
    let log = application.kubectl("logs client")?;
    application.kubectl("delete pods,services --selector=measured --wait=false")?;
    let shares = ["two", "three", "dns"].map(|name| {
        let lines = log.lines().filter_map(|line| line.strip_prefix(name)?.trim().split_once(' '));
        let lines =
            lines.filter(|(start, _)| start.parse().is_ok_and(|start: i64| WINDOW.contains(&(start - lost))));
        lines.fold(Share(0, 0), |Share(good, all), (_, outcome)| {
            Share(good + u32::from(outcome == "true"), all + 1)
        })
    });
    ensure!(shares.iter().all(|share| share.1 > 100), "too few attempts: {shares:?}");
    Ok(shares)
}
