//! Pods, services and images on a cluster of five machines, and recovery from failures.
//!
//! The tests share the cluster and run in order.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use e2e::api::Client;
use e2e::cli;
use e2e::cluster::Cluster;
use e2e::disks::{contains, data_disk};
use e2e::echo::{self, get};
use e2e::image_load::loaded_image;
use e2e::nodes::rebooted;
use e2e::wait::{self, TIMEOUT};
use libtest_mimic::Trial;
use serde_json::{Value, json};

use super::{Shared, on_cluster};

const KILLED: [(&str, &str); 4] =
    [("lb1", "haproxy"), ("etcd1", "etcd"), ("w1", "kubelet"), ("w1", "containerd")];

/// In this time, a restarted kube-proxy has written its rules.
const PROXY_START: Duration = Duration::from_secs(15);

const HOST: &str = include_str!("host.yaml");

pub fn trials() -> Vec<Trial> {
    let trial = |name: &str, test: fn(&Shared) -> Result<()>| {
        Trial::test(format!("cluster::pods::{name}"), move || on_cluster(test))
    };
    vec![
        trial("the_kubelet_registers_its_node_through_the_load_balancer", node_ready),
        trial("a_pod_reaches_a_service_on_another_machine", service_address),
        trial("a_pod_resolves_the_name_of_a_service", dns_name),
        trial("dns_servers_run_on_different_workers", dns_replicas),
        trial("dns_keeps_the_changes_of_operators_and_survives_their_errors", custom_dns),
        trial("kubectl_logs_exec_and_port_forward_work", logs_exec_port_forward),
        trial("pods_find_the_usual_paths_of_their_host_and_can_have_a_user_namespace", host_paths),
        trial("a_loaded_image_runs_on_every_worker", |shared| loaded_image(&shared.cluster)),
        trial("the_number_of_processes_is_not_limited_per_user", process_limit),
        trial("status_names_the_problems_of_nodes", node_problem),
        trial("secrets_are_encrypted_on_the_disk_of_etcd", secret_at_rest),
        trial("a_slow_disk_delays_writes_until_the_fault_is_cleared", slow_disk),
        trial("killed_services_restart_and_pods_keep_running", killed_services),
        trial("a_rebooted_worker_keeps_its_identity_and_logs", rebooted_worker),
    ]
}

fn node_ready(shared: &Shared) -> Result<()> {
    let node = shared.cluster.node_ready("w1", TIMEOUT)?;
    let version = node["status"]["nodeInfo"]["kubeletVersion"].as_str().unwrap_or_default();
    ensure!(version.starts_with("v1.36."), "the kubelet is {version:?}");
    let console = shared.cluster.console("lb1")?;
    ensure!(console.contains("service haproxy: ready"), "haproxy is not ready");
    Ok(())
}

fn service_address(shared: &Shared) -> Result<()> {
    let service = shared.cluster.get(&["service", "echo"])?;
    let address = service["spec"]["clusterIP"].as_str().context("the Service has no address")?.to_owned();
    let client = shared.cluster.get(&["pod", "client"])?;
    let (here, there) = (&client["spec"]["nodeName"], &shared.pod["spec"]["nodeName"]);
    ensure!(here != there, "both pods are on {here}");
    let answer = get(&shared.cluster, &format!("http://{address}/"))?;
    ensure!(answer.contains("echo"), "the answer is {answer:?}");
    Ok(())
}

fn dns_name(shared: &Shared) -> Result<()> {
    let answer = get(&shared.cluster, "http://echo.default.svc.cluster.local/")?;
    ensure!(answer.contains("echo"), "the answer is {answer:?}");
    Ok(())
}

fn dns_replicas(shared: &Shared) -> Result<()> {
    wait::until("DNS servers run on both workers", TIMEOUT, || {
        let pods =
            shared.cluster.get(&["pods", "--namespace", "kube-system", "--selector", "k8s-app=kube-dns"])?;
        let pods = pods["items"].as_array().context("no list of pods")?;
        let running = pods.iter().filter(|pod| pod["status"]["phase"] == "Running");
        let mut nodes: Vec<&str> = running.filter_map(|pod| pod["spec"]["nodeName"].as_str()).collect();
        nodes.sort_unstable();
        ensure!(nodes == ["w1", "w2"], "they run on {nodes:?}");
        Ok(())
    })
}

