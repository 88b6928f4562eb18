//! The node API with its verbs and roles, on the shared cluster.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use e2e::api::{Client, FOREIGN_CA};
use e2e::cli;
use e2e::metrics::scrape;
use e2e::wait::{self, TIMEOUT};
use libtest_mimic::Trial;
use serde_json::Value;

use super::{Shared, on_cluster};

/// Names and roles in the order of the cluster description.
const MACHINES: [(&str, &str); 5] =
    [("lb1", "lb"), ("etcd1", "etcd"), ("cp1", "control-plane"), ("w1", "worker"), ("w2", "worker")];
/// Tests stop services on this machine.
const WORKER: &str = "w2";
const WORKER_ADDRESS: &str = "10.77.0.14/24";

pub fn trials() -> Vec<Trial> {
    let trial = |name: &str, test: fn(&Shared) -> Result<()>| {
        Trial::test(format!("cluster::node_api::{name}"), move || on_cluster(test))
    };
    vec![
        trial("all_machines_are_up_with_all_services", up),
        trial("services_are_listed_with_state_and_usage", services),
        trial("processes_mounts_disks_and_networks_are_listed", system),
        trial("boot_times_contain_each_service_in_order", boot),
        trial("the_running_config_contains_no_secrets", config),
        trial("logs_of_services_and_the_kernel_can_be_searched", logs),
        trial("prometheus_can_parse_the_metrics", metrics),
        trial("stopped_and_restarted_services_are_explained_and_recorded", stop_and_start),
        trial("health_fails_while_a_service_is_stopped", health),
        trial("commands_that_change_machines_need_a_target", targets),
        trial("a_held_service_does_not_change_until_it_is_released", hold),
        trial("only_allowed_signals_reach_a_service", signal),
        trial("foreign_and_expired_certificates_are_refused", certificates),
        trial("readers_and_operators_cannot_reboot_a_machine", roles),
        trial("stopped_machines_do_not_delay_the_replies_of_others", stopped_machines),
    ]
}

fn admin(shared: &Shared) -> Client {
    Client::admin(&shared.cluster.files())
}

fn text<'a>(value: &'a Value, field: &str) -> Result<&'a str> {
    value[field].as_str().with_context(|| format!("{field} is {}", value[field]))
}

fn up(shared: &Shared) -> Result<()> {
    let client = admin(shared);
    let versions = client.results(&["version"])?;
    ensure!(versions.len() == MACHINES.len(), "{versions:?}");
    for (answer, (machine, role)) in versions.iter().zip(MACHINES) {
        let reply = &answer["reply"];
        ensure!(answer["machine"] == machine && reply["machine"] == machine, "{answer}");
        ensure!(reply["role"] == role && reply["api"] == "v1", "{reply}");
        ensure!(text(reply, "kernel")?.contains('.') && !text(reply, "slipway")?.is_empty(), "{reply}");
    }
    // Earlier tests have killed services and rebooted a machine.
    wait::until("all machines are up with all services", TIMEOUT, || {
        let statuses = client.results(&["status"])?;
        for (answer, (_, role)) in statuses.iter().zip(MACHINES) {
            let reply = &answer["reply"];
            ensure!(reply["role"] == role && reply["stage"] == "up", "{answer}");
            ensure!(reply["services_good"] == reply["services_wanted"], "{answer}");
            ensure!(reply["memory"]["total_bytes"].as_u64() > reply["memory"]["available_bytes"].as_u64());
        }
        Ok(())
    })?;
    let table = client.text(&["status"])?;
    for (machine, role) in MACHINES {
        let row = table.lines().find(|line| line.starts_with(machine));
        ensure!(row.is_some_and(|row| row.contains(role) && row.contains(" up ")), "{table}");
    }
    Ok(())
}

