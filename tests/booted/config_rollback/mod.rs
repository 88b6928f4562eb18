//! Configs that break a program, on three machines for everything. The tests share the cluster.

use std::fs;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use e2e::api::Client;
use e2e::changes::{change, describe};
use e2e::cli::{self, text};
use e2e::cluster::Cluster;
use e2e::process::Process;
use e2e::shared;
use e2e::three_nodes::{self, MACHINES};
use e2e::wait::{self, TIMEOUT};
use libtest_mimic::Trial;
use serde::Deserialize;
use serde_json::Value;

const BAD_KUBELET: &str = "config.kubelet.cpuManagerPolicy = 'fast'";

#[derive(Deserialize)]
struct Cases {
    case: Vec<Case>,
}

#[derive(Deserialize)]
struct Case {
    setting: String,
    error: String,
    #[serde(default)]
    file: String,
}

pub fn trials() -> Vec<Trial> {
    let trial = |name: &str, test: fn(&Cluster) -> Result<()>| {
        Trial::test(format!("config_rollback::{name}"), move || {
            shared::run(module_path!(), three_nodes::boot, test)
        })
    };
    vec![
        trial("a_machine_rolls_back_without_the_command_and_after_a_power_cut", unattended),
        trial("a_config_repairs_a_machine_that_has_booted_with_a_bad_one", repaired),
        trial("the_policy_of_the_cpu_manager_changes_both_ways", cpu_manager),
        trial("a_label_restarts_no_program", label),
        trial("bad_flags_reach_one_machine", |cluster| bad_values(cluster, "flags.")),
        trial("bad_config_fields_reach_one_machine", |cluster| bad_values(cluster, "config.")),
        trial("bad_files_reach_one_machine", |cluster| bad_values(cluster, "files.")),
        trial("bad_sysctls_reach_one_machine", |cluster| bad_values(cluster, "system.")),
    ]
}

fn set(cluster: &Cluster, setting: &str) -> Result<()> {
    describe(cluster, &format!("{setting}\n{}", three_nodes::description()))
}

fn status(cluster: &Cluster, machine: &str) -> Result<Value> {
    Client::admin(&cluster.files()).reply(machine, &["status"])
}

/// Changes when a machine uses another config, or reboots.
fn marks(cluster: &Cluster) -> Result<Vec<Value>> {
    let mark = |machine| {
        let reply = Client::admin(&cluster.files()).reply(machine, &["services"])?;
        let pki = reply["services"].as_array().into_iter().flatten().find(|service| service["name"] == "pki");
        Ok(pki.context("finding the pki agent")?["since_ms"].clone())
    };
    MACHINES.into_iter().map(mark).collect()
}

fn bad_values(cluster: &Cluster, section: &str) -> Result<()> {
    let Cases { case: cases } = toml::from_str(include_str!("bad_values.toml"))?;
    let mut failed = Vec::new();
    for case in cases.iter().filter(|case| case.setting.starts_with(section)) {
        if let Err(error) = bad_value(cluster, case) {
            failed.push(format!("{}: {error:#}", case.setting));
        }
    }
    ensure!(failed.is_empty(), "{}", failed.join("\n"));
    Ok(())
}