fn custom_dns(shared: &Shared) -> Result<()> {
    let cluster = &shared.cluster;
    let dns = ["--namespace", "kube-system"];
    let service = cluster.get(&["service", "echo"])?;
    let address = service["spec"]["clusterIP"].as_str().context("the Service has no address")?;
    let custom = |plugin: &str| {
        let meta = json!({ "name": "coredns-custom", "namespace": "kube-system" });
        let data = json!({ "test.server": format!("corp.example {{\n{plugin}\n}}\n") });
        let map = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": meta, "data": data });
        cluster.apply(&map.to_string())
    };
    custom(&format!("hosts {{\n{address} echo.corp.example\n}}"))?;
    cluster.kubectl(&[&["scale", "deployment", "coredns", "--replicas=1"], &dns[..]].concat())?;
    // The cluster agent applies its objects when it starts.
    let starts = cluster.console("cp1")?.matches("service cluster: ready").count();
    Client::admin(&cluster.files()).text(&["services", "restart", "cluster", "--node", "cp1"])?;
    cluster.wait_for_line("cp1", &["service cluster: ready"], starts, TIMEOUT)?;
    let deployment = cluster.get(&[&["deployment", "coredns"], &dns[..]].concat())?;
    ensure!(deployment["spec"]["replicas"] == 1, "{}", deployment["spec"]);
    get(cluster, "http://echo.corp.example/")?;

    custom("no-plugin")?;
    let pods = ["delete", "pods", "--selector", "k8s-app=kube-dns"];
    cluster.kubectl(&[&pods, &dns[..]].concat())?;
    get(cluster, "http://echo.default.svc.cluster.local/")?;
    wait::until("the log names the error", TIMEOUT, || {
        let log = cluster.kubectl(&[&["logs", "--selector", "k8s-app=kube-dns"], &dns[..]].concat())?;
        ensure!(log.contains("no-plugin"), "the log is {log}");
        Ok(())
    })?;
    cluster.kubectl(&[&["delete", "configmap", "coredns-custom"], &dns[..]].concat())?;
    cluster.kubectl(&[&["scale", "deployment", "coredns", "--replicas=2"], &dns[..]].concat()).map(drop)
}

fn logs_exec_port_forward(shared: &Shared) -> Result<()> {
    let cluster = &shared.cluster;
    let output = cluster.kubectl(&["exec", "echo", "--", "/http-echo", "get", "http://127.0.0.1:8080/"])?;
    ensure!(output.contains("echo"), "exec printed {output:?}");
    wait::until("the log contains the request", TIMEOUT, || {
        let log = cluster.kubectl(&["logs", "echo"])?;
        // Requests from inside the pod come from the loopback address.
        ensure!(log.contains(" 127.0.0.1:"), "the log is {log:?}");
        Ok(())
    })?;
    let mut forward =
        cli::command(["lab", "kubectl", cluster.lab(), "--", "port-forward", "pod/echo", ":8080"])?
            .stdout(Stdio::piped())
            .spawn()
            .context("starting kubectl port-forward")?;
    let outcome = through_port_forward(&mut forward);
    let _ = forward.kill();
    let _ = forward.wait();
    let answer = outcome?;
    ensure!(answer.contains("echo"), "the forwarded port answered {answer:?}");
    Ok(())
}

fn through_port_forward(forward: &mut std::process::Child) -> Result<String> {
    let stdout = forward.stdout.take().context("reading the output of kubectl port-forward")?;
    let mut line = String::new();
    // Stays open until the end, because kubectl prints a second line.
    let mut stdout = BufReader::new(stdout);
    stdout.read_line(&mut line).context("reading the output of kubectl port-forward")?;
    let port: u16 = line
        .split_once("127.0.0.1:")
        .and_then(|(_, rest)| rest.split_whitespace().next()?.parse().ok())
        .with_context(|| format!("kubectl port-forward printed {line:?}"))?;
    let mut stream = TcpStream::connect(("127.0.0.1", port)).context("connecting to the forwarded port")?;
    stream.set_read_timeout(Some(TIMEOUT)).context("setting a timeout")?;
    stream.write_all(b"GET / HTTP/1.0\r\nHost: echo\r\n\r\n").context("writing to the forwarded port")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).context("reading from the forwarded port")?;
    Ok(answer)
}