fn health(shared: &Shared) -> Result<()> {
    let client = admin(shared);
    client.text(&["health", "--wait"])?;
    let fails = |check: &str, machine: &str| {
        let output = client.attempt(&["health"])?;
        let expected = [check, "FAILED", &format!("{machine}:")];
        let printed = String::from_utf8_lossy(&output.stdout);
        let has_failed = printed.lines().any(|line| line.split_whitespace().take(3).eq(expected));
        ensure!(output.status.code() == Some(1) && has_failed, "{output:?}");
        Ok(())
    };
    for (machine, name, check) in [(WORKER, "kubelet", "machines"), ("etcd1", "etcd", "etcd")] {
        client.text(&["services", "stop", name, "--node", machine])?;
        // etcd still answers while it shuts down.
        let outcome = fails("machines", machine).and_then(|()| {
            wait::until(&format!("the check of {check} fails"), TIMEOUT, || fails(check, machine))
        });
        client.text(&["services", "start", name, "--node", machine])?;
        outcome?;
        client.text(&["health", "--wait"])?;
    }
    // CoreDNS stays ready and accepts connections, but queries go nowhere.
    let send_udp_to = |port: u16| {
        let patch = serde_json::json!([
            { "op": "test", "path": "/spec/ports/0/protocol", "value": "UDP" },
            { "op": "replace", "path": "/spec/ports/0/targetPort", "value": port },
        ]);
        shared.cluster.kubectl(&[
            "patch",
            "-nkube-system",
            "service/kube-dns",
            "--type=json",
            "-p",
            &patch.to_string(),
        ])
    };
    send_udp_to(9)?;
    let outcome = wait::until("the check of DNS fails", TIMEOUT, || fails("dns", WORKER));
    send_udp_to(53).and(outcome)?;
    client.text(&["health", "--wait"]).map(drop)
}

fn service(client: &Client, machine: &str, name: &str) -> Result<Value> {
    let reply = client.reply(machine, &["services"])?;
    let services = reply["services"].as_array().context("the reply has no services")?;
    services.iter().find(|service| service["name"] == name).cloned().with_context(|| format!("no {name}"))
}

fn wait_for_state(client: &Client, name: &str, state: &str) -> Result<Value> {
    wait::until(&format!("{name} is {state}"), TIMEOUT, || {
        let found = service(client, WORKER, name)?;
        ensure!(found["state"] == state, "it is {found}");
        Ok(found)
    })
}

fn services(shared: &Shared) -> Result<()> {
    let client = admin(shared);
    for (machine, name) in
        [("lb1", "haproxy"), ("etcd1", "etcd"), ("cp1", "kube-apiserver"), ("w1", "kubelet")]
    {
        let found = service(&client, machine, name)?;
        ensure!(found["state"] == "ready" && found["wanted"] == true && found["held"] == false, "{found}");
        ensure!(found["pid"].as_u64() > Some(1) && found["starts"].as_u64() >= Some(1), "{found}");
        ensure!(found["usage"]["memory_bytes"].as_u64() > Some(1 << 20), "{found}");
        ensure!(found["usage"]["cpu_us"].as_u64() > Some(0), "{found}");
        let chain = client.reply(machine, &["explain", name])?;
        ensure!(chain["lines"][0].as_str().is_some_and(|line| line.starts_with(name)), "{chain}");
    }
    // An earlier test has killed etcd.
    wait::until("etcd is ready again", TIMEOUT, || {
        let etcd = service(&client, "etcd1", "etcd")?;
        ensure!(etcd["starts"].as_u64() >= Some(2) && etcd["state"] == "ready", "{etcd}");
        ensure!(text(&etcd, "last_end")?.contains("signal 9"), "{etcd}");
        Ok(())
    })?;
    Ok(())
}

