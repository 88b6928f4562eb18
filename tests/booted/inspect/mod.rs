//! Looks inside the machines of a cluster.

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use e2e::api::Client;
use e2e::changes::{change, describe};
use e2e::cli::{self, text};
use e2e::cluster::Cluster;
use e2e::nodes::rebooted;
use e2e::terminal::Terminal;
use e2e::{echo, shared, wait};
use libtest_mimic::Trial;

const TIMEOUT: Duration = Duration::from_secs(180);
/// Each secret has `PLANTED` in it, which is `UExBTlRF…` in base64.
const MORE: &str = r#"
[[machine]]
name = "w2"
role = "worker"
address = "10.77.0.14"
[proxy]
url = "http://10.77.0.1:3128"
username = "ann"
password = "PLANTED-proxy"
no-proxy = ["10.77.0.1"]
[[registry]]
host = "registry.example"
credentials = { username = "ann", password = "PLANTED-registry" }
[etcd.snapshot-store]
url = "https://10.77.0.1/backups"
region = "a"
access-key = "a"
secret-key = "PLANTED-store"
# PLANTED-comment
"#;
const SECRETS: &str = r#"
apiVersion: v1
kind: Secret
metadata: { name: planted }
stringData: { value: PLANTED-secret, username: default, host: 10.77.0.1 }
---
apiVersion: v1
kind: Pod
metadata: { name: planted, annotations: { note: PLANTED-annotation } }
spec:
  nodeName: w1
  containers:
    - name: runs
      image: slipway.local/http-echo:1
      env: [{ name: ANY, value: PLANTED-variable }]
      # It never ends, so the kubelet logs its command.
      readinessProbe: { exec: { command: [/http-echo, watch, "http://127.0.0.1:8080/PLANTED-probe"] } }
    - name: fails
      image: slipway.local/http-echo:1
      command: [/PLANTED-secret]
      args: [PLANTED-argument]
      env: [{ name: ANY, value: PLANTED-variable }]
"#;

fn description() -> String {
    let demo = include_str!("../../../profiles/examples/demo.toml").replace("metrics-server = true", "");
    demo.replace("name = \"lb1\"", "name = \"lb1\"\nbond = 'active-backup'") + MORE
}

pub fn trials() -> Vec<Trial> {
    let trial = |name: &str, test: fn(&Cluster) -> Result<()>| {
        Trial::test(format!("inspect::{name}"), move || shared::run(module_path!(), boot, test))
    };
    vec![
        trial("each_kind_of_probe_passes_and_fails", probes),
        trial("only_allowed_paths_are_read", reads),
        trial("tshark_reads_captures_of_a_nic_and_of_a_pod", captures),
        trial("a_debug_container_runs_only_while_the_config_allows_it", debugs),
        trial("a_probe_of_all_machines_names_each_fault_of_the_lab", faults),
        trial("an_archive_for_support_has_no_secret_also_without_etcd_and_half_of_the_machines", support),
    ]
}

fn boot() -> Result<Cluster> {
    let cluster = Cluster::boot(&description())?;
    cluster.apply(echo::PODS)?;
    ["echo", "client"].into_iter().try_for_each(|pod| cluster.pod_ready(pod, TIMEOUT).map(drop))?;
    Ok(cluster)
}

/// Runs a command, and requires `expected` in the output.
fn expect(cluster: &Cluster, succeeds: bool, words: &str, expected: &str) -> Result<String> {
    let output = Client::admin(&cluster.files()).attempt(&words.split(' ').collect::<Vec<_>>())?;
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success() == succeeds && printed.contains(expected), "slipway {words}: {printed}");
    Ok(printed)
}

fn holds(condition: bool) -> Result<()> {
    condition.then_some(()).context("it does not")
}