fn host_paths(shared: &Shared) -> Result<()> {
    shared.cluster.apply(HOST)?;
    host_pods_ready(&shared.cluster)
}

fn host_pods_ready(cluster: &Cluster) -> Result<()> {
    ["agent", "user-namespace"].iter().try_for_each(|pod| cluster.pod_ready(pod, TIMEOUT).map(drop))
}

fn process_limit(shared: &Shared) -> Result<()> {
    let cluster = &shared.cluster;
    // The only program in the image prints any file this way.
    let print = ["/kubectl", "create", "configmap", "x", "--dry-run=client", "--output=yaml"];
    let run = [
        "run",
        "limits",
        "--image=loaded:1",
        "--image-pull-policy=Never",
        "--restart=Never",
        "--command",
        "--",
    ];
    cluster.kubectl(&[&run[..], &print, &["--from-file=/proc/self/limits"]].concat())?;
    wait::until("the limits are in the pod's log", TIMEOUT, || {
        let log = cluster.kubectl(&["logs", "limits"])?;
        let limit = log.lines().find(|line| line.contains("Max processes")).context("no limits yet")?;
        ensure!(limit.contains("unlimited"), "{limit}");
        Ok(())
    })?;
    cluster.kubectl(&["delete", "pod", "limits"]).map(drop)
}