fn system(shared: &Shared) -> Result<()> {
    let client = admin(shared);
    let etcd = service(&client, "etcd1", "etcd")?;
    let reply = client.reply("etcd1", &["processes"])?;
    let processes = reply["processes"].as_array().context("no list of processes")?;
    let with_pid = |pid: &Value| processes.iter().find(|process| &process["pid"] == pid);
    let init = with_pid(&1.into()).context("no process 1")?;
    ensure!(init["parent"] == 0 && init["service"].is_null(), "{init}");
    let own = with_pid(&etcd["pid"]).context("etcd's process is not listed")?;
    ensure!(own["service"] == "etcd" && text(own, "command")?.contains("/usr/bin/etcd"), "{own}");

    let reply = client.reply(WORKER, &["mounts"])?;
    let mounts = reply["mounts"].as_array().context("no list of mounts")?;
    let at = |target: &str| mounts.iter().find(|mount| mount["target"] == target);
    let root = at("/").context("nothing is mounted at /")?;
    ensure!(text(root, "options")?.split(',').any(|word| word == "ro"), "{root}");
    let var = at("/var").context("nothing is mounted at /var")?;
    ensure!(var["available_bytes"].as_u64() > Some(0), "{var}");
    ensure!(var["size_bytes"].as_u64() > var["available_bytes"].as_u64(), "{var}");

    let reply = client.reply(WORKER, &["disks"])?;
    let disks = reply["disks"].as_array().context("no list of disks")?;
    let parts = disks.iter().flat_map(|disk| disk["partitions"].as_array().into_iter().flatten());
    ensure!(disks.iter().all(|disk| disk["size_bytes"].as_u64() > Some(0)), "{reply}");
    ensure!(parts.count() > 0, "no disk has partitions: {reply}");

    let reply = client.reply(WORKER, &["network"])?;
    let links = reply["links"].as_array().context("no list of links")?;
    let addresses = |link: &Value| link["addresses"].as_array().cloned().unwrap_or_default();
    ensure!(links.iter().any(|link| addresses(link).contains(&WORKER_ADDRESS.into())), "{reply}");
    ensure!(reply["resolvers"][0] == "10.77.0.1" && reply["lease"].is_null(), "{reply}");
    let routes = reply["routes"].as_array().context("no list of routes")?;
    ensure!(routes.iter().any(|route| route["gateway"] == "10.77.0.1"), "{reply}");
    ensure!(routes.iter().any(|route| route["destination"] == "fe80::/64"), "no route of IPv6: {reply}");
    // w1 uses DHCP.
    let leased = client.reply("w1", &["network"])?;
    ensure!(text(&leased["lease"], "address")?.starts_with("10.77.0.13/"), "{leased}");
    ensure!(leased["lease"]["lifetime_seconds"].as_u64() > Some(0), "{leased}");
    Ok(())
}

fn boot(shared: &Shared) -> Result<()> {
    let client = admin(shared);
    let reply = client.reply("cp1", &["boot-times"])?;
    ensure!(text(&reply, "id")?.len() >= 32, "{reply}");
    let marks = reply["marks"].as_array().context("no marks")?;
    ensure!(marks.iter().any(|mark| mark["name"] == "up" && mark["at_ms"].as_u64() > Some(0)), "{reply}");
    let services = reply["services"].as_array().context("no services")?;
    let stamps =
        |name: &str| services.iter().find(|service| service["name"] == name).map(|s| s["stamps"].clone());
    let api = stamps("kube-apiserver").context("kube-apiserver has no boot times")?;
    let at = |field: &str| api[field].as_u64().with_context(|| format!("{field} of {api}"));
    let steps = ["wanted_ms", "started_ms", "executed_ms", "ready_ms"].map(at);
    let steps: Vec<u64> = steps.into_iter().collect::<Result<_>>()?;
    ensure!(steps.is_sorted(), "{api}");
    // Each service of the critical chain waits for the previous one.
    let chain = reply["critical_chain"].as_array().context("no critical chain")?;
    ensure!(chain.first() == Some(&"devices".into()), "{chain:?}");
    let ready = |name: &Value| stamps(name.as_str()?)?["ready_ms"].as_u64();
    let moments: Vec<Option<u64>> = chain.iter().map(ready).collect();
    ensure!(chain.len() > 3 && moments.is_sorted() && moments[0].is_some(), "{chain:?} at {moments:?}");
    Ok(())
}