fn bad_value(cluster: &Cluster, Case { setting, error, file }: &Case) -> Result<()> {
    three_nodes::healthy(cluster)?;
    fs::write(cluster.files().join("bad.yaml"), file)?;
    set(cluster, setting)?;
    let (before, started) = (marks(cluster)?, Instant::now());
    let output = cli::attempt(["cluster", "apply", &text(&cluster.files())])?;
    three_nodes::healthy(cluster)?;
    let seconds = started.elapsed().as_secs();
    let affected = before.iter().zip(marks(cluster)?).filter(|(before, after)| *before != after).count();
    let printed = String::from_utf8_lossy(&output.stdout);
    let lines = printed.lines().skip_while(|line| !line.contains("has rolled config"));
    let message = lines.take_while(|line| !line.contains("keeps config")).collect::<Vec<_>>().join(" ");
    println!("bad value: {setting} | {affected} affected | healthy after {seconds} s | {message}");
    ensure!(!output.status.success() && affected == 1, "{affected} machines are affected: {printed}");
    ensure!(message.contains(error), "{printed}{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Kills `apply` as soon as a machine has the config on trial. Returns the machine, and its config before.
fn abandon(cluster: &Cluster) -> Result<(&'static str, Value)> {
    three_nodes::healthy(cluster)?;
    let serial = status(cluster, "s1")?["config_serial"].take();
    set(cluster, BAD_KUBELET)?;
    let _apply = Process(cli::command(["cluster", "apply", &text(&cluster.files())])?.spawn()?);
    wait::until("a machine has the config on trial", TIMEOUT, || {
        let is_tried =
            |machine: &&str| status(cluster, machine).is_ok_and(|it| it["config_trial"]["phase"] == "trial");
        Ok((MACHINES.into_iter().find(is_tried).context("none has")?, serial.clone()))
    })
}

fn unattended(cluster: &Cluster) -> Result<()> {
    let rolled_back = |machine: &str, serial: &Value, reason: &str| {
        wait::until("the machine has rolled back", TIMEOUT, || {
            let status = status(cluster, machine)?;
            ensure!(
                status["config_trial"]["phase"] == "rolled_back" && status["config_serial"] == *serial,
                "{status}"
            );
            ensure!(status["alarms"].to_string().contains(reason), "{status}");
            Ok(())
        })?;
        three_nodes::healthy(cluster)
    };
    let (machine, serial) = abandon(cluster)?;
    rolled_back(machine, &serial, "kubelet fails again and again")?;
    let (machine, serial) = abandon(cluster)?;
    cluster.power("kill", machine)?;
    cluster.wait_until_off(machine, TIMEOUT)?;
    cluster.power("start", machine)?;
    rolled_back(machine, &serial, "power cut")
}

fn repaired(cluster: &Cluster) -> Result<()> {
    set(cluster, "config.kubelet.topologyManagerPolicy = 'best'")?;
    let printed = change(cluster, &["apply"]).err().context("the config was kept")?.to_string();
    let is_untouched = |machine: &&str| printed.contains(&format!("{machine}: keeps config"));
    let machine = MACHINES.into_iter().find(is_untouched).context(printed.clone())?;
    let config = text(&cluster.files().join(format!("machines/{machine}.slipway")));
    cluster.power("stop", machine)?;
    cli::run(["lab", "machine", "start", &format!("{}/{machine}", cluster.lab()), "--config", &config])?;
    wait::until("the kubelet fails", TIMEOUT, || {
        let alarms = status(cluster, machine)?["alarms"].take();
        ensure!(alarms.to_string().contains("times"), "{alarms}");
        Ok(())
    })?;
    set(cluster, "")?;
    change(cluster, &["apply"])?;
    three_nodes::healthy(cluster)
}

fn cpu_manager(cluster: &Cluster) -> Result<()> {
    let shared_cpus = "config.kubelet = { cpuManagerPolicy = 'static', kubeReserved = { cpu = '100m' } }";
    for (setting, policy) in [(shared_cpus, "static"), ("", "none")] {
        set(cluster, setting)?;
        change(cluster, &["apply"])?;
        let config = cluster.kubectl(&["get", "--raw", "/api/v1/nodes/s1/proxy/configz"])?;
        ensure!(config.contains(&format!(r#""cpuManagerPolicy":"{policy}""#)), "{config}");
    }
    three_nodes::healthy(cluster)
}

fn label(cluster: &Cluster) -> Result<()> {
    let role = "role = \"single\"";
    describe(
        cluster,
        &three_nodes::description().replace(role, &format!("{role}\nlabels = {{ disk = 'ssd' }}")),
    )?;
    let started = Instant::now();
    let printed = change(cluster, &["apply"])?;
    println!("a label on three machines: {:.1} s", started.elapsed().as_secs_f64());
    ensure!(
        printed.matches("uses config").count() == MACHINES.len() && !printed.contains("restarted"),
        "{printed}"
    );
    wait::until("all Nodes have the label", TIMEOUT, || {
        let nodes = cluster.kubectl(&["get", "nodes", "--selector=disk=ssd", "--output=name"])?;
        ensure!(nodes.lines().count() == MACHINES.len(), "{nodes}");
        Ok(())
    })?;
    set(cluster, "")?;
    change(cluster, &["apply"]).map(drop)
}
