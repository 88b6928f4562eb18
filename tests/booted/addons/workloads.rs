//! Ten machines with all add-ons, and the examples of docs/configure/workloads.md on them.

use std::net::Ipv6Addr;

use anyhow::{Context, Result, ensure};
use e2e::cluster::Cluster;
use e2e::policies::{self, SHORT, refused};
use e2e::wait::{self, TIMEOUT};
use e2e::{cli, echo, postgres, shared};
use libtest_mimic::{Failed, Trial};

use super::{services, volumes};

const PAGE: &str = include_str!("../../../docs/configure/workloads.md");
const ADDONS: &str = r#"
[addons.nfs]
server = "10.96.0.200"
path = "/exports"

[addons.metallb]
addresses = ["10.77.0.240-10.77.0.250"]
"#;

pub fn on_cluster(test: fn(&Cluster) -> Result<()>) -> Result<(), Failed> {
    let boot = || {
        let description = format!("{}{ADDONS}", include_str!("../../../profiles/examples/ha.toml"));
        let cluster = Cluster::boot_with(&description, &["--driver", &cli::driver(), "--timeout", "900"])?;
        cluster.apply(services::WEB)?;
        cluster.kubectl(&["rollout", "status", "deployment/web", "--timeout=5m"])?;
        postgres::start(&cluster)?;
        cluster.apply(volumes::OBJECTS)?;
        Ok(cluster)
    };
    shared::run(module_path!(), boot, test)
}

pub fn trials() -> Vec<Trial> {
    let trial = |name: &str, test: fn(&Cluster) -> Result<()>| {
        Trial::test(format!("addons::workloads::{name}"), move || on_cluster(test))
    };
    let policy = |cluster: &Cluster| cluster.apply(echo::PODS).and_then(|()| policies::ingress(cluster));
    vec![
        trial("a_policy_allows_only_the_pods_that_it_names", policy),
        trial("a_policy_knows_the_ports_of_sidecars_and_holds_for_link_local_addresses", sidecar),
        trial("bird_learns_the_address_of_a_service_from_both_workers", bgp),
        trial("the_commands_and_objects_of_the_docs_work", documented),
    ]
}

/// The page's blocks of code in a language.
fn blocks(language: &str) -> impl Iterator<Item = &'static str> {
    PAGE.split("```").skip(1).step_by(2).filter_map(move |block| block.strip_prefix(language))
}

fn bgp(cluster: &Cluster) -> Result<()> {
    let peer = blocks("yaml").find(|block| block.contains("BGPPeer")).context("the docs have no BGPPeer")?;
    cluster.apply(include_str!("bird.yaml"))?;
    cluster.pod_ready("bird", TIMEOUT)?;
    cluster.apply(&peer.replace("10.77.0.1,", "10.77.0.31,"))?;
    wait::until("BIRD has a route through each worker", TIMEOUT, || {
        let routes = cluster.kubectl(&["exec", "bird", "--", "birdcl", "-s", "/socket", "show", "route"])?;
        ensure!(
            ["198.51.100.", "via 10.77.0.41", "via 10.77.0.42"].iter().all(|part| routes.contains(part)),
            "{routes}"
        );
        Ok(())
    })
}

fn documented(cluster: &Cluster) -> Result<()> {
    cluster.kubectl(&["create", "namespace", "monitoring"])?;
    cluster.kubectl(&["delete", "service", "web", "--ignore-not-found"])?;
    for line in blocks("sh").flat_map(str::lines).map(str::trim).filter(|line| !line.is_empty()) {
        let command = line.strip_prefix("kubectl ").with_context(|| format!("no test runs {line:?}"))?;
        wait::until(line, TIMEOUT, || cluster.kubectl(&command.split(' ').collect::<Vec<_>>()))?;
    }
    blocks("yaml").filter(|block| block.contains("apiVersion")).try_for_each(|objects| cluster.apply(objects))
}

/// Needs the image `storage:1`.
fn sidecar(cluster: &Cluster) -> Result<()> {
    cluster.apply(include_str!("sidecar.yaml"))?;
    let guarded = cluster.pod_ready("guarded", TIMEOUT)?;
    cluster.pod_ready("stranger", TIMEOUT)?;
    let address = guarded["status"]["podIP"].as_str().context("the pod has no address")?;
    let ask = |pod: &[&str], host: &str| {
        cluster.kubectl(
            &[&["exec"], pod, &["--", "/http-echo", "get", &format!("http://{host}:8080/")]].concat(),
        )
    };
    wait::until("the friend reaches the named port", SHORT, || ask(&["friend"], address))?;

    let addresses = cluster.kubectl(&["exec", "guarded", "--", "/usr/bin/cat", "/proc/net/if_inet6"])?;
    let digits = addresses.split_whitespace().find(|word| word.starts_with("fe80"));
    let digits = digits.with_context(|| format!("the pod has no link-local address: {addresses}"))?;
    let link_local = format!("[{}%25eth0]", Ipv6Addr::from(u128::from_str_radix(digits, 16)?));
    ask(&["guarded", "--container=sidecar"], &link_local)?;
    for host in [address, &link_local] {
        refused(ask(&["stranger"], host)).with_context(|| format!("the stranger asks {host}"))?;
    }
    cluster.kubectl(&["delete", "pod", "guarded", "friend", "stranger"]).map(drop)
}