fn config(shared: &Shared) -> Result<()> {
    let client = admin(shared);
    let secrets =
        fs::read_to_string(shared.cluster.files().join("secrets.toml")).context("reading the secrets")?;
    // Private keys, tokens and passwords.
    let mut values: Vec<&str> = Vec::new();
    let mut in_key = false;
    for line in secrets.lines() {
        in_key |= line.contains("BEGIN") && line.contains("PRIVATE KEY");
        if line.contains("END") && line.contains("PRIVATE KEY") {
            in_key = false;
        } else if in_key && !line.contains("BEGIN") && line.len() > 20 {
            values.push(line);
        } else if let Some((name, value)) = line.split_once(" = \"")
            && (name.contains("secret") || name.contains("key"))
            && value.len() > 10
        {
            values.push(value.trim_end_matches('"'));
        }
    }
    ensure!(values.len() > 10, "secrets.toml has only {} secrets", values.len());
    for (machine, role) in MACHINES {
        let reply = client.reply(machine, &["config", "running"])?;
        let shown = text(&reply, "text")?;
        ensure!(reply["machine"] == machine && reply["role"] == role && reply["serial"] == 1, "{reply}");
        ensure!(shown.contains("10.244.0.0/16"), "the config of {machine} is incomplete: {shown}");
        ensure!(!shown.contains("PRIVATE KEY"), "the config of {machine} contains a private key");
        for secret in &values {
            ensure!(!shown.contains(secret), "the config of {machine} contains a secret");
        }
    }
    Ok(())
}

fn logs(shared: &Shared) -> Result<()> {
    let client = admin(shared);
    let kernel = client.lines(WORKER, &["dmesg"])?;
    ensure!(
        kernel.iter().any(|line| line["text"].as_str().is_some_and(|text| text.contains("Linux version")))
    );
    ensure!(kernel.iter().all(|line| line["service"] == "kernel" && line["machine"] == WORKER));
    let numbers: Vec<u64> = kernel.iter().filter_map(|line| line["number"].as_u64()).collect();
    ensure!(numbers.windows(2).all(|pair| pair[0] < pair[1]), "the kernel messages are not in order");
    let etcd = client.lines("etcd1", &["logs", "etcd", "--tail", "2"])?;
    ensure!(etcd.len() == 2 && etcd.iter().all(|line| line["service"] == "etcd"), "{etcd:?}");
    let line = text(&etcd[0], "text")?;
    let word: String = line.chars().skip(line.chars().count() / 2).take(12).collect();
    let found = client.lines("etcd1", &["logs", "--grep", &word])?;
    ensure!(found.iter().any(|line| line["number"] == etcd[0]["number"]), "{word:?} is not found: {found:?}");
    let contains = |line: &Value| line["text"].as_str().is_some_and(|text| text.contains(&word));
    ensure!(found.iter().all(contains), "some lines do not contain {word:?}: {found:?}");
    wait::until("the log of etcd's first failure is available", TIMEOUT, || {
        let failed = client.lines("etcd1", &["logs", "etcd", "--failure", "first"])?;
        ensure!(!failed.is_empty() && failed.len() <= 64, "{} lines before the first failure", failed.len());
        Ok(())
    })?;
    let init = client.lines("etcd1", &["logs", "init", "--grep", "etcd"])?;
    ensure!(!init.is_empty(), "PID 1 logged nothing about etcd");
    Ok(())
}

fn metrics(shared: &Shared) -> Result<()> {
    let text = scrape(&shared.cluster, "etcd1")?;
    check_metrics(&text)?;
    let of_etcd = text.lines().filter(|line| line.contains("service=\"etcd\"")).count();
    ensure!(of_etcd > 5, "{of_etcd} samples are about etcd");
    ensure!(text.lines().any(|line| line == "slipway_clock_synchronised 1"), "the clock is not synchronised");
    wait::until("the metrics contain the expiry dates of the kubelet's certificates", TIMEOUT, || {
        let text = scrape(&shared.cluster, WORKER)?;
        for name in ["kubelet-client", "kubelet-server"] {
            let label = format!("certificate=\"pki/{name}\"");
            let row =
                text.lines().find(|line| line.contains(&label)).with_context(|| format!("no {name}"))?;
            let ends: Option<i64> = row.rsplit(' ').next().and_then(|value| value.parse().ok());
            let now = std::time::UNIX_EPOCH.elapsed().context("reading the clock")?.as_secs();
            ensure!(ends > i64::try_from(now).ok(), "{row}");
        }
        Ok(())
    })
}