fn shell(script: &str, directory: &Path, arguments: &[&Path]) -> Result<String> {
    let output =
        Command::new("sh").args(["-ec", script, "sh"]).args(arguments).current_dir(directory).output()?;
    ensure!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn probes(cluster: &Cluster) -> Result<()> {
    for (succeeds, words, expected) in [
        (true, "ping cp1", "40 of 40 answers"),
        (false, "ping 10.77.0.99", "no answer"),
        (true, "route 10.77.0.11", "on vec0: 10.77.0.11"),
        (true, "mtu lb1", "1500 bytes"),
        (true, "dns w2", "10.77.0.1 says 10.77.0.14"),
        (false, "dns none.example", "NXDOMAIN"),
        (true, "tcp cp1:6443", "connected"),
        (false, "tcp cp1:9", "closed"),
        (false, "tcp etcd1:2379", "no answer"),
        (true, "tls 10.77.0.10:6443", "is trusted"),
        (false, "tls 127.0.0.1:7443", "not valid for name"),
    ] {
        print!("{}", expect(cluster, succeeds, &format!("probe {words} --node w1"), expected)?);
    }
    let pod = cluster.get(&["pod", "client"])?["status"]["podIP"].as_str().context("no address")?.to_owned();
    print!("{}", expect(cluster, true, &format!("probe route {pod} --node w1"), &format!(".0, {pod}"))?);
    expect(cluster, true, &format!("probe mtu {pod} --node w1"), "1450 bytes").map(drop)
}

fn reads(cluster: &Cluster) -> Result<()> {
    for (path, expected) in [("/", "proc/"), ("/etc/resolv.conf", "nameserver"), ("/proc/net/dev", "vec0")] {
        expect(cluster, true, &format!("read {path} --node cp1"), expected)?;
    }
    expect(cluster, true, "read /sys/class/net/lo/mtu", "w2: 65536")?;
    let status = Client::admin(&cluster.files()).reply("cp1", &["services"])?;
    let apid = status["services"].as_array().into_iter().flatten().find(|it| it["name"] == "apid");
    let apid = &apid.context("finding apid")?["pid"];
    expect(cluster, true, &format!("read /proc/{apid}/status --node cp1"), "CapEff:\t0000000000000000")?;
    for path in [
        "/run/slipway/api/tls.key",
        "/etc/kubernetes/encryption.json",
        "/etc/containerd/config.toml",
        "/proc/self/root/state/config/accepted.slipway",
        "/sys/class/../../var/lib",
        "/proc/1/environ",
        "/proc/kcore",
    ] {
        expect(cluster, false, &format!("read {path} --node cp1"), "not among the allowed paths")?;
    }
    Ok(())
}

fn captures(cluster: &Cluster) -> Result<()> {
    let (directory, client) = (tempfile::tempdir()?, Client::admin(&cluster.files()));
    let pod = cluster.get(&["pod", "echo"])?["status"]["podIP"].as_str().context("no address")?.to_owned();
    // Returns what tshark shows of the capture.
    let capture = |options: &str, traffic: &str| {
        let path = directory.path().join("packets");
        let mut command = client.command(&format!("capture {options}").split(' ').collect::<Vec<_>>())?;
        let mut capture = command.stdout(fs::File::create(&path)?).spawn()?;
        wait::until("the capture begins", TIMEOUT, || holds(fs::metadata(&path)?.len() > 0))?;
        expect(cluster, true, traffic, "")?;
        ensure!(capture.wait()?.success(), "slipway capture {options} has failed");
        shell("tshark -n -r - < packets", directory.path(), &[])
    };
    let pings = capture("--node w1 --protocol icmp --host 10.77.0.14 --count 80", "probe ping w2 --node w1")?;
    let counts = ["Echo (ping) request", "Echo (ping) reply"].map(|text| pings.matches(text).count());
    ensure!(counts == [40, 40], "{pings}");
    let all = capture("--node lb1 --seconds 5 --snap-length 96", "probe tcp w1:7443 --node lb1")?;
    ensure!(all.contains("6443") && !all.contains(" 7443 "), "{all}");
    let of_pod = capture("--pod echo --port 8080 --seconds 5", &format!("probe tcp {pod}:8080 --node w2"))?;
    ensure!(
        of_pod.matches("[SYN").count() == 2 && of_pod.lines().all(|line| line.contains(&pod)),
        "{of_pod}"
    );
    expect(cluster, false, "capture --node w1 --link none", "there is no link none")?;
    expect(cluster, false, "capture --node w1 --pod 10.77.0.14", "no pod of this machine")?;
    expect(cluster, true, "audit-log --node w1", "inspect/capture").map(drop)
}

/// Two layers, of which the second is compressed and deletes a file.
const IMAGE: &str = r#"mkdir -p upper/usr/bin; touch upper/usr/bin/.wh.wc; ln -s usr/lib64 upper/lib64; ln -s usr/lib upper/lib
    tar --create --file lower.tar --directory "$1" .
    tar --create --gzip --file upper.tar --directory upper .
    echo '{"architecture":"amd64","os":"linux","config":{"Cmd":["bash"],"Env":["A=set"]}}' > config.json
    echo '[{"Config":"config.json","RepoTags":["tools:1"],"Layers":["lower.tar","upper.tar"]}]' > manifest.json
    tar --create --file image.tar lower.tar upper.tar config.json manifest.json"#;

fn debugs(cluster: &Cluster) -> Result<()> {
    let directory = tempfile::tempdir()?;
    shell(IMAGE, directory.path(), &[&cli::component("e2e-userland")?])?;
    let (image, files) = (text(&directory.path().join("image.tar")), text(&cluster.files()));
    let allow = |until| {
        describe(cluster, &format!("{}[system]\ndebug-until = {until}\n", description()))?;
        change(cluster, &["apply"])
    };
    expect(cluster, false, &format!("debug etcd1 {image}"), "debug containers are off")?;
    allow("2099-01-01")?;
    // This machine has no container runtime.
    let arguments = ["debug", "etcd1", &image, "--cluster", &files];
    let mut debug = cli::command(arguments)?
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let script = "sleep 999 & echo $A $(type -t wc) $(ls /host/var/lib/etcd); echo bad >&2; exit 7";
    debug.stdin.take().context("no input")?.write_all(script.as_bytes())?;
    let output = debug.wait_with_output()?;
    ensure!(output.status.code() == Some(7) && output.stderr.ends_with(b"bad\n"), "{output:?}");
    let printed = String::from_utf8_lossy(&output.stdout);
    ensure!(
        printed.starts_with("set ") && printed.contains("member") && !printed.contains("file"),
        "{printed}"
    );
    let has_sleep =
        || anyhow::Ok(expect(cluster, true, "processes --node etcd1 --json", "")?.contains("sleep 999"));
    ensure!(!has_sleep()?, "a process has outlived its container");

    let mut terminal = Terminal::start(&arguments)?;
    let shows = |terminal: &Terminal, text: &str| {
        wait::until(&format!("the terminal shows {text}"), TIMEOUT, || {
            holds(terminal.lines().concat().contains(text)).with_context(|| terminal.lines().join("\n"))
        })
    };
    shows(&terminal, "bash-")?;
    terminal.press("sleep 999\r")?;
    wait::until("sleep runs", TIMEOUT, || holds(has_sleep()?))?;
    expect(cluster, false, &format!("debug etcd1 {image}"), "another debug container")?;
    terminal.press("\x03")?;
    wait::until("Ctrl-C ends sleep", TIMEOUT, || holds(!has_sleep()?))?;
    terminal.press("sleep 999\r")?;
    wait::until("sleep runs", TIMEOUT, || holds(has_sleep()?))?;
    drop(terminal);
    wait::until("the container ends with its client", TIMEOUT, || holds(!has_sleep()?))?;

    let on_worker = cli::run(["debug", "w2", &image, "--cluster", &files, "--", "ls", "/host/usr/bin"])?;
    ensure!(on_worker.contains("kubelet"), "{on_worker}");
    let log = "/var/log/audit/kube-apiserver.log";
    expect(cluster, false, &format!("read {log} --node cp1"), &format!("-- cat /host{log}"))?;
    let events =
        cli::run(["debug", "cp1", &image, "--cluster", &files, "--", "cat", &format!("/host{log}")])?;
    ensure!(events.contains("audit.k8s.io/v1"), "Kubernetes' audit log has no events");
    allow("2020-01-01")?;
    expect(cluster, false, &format!("debug w2 {image}"), "were allowed until 2020-01-01")?;
    expect(cluster, true, "status --node w2 --json", "admin ran the debug container")?;
    expect(cluster, true, "reboot --node w2", "")?;
    wait::until("the note is gone", TIMEOUT, || {
        holds(!expect(cluster, true, "status --node w2 --json", "\"up\"")?.contains("debug container"))
    })?;
    let log = expect(cluster, true, "audit-log --node w2 --json", "tools:1: ls /host/usr/bin")?;
    ensure!(log.contains("/v1/reboot") && log.contains("serial 3"), "{log}");
    Ok(())
}

fn faults(cluster: &Cluster) -> Result<()> {
    let healthy =
        || wait::until("all checks pass", TIMEOUT, || expect(cluster, true, "probe --all", "have passed"));
    let clear = || cli::run(["lab", "fault", cluster.lab(), "--clear"]);
    print!("{}", healthy()?);
    for (machine, fault, expected) in [
        ("w2", "delay 50ms", "packets are delayed between w2 and cp1, etcd1, lb1, w1"),
        ("w2", "loss 10%", "packets are lost between w2 and "),
        ("w1", "pause", "w1 is cut off from cp1, etcd1, lb1, w2"),
        ("lb1", "unplug 1", "lb1: no carrier on vec1"),
        ("w2", "cut", "w2 is cut off from cp1, etcd1, lb1, w1"),
    ] {
        cluster.fault(machine, &fault.split(' ').collect::<Vec<_>>())?;
        let printed = expect(cluster, false, "probe --all", expected);
        if fault == "cut" {
            let words = [
                "cut off",
                "gateway: 10.77.0.1 does not answer",
                "DNS: 10.77.0.1 does not answer",
                "lb1 10.77.0.10 does not",
            ];
            println!("{}", cluster.wait_for_line("w2", &words, 0, TIMEOUT)?);
        }
        clear()?;
        print!("{fault}:\n{}", printed?);
    }
    cli::run(["lab", "fault", cluster.lab(), "--partition", "w1/w2,etcd1"])?;
    let printed = expect(cluster, false, "probe --all", "w1 is cut off from etcd1, w2");
    clear()?;
    print!("partition:\n{}", printed?);
    healthy()?;
    wait::until("the problem has ended", TIMEOUT, || {
        holds(!expect(cluster, true, "status --json", "")?.contains("cut off"))
    })
}

fn support(cluster: &Cluster) -> Result<()> {
    cluster.apply(SECRETS)?;
    wait::until("a container has failed with the Secret in its message", TIMEOUT, || {
        holds(cluster.kubectl(&["get", "events"])?.contains("PLANTED-secret"))
    })?;
    wait::until("the kubelet has logged the command of a probe", TIMEOUT, || {
        expect(cluster, true, "logs kubelet --node w1", "PLANTED-probe")
    })?;
    // Logs get a token of the cluster, and a password that only its name gives away.
    let secrets = fs::read_to_string(cluster.files().join("secrets.toml"))?;
    let token = secrets
        .lines()
        .filter_map(|line| line.strip_prefix("secret = "))
        .next_back()
        .context("no token")?
        .trim_matches('"');
    let before = cluster.node_ready("w2", TIMEOUT)?;
    let reason = format!("{token} PLANTED-registry password=PLANTED-typed");
    Client::admin(&cluster.files()).reply("w2", &["reboot", "--reason", &reason])?;
    rebooted(cluster, &before)?;
    expect(cluster, true, "logs apid --node w2", token)?;
    let collect = |expected: &str| {
        let directory = tempfile::tempdir()?;
        print!(
            "{}",
            expect(
                cluster,
                true,
                &format!("support --output {}", text(&directory.path().join("a"))),
                expected
            )?
        );
        let all = shell("tar -xzf a; find support -type f | xargs tail -n +1", directory.path(), &[])?;
        let keys = secrets
            .split("PRIVATE KEY-----\n")
            .filter_map(|rest| rest.get(..64))
            .filter(|line| !line.contains('\n'));
        for secret in keys.chain([
            token,
            "PLANTED-proxy",
            "PLANTED-registry",
            "PLANTED-store",
            "PLANTED-typed",
            "PLANTED-probe",
            "PLANTED-comment",
            "UExBTlRF",
        ]) {
            ensure!(!all.contains(secret), "{:?}", all.lines().find(|line| line.contains(secret)));
        }
        anyhow::Ok(all)
    };
    let all = collect("read it before")?;
    let leaks: Vec<&str> = all.lines().filter(|line| line.contains("PLANTED")).collect();
    ensure!(leaks.is_empty(), "{leaks:#?}");
    for part in [
        "\"missing\": []",
        "\"namespace\": \"default\"",
        "10.77.0.14",
        "kubernetes/pods.json",
        "etcd1/etcd.json",
        "w1/logs/kubelet.log",
        "lb1/logs/kernel.log",
        "--etcd-servers",
    ] {
        ensure!(all.contains(part), "the archive lacks {part}");
    }
    ["etcd1", "w1", "lb1"].into_iter().try_for_each(|machine| cluster.power("kill", machine))?;
    let all = collect("incomplete: machines/etcd1")?;
    ensure!(
        all.contains("cp1/logs/kube-apiserver.log") && all.contains("w2/audit-log.json"),
        "parts are missing"
    );
    Ok(())
}
