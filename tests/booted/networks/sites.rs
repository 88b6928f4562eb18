//! Boots the sites of `profiles/examples`, and changes their networks.

use anyhow::{Context, Result, ensure};
use e2e::api::Client;
use e2e::cluster::Cluster;
use e2e::descriptions::example;
use e2e::echo::{self, get};
use e2e::etcd::members_ready;
use e2e::failover::owner_among;
use e2e::nodes::link_with;
use e2e::outage::Gaps;
use e2e::wait::{self, TIMEOUT};
use e2e::{changes, cli, shared};
use libtest_mimic::Trial;

const SERVERS: [&str; 3] = ["s1", "s2", "s3"];

pub fn trials() -> Vec<Trial> {
    let office = |name: &str, test: fn(&Cluster) -> Result<()>| {
        Trial::test(format!("networks::sites::office::{name}"), move || {
            shared::run(module_path!(), || with_pods("office"), test)
        })
    };
    let alone =
        |name: &str, test: fn() -> Result<()>| shared::alone(&format!("networks::sites::{name}"), test);
    vec![
        office("pods_etcd_storage_and_the_node_api_use_their_vlans", separate_networks),
        office("a_change_that_cuts_a_machine_off_undoes_itself", |cluster| {
            undone(cluster, "vlan = 30", "do not work")
        }),
        office("a_change_that_cuts_off_only_etcd_undoes_itself", |cluster| {
            undone(cluster, "vlan = 20", "etcd member")
        }),
        office("bond_mtu_and_routes_change_without_a_reboot", changed),
        alone("pods_in_two_racks_reach_each_other", racks),
        alone("two_servers_and_a_small_one_survive_the_loss_of_a_server", two_servers),
        alone("servers_at_home_come_up_by_dhcp", || with_pods("home").map(drop)),
        alone("three_stacked_vms_share_their_address", || {
            lose_owner(&boot(&example("proxmox")?)?, &["cp1", "cp2", "cp3"])
        }),
        alone("servers_for_cilium_wait_for_their_plugin", cilium),
    ]
}

fn boot(description: &str) -> Result<Cluster> {
    Cluster::boot_with(description, &["--driver", &cli::driver(), "--timeout", "900"])
}

/// Boots an example, and waits until a pod on s2 reaches one on s1.
fn with_pods(name: &str) -> Result<Cluster> {
    let cluster = boot(&example(name)?)?;
    let pods = echo::PODS.replace("nodeName: w", "nodeName: s");
    wait::until("the pods exist", TIMEOUT, || cluster.apply(&pods))?;
    get(&cluster, "http://echo/")?;
    Ok(cluster)
}

fn separate_networks(cluster: &Cluster) -> Result<()> {
    let client = Client::admin(&cluster.files());
    for (address, name, mtu) in [
        ("10.10.0.11/24", "vlan-machines", 1500),
        ("10.20.0.11/24", "vlan-storage", 9000),
        (".0/32", "flannel.1", 8950),
    ] {
        let link = link_with(&client, "s1", address)?;
        ensure!(link["name"] == name && link["mtu"] == mtu, "{link}");
    }
    let node = cluster.get(&["node", "s1"])?;
    ensure!(node["metadata"]["annotations"]["flannel.alpha.coreos.com/public-ip"] == "10.20.0.11", "{node}");
    get(cluster, &format!("http://echo/?jumbo={}", "a".repeat(30_000)))?;
    members_ready(&client, &SERVERS)?;
    // A server in the storage network sees the pod's machine at its address there.
    let server = r#"--overrides={"spec":{"nodeName":"s1","hostNetwork":true}}"#;
    cluster.kubectl(&["run", "storage", "--image=slipway.local/http-echo:1", server])?;
    get(cluster, "http://10.20.0.11:8080/")?;
    wait::until("the server logs the request", TIMEOUT, || {
        let log = cluster.kubectl(&["logs", "storage"])?;
        ensure!(log.contains("10.20.0.12:"), "{log}");
        Ok(())
    })?;
    let fetch = |url: &str| {
        cluster
            .kubectl(&["exec", "client", "--", "/http-echo", "get", url])
            .unwrap_or_else(|error| error.to_string())
    };
    for (url, expected) in [
        ("http://10.20.0.11:2381/livez", "ok"),
        ("http://10.10.0.11:2381/livez", "refused"),
        ("https://10.10.0.11:7443/", "deadline"),
    ] {
        let answer = fetch(url);
        ensure!(answer.contains(expected), "{url}: {answer}");
    }
    Ok(())
}

/// Moves a network to a VLAN that the switch does not have.
fn undone(cluster: &Cluster, vlan: &str, reason: &str) -> Result<()> {
    changes::describe(cluster, &example("office")?.replace(vlan, "vlan = 99"))?;
    let printed = changes::change(cluster, &["apply"]).err().context("the change was kept")?.to_string();
    ensure!(
        printed.contains(reason) && printed.matches("has returned to the old ones").count() == 1,
        "{printed}"
    );
    let client = Client::admin(&cluster.files());
    members_ready(&client, &SERVERS)?;
    for server in SERVERS {
        let status = client.reply(server, &["status"])?;
        ensure!(status["config_serial"] == 1, "{status}");
    }
    get(cluster, "http://echo/").map(drop)
}

fn changed(cluster: &Cluster) -> Result<()> {
    let description = example("office")?
        .replace("802.3ad", "active-backup")
        .replace("9000", "8000")
        .replace("10.31.", "10.32.");
    changes::describe(cluster, &description)?;
    let printed = changes::change(cluster, &["apply"])?;
    ensure!(printed.matches("uses config").count() == SERVERS.len(), "{printed}");
    let client = Client::admin(&cluster.files());
    let routes = client.reply("s1", &["network"])?["routes"].to_string();
    ensure!(routes.contains("10.32.0.0/24") && !routes.contains("10.31.0.0/24"), "{routes}");
    ensure!(link_with(&client, "s1", ".0/32")?["mtu"] == 7950, "flannel has its old MTU");
    changes::describe(cluster, &description.replace("8000", "8500"))?;
    changes::change(cluster, &["apply"])?;
    ensure!(link_with(&client, "s1", ".0/32")?["mtu"] == 8450, "flannel has not raised its MTU");
    owner_among(cluster, &SERVERS)?;
    get(cluster, "http://echo/").map(drop)
}

fn racks() -> Result<()> {
    let cluster = with_pods("racks")?;
    let client = Client::admin(&cluster.files());
    let routes = client.reply("s2", &["network"])?["routes"].to_string();
    ensure!(routes.contains("\"10.2.0.1\"") && !routes.contains("10.1.0."), "{routes}");
    members_ready(&client, &SERVERS).map(drop)
}

fn two_servers() -> Result<()> {
    let three = example("three")?;
    let (before, after) = three.rsplit_once("\"single\"").context("the example has no such role")?;
    lose_owner(&boot(&format!("{before}\"etcd\"{after}"))?, &["s1", "s2"])
}

fn lose_owner(cluster: &Cluster, servers: &[&str]) -> Result<()> {
    let lost = owner_among(cluster, servers)?;
    Gaps::during(cluster, || cluster.power("kill", lost))?
        .check("the machine with the address lost its power")
}

fn cilium() -> Result<()> {
    let cluster = boot(&example("cilium")?)?;
    wait::until("three nodes wait for a plugin", TIMEOUT, || {
        let nodes = cluster.get(&["nodes"])?.to_string();
        ensure!(nodes.matches("cni plugin not initialized").count() == SERVERS.len(), "{nodes}");
        Ok(())
    })
}