/// Each sample must belong to the preceding `# TYPE` line.
fn check_metrics(text: &str) -> Result<()> {
    let (mut family, mut kind, mut samples) = ("", "", 0);
    for line in text.lines().filter(|line| !line.is_empty()) {
        if let Some(rest) = line.strip_prefix("# TYPE ") {
            (family, kind) = rest.split_once(' ').with_context(|| format!("{line:?}"))?;
            ensure!(["counter", "gauge", "histogram", "summary"].contains(&kind), "{line:?}");
            ensure!(kind != "counter" || family.ends_with("_total"), "a counter is called {family}");
            continue;
        }
        if line.starts_with("# HELP ") {
            continue;
        }
        let (series, value) = line.rsplit_once(' ').with_context(|| format!("{line:?}"))?;
        let name = series.split('{').next().unwrap_or_default();
        let whole = ["", "_bucket", "_sum", "_count"].map(|suffix| format!("{family}{suffix}"));
        ensure!(whole.contains(&name.to_owned()), "{line:?} does not belong to {family}");
        ensure!(value.parse::<f64>().is_ok(), "{line:?} has no number");
        ensure!(kind != "counter" || value.parse::<f64>().is_ok_and(|value| value >= 0.0), "{line:?}");
        samples += 1;
    }
    ensure!(samples > 50, "{samples} samples");
    Ok(())
}

/// States and causes of the events of a service.
fn events(client: &Client, name: &str, since: u64) -> Result<Vec<(String, String)>> {
    let events = client.lines(WORKER, &["events", name, "--since", &since.to_string()])?;
    let word = |event: &Value, field: &str| event[field].as_str().unwrap_or_default().to_owned();
    Ok(events.iter().map(|event| (word(event, "to"), word(event, "cause"))).collect())
}

/// Runs a command that must change something. Returns the number of the next event.
fn change(client: &Client, words: &[&str]) -> Result<u64> {
    let reply = client.reply(WORKER, words)?;
    ensure!(reply["changes"] == true, "{} changed nothing: {reply}", words.join(" "));
    reply["next_event"].as_u64().context("the reply has no event number")
}

fn stop_and_start(shared: &Shared) -> Result<()> {
    let client = admin(shared);
    let name = "kube-proxy";
    let before = wait_for_state(&client, name, "ready")?;
    let since = change(&client, &["services", "stop", name])?;
    let off = wait_for_state(&client, name, "off")?;
    ensure!(off["pid"].is_null() && off["wanted"] == false, "{off}");
    let why = client.reply(WORKER, &["explain", name])?;
    ensure!(why["lines"][0].as_str().is_some_and(|line| line.starts_with("kube-proxy: ")), "{why}");
    let again = client.reply(WORKER, &["services", "stop", name])?;
    ensure!(again["changes"] == false, "stopping it again changed something: {again}");
    change(&client, &["services", "start", name])?;
    let started = wait_for_state(&client, name, "ready")?;
    ensure!(started["pid"] != before["pid"], "it is the same process");
    change(&client, &["services", "restart", name])?;
    wait::until("the service has a new process", TIMEOUT, || {
        let found = wait_for_state(&client, name, "ready")?;
        ensure!(found["pid"] != started["pid"], "it is the same process");
        Ok(())
    })?;
    let events = events(&client, name, since)?;
    let states: Vec<&str> = events.iter().map(|(to, _)| to.as_str()).filter(|to| !to.is_empty()).collect();
    for part in [["stopping", "off"], ["starting", "ready"]] {
        let mut rest = states.iter();
        ensure!(part.iter().all(|state| rest.any(|other| other == state)), "{part:?} is not in {states:?}");
    }
    ensure!(states.first() == Some(&"stopping"), "{states:?}");
    ensure!(states.iter().filter(|state| **state == "ready").count() == 2, "{states:?}");
    ensure!(events.iter().all(|(_, cause)| !cause.is_empty()), "an event has no cause: {events:?}");
    let reload = client.error(WORKER, &["services", "reload", name])?;
    ensure!(reload.contains("cannot reload"), "{reload}");
    let reset = client.reply(WORKER, &["services", "reset", name])?;
    ensure!(reset["changes"].is_boolean(), "{reset}");
    Ok(())
}