fn node_problem(shared: &Shared) -> Result<()> {
    let cluster = &shared.cluster;
    let condition = |status: &str| {
        format!(r#"{{"status":{{"conditions":[{{"type":"Test","status":"{status}","message":"a test"}}]}}}}"#)
    };
    let patch = |status| {
        cluster.kubectl(&["patch", "node", "w2", "--subresource=status", "--patch", &condition(status)])
    };
    patch("True")?;
    let status = Client::admin(&cluster.files()).text(&["status"])?;
    patch("False")?;
    let line = status.lines().find(|line| line.starts_with("w2")).context("no line for w2")?;
    ensure!(line.contains("the Node has Test: a test"), "{status}");
    Ok(())
}

fn secret_at_rest(shared: &Shared) -> Result<()> {
    // ConfigMaps are not encrypted, so the plain marker must be found.
    let (hidden, plain) = ("marker-f3a9-hidden", "marker-f3a9-plain");
    let cluster = &shared.cluster;
    cluster.kubectl(&["create", "secret", "generic", "hidden", &format!("--from-literal=text={hidden}")])?;
    cluster.kubectl(&["create", "configmap", "plain", &format!("--from-literal=text={plain}")])?;
    let disk = data_disk(cluster, "etcd1")?;
    wait::until("the ConfigMap is on etcd's disk", TIMEOUT, || {
        ensure!(contains(&disk, plain)?, "{} does not contain {plain}", disk.display());
        Ok(())
    })?;
    ensure!(!contains(&disk, hidden)?, "the disk of etcd contains the plain text of a Secret");
    Ok(())
}

fn slow_disk(shared: &Shared) -> Result<()> {
    let cluster = &shared.cluster;
    cluster.fault("etcd1", &["disk-delay", "1s"])?;
    let start = Instant::now();
    // Fails if etcd needs longer than the API server waits.
    let _ = cluster.kubectl(&["create", "configmap", "slow"]);
    let duration = start.elapsed();
    cluster.fault("etcd1", &["--clear"])?;
    ensure!(duration > Duration::from_secs(1), "the write took {duration:?}");
    wait::until("writes succeed", TIMEOUT, || cluster.kubectl(&["create", "configmap", "fast"]).map(drop))
}

fn killed_services(shared: &Shared) -> Result<()> {
    let cluster = &shared.cluster;
    let client = Client::admin(&cluster.files());
    for (machine, service) in KILLED {
        client.text(&["services", "signal", service, "kill", "--node", machine])?;
        let subject = format!("service {service}:");
        cluster.wait_for_line(machine, &[&subject, "killed by signal 9"], 0, TIMEOUT)?;
        cluster.wait_for_line(machine, &[&subject, "ready"], 1, TIMEOUT)?;
    }
    cluster.node_ready("w1", TIMEOUT)?;
    let now = cluster.pod_ready("echo", TIMEOUT)?;
    let container = |pod: &Value| pod["status"]["containerStatuses"][0]["containerID"].clone();
    ensure!(!container(&now).is_null(), "the pod has no container");
    ensure!(
        container(&now) == container(&shared.pod),
        "the pod's container was replaced: {} instead of {}",
        container(&now),
        container(&shared.pod)
    );
    ensure!(now["status"]["containerStatuses"][0]["restartCount"] == 0, "the pod was restarted");
    // The kubelet needs some seconds to connect to containerd again.
    wait::until("commands run in the pod", TIMEOUT, || {
        cluster.kubectl(&["exec", "echo", "--", "/http-echo", "get", "http://127.0.0.1:8080/"]).map(drop)
    })?;

    // It continues with the rules of the process before.
    for machine in ["w1", "w2"] {
        client.reply(machine, &["services", "restart", "kube-proxy"])?;
    }
    std::thread::sleep(PROXY_START);
    get(cluster, "http://echo.default.svc.cluster.local/").map(drop)
}

fn rebooted_worker(shared: &Shared) -> Result<()> {
    let cluster = &shared.cluster;
    let client = Client::admin(&cluster.files());
    let identity =
        |node: &Value| [&node["metadata"]["uid"], &node["status"]["nodeInfo"]["machineID"]].map(Value::clone);
    let before = cluster.node_ready("w1", TIMEOUT)?;
    // The kubelet only stops pods in order if it has registered for the shutdown signal since its last start.
    wait::until("the kubelet has taken a shutdown inhibitor lock", TIMEOUT, || {
        let starts = cluster.console("w1")?.matches("service kubelet: ready").count();
        let locks = client.text(&["logs", "--node", "w1", "logind", "--grep", "kubelet"])?.lines().count();
        ensure!(locks >= starts, "{locks} locks after {starts} starts");
        Ok(())
    })?;
    let reply = client.reply("w1", &["reboot", "--reason", "because\nof a test"])?;
    ensure!(reply["changes"] == true, "{reply}");
    cluster.wait_for_line("w1", &["shutting down (reboot)"], 0, TIMEOUT)?;
    let after = rebooted(cluster, &before)?;
    ensure!(identity(&before) == identity(&after), "the node has another identity");
    let earlier = client.lines("w1", &["logs", "kubelet", "--boot", "1", "--tail", "3"])?;
    ensure!(earlier.len() == 3, "the logs of the previous boot are missing");
    let audit = client.lines("w1", &["logs", "apid", "--boot", "1", "--grep", "because of a test"])?;
    let names_client = |line: &Value| line["text"].as_str().is_some_and(|text| text.contains("admin"));
    ensure!(audit.iter().any(names_client), "the reboot is not in the log: {audit:?}");

    let pod = cluster.get(&["pod", "echo"])?;
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    if !conditions.any(|condition| condition["reason"] == "TerminationByKubelet") {
        let shutdown = ["logs", "--node", "w1", "--boot", "1", "--tail", "150"];
        bail!("the kubelet did not stop the pod: {}\n{}", pod["status"], client.text(&shutdown)?);
    }
    let pods = ["echo", "client", "agent", "user-namespace"];
    cluster.kubectl(&[&["delete", "pod", "--ignore-not-found"], &pods[..]].concat())?;
    // The plugin that the pod has installed is still there.
    cluster.apply(&HOST.replace("FileOrCreate", "File"))?;
    host_pods_ready(cluster)?;
    cluster.apply(echo::PODS)?;
    cluster.pod_ready("echo", TIMEOUT)?;
    get(cluster, "http://echo.default.svc.cluster.local/").map(|_| ())
}