fn targets(shared: &Shared) -> Result<()> {
    let client = admin(shared);
    for words in [
        &["services", "stop", "containerd"][..],
        &["services", "hold", "containerd"],
        &["services", "signal", "containerd", "usr1"],
        &["reboot"],
    ] {
        let refused = client.attempt(words)?;
        ensure!(!refused.status.success(), "{words:?} succeeded without a target");
        let stderr = String::from_utf8_lossy(&refused.stderr).into_owned();
        ensure!(stderr.contains("--node") && stderr.contains("--all"), "{words:?}: {stderr}");
    }
    let unknown = client.error(WORKER, &["services", "stop", "unknown"])?;
    ensure!(unknown.contains("there is no service unknown"), "{unknown}");
    Ok(())
}

fn hold(shared: &Shared) -> Result<()> {
    let client = admin(shared);
    let name = "kube-proxy";
    let before = wait_for_state(&client, name, "ready")?;
    change(&client, &["services", "hold", name])?;
    let held = service(&client, WORKER, name)?;
    ensure!(held["held"] == true, "{held}");
    let refused = client.error(WORKER, &["services", "stop", name])?;
    ensure!(refused.contains("release it first"), "{refused}");
    let still = service(&client, WORKER, name)?;
    ensure!(still["pid"] == before["pid"] && still["state"] == "ready", "{still}");
    change(&client, &["services", "release", name])?;
    change(&client, &["services", "stop", name])?;
    wait_for_state(&client, name, "off")?;
    change(&client, &["services", "start", name])?;
    let back = wait_for_state(&client, name, "ready")?;
    ensure!(back["held"] == false, "{back}");
    Ok(())
}

fn signal(shared: &Shared) -> Result<()> {
    let client = admin(shared);
    let before = wait_for_state(&client, "containerd", "ready")?;
    let since = change(&client, &["services", "signal", "containerd", "usr1"])?;
    let events = wait::until("the signal is in the journal", TIMEOUT, || {
        let events = events(&client, "containerd", since)?;
        ensure!(events.iter().any(|(_, cause)| cause.contains("signal")), "{events:?}");
        Ok(events)
    })?;
    ensure!(events.iter().all(|(to, _)| to != "stopping"), "{events:?}");
    let refused = client.error(WORKER, &["services", "signal", "containerd", "hup"])?;
    ensure!(refused.contains("this signal is not allowed"), "{refused}");
    ensure!(service(&client, WORKER, "containerd")?["pid"] == before["pid"], "containerd has ended");
    Ok(())
}

/// Creates a client certificate.
fn identity(shared: &Shared, name: &str, words: &[&str]) -> Result<Client> {
    let files = shared.cluster.files();
    let directory = files.to_string_lossy();
    let all = [&["cluster", "client", name, "--cluster", &directory][..], words].concat();
    cli::run(all)?;
    Ok(admin(shared).with_identity(name))
}

fn certificates(shared: &Shared) -> Result<()> {
    let status = ["status"];
    // A second cluster with the same description has another CA.
    let directory = tempfile::tempdir().context("creating a directory for another cluster")?;
    let other = directory.path().join("cluster");
    let plan = shared.cluster.files().join("cluster.toml");
    cli::run(["cluster", "new", &plan.to_string_lossy(), "--output", &other.to_string_lossy()])?;
    let files = shared.cluster.files().join("node-api");
    for extension in ["crt", "key"] {
        copy(&other.join(format!("node-api/admin.{extension}")), &files.join(format!("other.{extension}")))?;
    }
    // Repeated, because the machine may close the connection before or after the client writes.
    for _ in 0..10 {
        let refused = admin(shared).with_identity("other").error(WORKER, &status)?;
        ensure!(!refused.contains("no answer"), "{refused}");
    }
    admin(shared).with_identity("other").gets_tls_alert(WORKER, &FOREIGN_CA)?;
    // The client refuses machines with a certificate of another CA.
    let ca = files.join("ca.crt");
    let own = fs::read(&ca).with_context(|| format!("reading {}", ca.display()))?;
    copy(&other.join("node-api/ca.crt"), &ca)?;
    let refused = admin(shared).error(WORKER, &status);
    fs::write(&ca, own).with_context(|| format!("writing {}", ca.display()))?;
    let refused = refused?;
    ensure!(refused.contains("certificate"), "{refused}");
    admin(shared).reply(WORKER, &status)?;

    let expired = identity(shared, "expired", &["--role", "admin", "--days", "0"])?;
    std::thread::sleep(Duration::from_secs(2));
    expired.gets_tls_alert(WORKER, &["CertificateExpired"])
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::copy(from, to).map(drop).with_context(|| format!("copying {} to {}", from.display(), to.display()))
}

fn boot_id(client: &Client, machine: &str) -> Result<String> {
    Ok(text(&client.reply(machine, &["boot-times"])?, "id")?.to_owned())
}

fn roles(shared: &Shared) -> Result<()> {
    let client = admin(shared);
    let before = boot_id(&client, WORKER)?;
    let reader = identity(shared, "reader", &["--role", "reader"])?;
    let operator = identity(shared, "operator", &["--role", "operator", "--days", "1"])?;
    reader.reply(WORKER, &["status"])?;
    for (who, words, needs) in [
        (&reader, &["reboot"][..], "admin"),
        (&reader, &["services", "stop", "kube-proxy"], "operator"),
        (&operator, &["reboot"], "admin"),
        (&operator, &["shutdown"], "admin"),
    ] {
        let refused = who.error(WORKER, words)?;
        ensure!(refused.contains("refused") && refused.contains(needs), "{words:?}: {refused}");
    }
    let restarted = operator.reply(WORKER, &["services", "reset", "kube-proxy"])?;
    ensure!(restarted["changes"].is_boolean(), "{restarted}");
    ensure!(boot_id(&client, WORKER)? == before, "the machine has rebooted");
    ensure!(service(&client, WORKER, "kube-proxy")?["state"] == "ready", "the service was stopped");
    Ok(())
}

fn stopped_machines(shared: &Shared) -> Result<()> {
    let client = admin(shared);
    let stopped = ["w1", WORKER];
    for machine in stopped {
        let reply = client.reply(machine, &["shutdown"])?;
        ensure!(reply["changes"] == true, "{reply}");
    }
    for machine in stopped {
        shared.cluster.wait_until_off(machine, TIMEOUT)?;
    }
    let targets = ["--node", "w1,w2,lb1,etcd1", "--timeout", "8"];
    let started = Instant::now();
    let results = client.results(&[&["status"][..], &targets].concat())?;
    let duration = started.elapsed();
    ensure!(duration < Duration::from_secs(14), "one timeout followed the other: {} s", duration.as_secs());
    for result in &results {
        let name = text(result, "machine")?;
        let is_stopped = stopped.contains(&name);
        let is_silent = result["error"].as_str().is_some_and(|error| error.contains("no answer within 8 s"));
        ensure!(is_silent == is_stopped, "{result}");
        ensure!(is_stopped || result["reply"]["stage"] == "up", "{result}");
    }
    ensure!(results.len() == 4, "{results:?}");

    let started = Instant::now();
    let mut status = client.command(&[&["status"][..], &targets].concat())?;
    let mut status = status.stdout(Stdio::piped()).spawn().context("starting slipway")?;
    let output = BufReader::new(status.stdout.take().context("slipway has no output")?);
    let lines: Vec<(Duration, String)> = output
        .lines()
        .map(|line| Ok((started.elapsed(), line.context("reading the output of slipway")?)))
        .collect::<Result<_>>()?;
    let status = status.wait().context("waiting for slipway")?;
    ensure!(status.code() == Some(1), "without two replies, slipway ended with {status}");
    for machine in ["lb1", "etcd1"] {
        let (time, _) = lines
            .iter()
            .find(|(_, line)| line.starts_with(machine))
            .with_context(|| format!("no line for {machine}: {lines:?}"))?;
        ensure!(*time < Duration::from_secs(5), "{machine} is shown after {} s", time.as_secs());
    }
    Ok(())
}
