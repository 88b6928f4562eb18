//! One machine of the example `proxy`, with Squid, zitadel's OIDC server and a registry with a private CA.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use e2e::api::Client;
use e2e::cluster::Cluster;
use e2e::machine::copy;
use e2e::process::Process;
use e2e::wait::{self, TIMEOUT};
use e2e::{changes, cli, descriptions, postgres, shared, site_tools};
use libtest_mimic::Trial;
use serde_json::{Value, json};

/// More lines of `[config]`.
const CONFIG: &str = r#"
kube-scheduler = { profiles = [{ schedulerName = "default-scheduler" }, { schedulerName = "second" }] }
kube-proxy = { nftables = { minSyncPeriod = "3s" } }
containerd.plugins."io.containerd.cri.v1.runtime".containerd.runtimes.second.runtime_type = "io.containerd.runc.v2"
"#;
/// The only namespace that the example exempts from Pod Security.
const NAMESPACE: &str = "--namespace=monitoring";

struct Company {
    cluster: Cluster,
    /// Port, CA and a user's token.
    server: Value,
    _processes: [Process; 2],
    squid: tempfile::TempDir,
}

pub fn trials() -> Vec<Trial> {
    let trial = |name: &str, test: fn(&Company) -> Result<()>| {
        Trial::test(format!("addons::corporate_network::{name}"), move || {
            shared::run(module_path!(), boot, test)
        })
    };
    vec![
        trial("an_image_is_pulled_through_squid_with_a_private_ca", pulled),
        trial("kubectl_logs_in_with_a_token_of_an_oidc_server", login),
        trial("programs_use_the_flags_and_fields_of_the_description", settings),
        trial("audit_policy_pod_security_and_dns_come_from_files", files),
        trial("settings_change_on_a_running_machine", changed),
    ]
}

fn boot() -> Result<Company> {
    let mut command = Command::new(cli::component("e2e-company")?.join("company"));
    let mut process =
        Process(command.arg(cli::component("http-echo")?.join("http-echo")).stdout(Stdio::piped()).spawn()?);
    let line = BufReader::new(process.0.stdout.take().context("no output")?).lines().next();
    let server: Value = serde_json::from_str(&line.context("the servers have not started")??)?;
    let (squid, port) = (tempfile::tempdir()?, server["port"].to_string());
    let proxy_port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port().to_string();
    let proxy = start_squid(squid.path(), &proxy_port, &port)?;
    let example = descriptions::example("proxy")?;
    let description = example.split("[[machine]]").take(2).collect::<Vec<_>>().join("[[machine]]");
    let description = description
        .replace("3128", &proxy_port)
        .replace("//login.corp.example", &format!("//login.corp.example:{port}"))
        .replace("# certificates", "certificates")
        .replace("[config]", &format!("[config]{CONFIG}"));
    let options = ["--driver", &cli::driver(), "--publish", &port, "--publish", &proxy_port];
    let cluster = Cluster::boot_made(&description, &options, |description, files| {
        let beside = |name| Path::new(description).with_file_name(name);
        copy(&cli::root().join("profiles/examples/proxy"), &beside("proxy"))?;
        fs::write(beside("company-ca.pem"), server["ca"].as_str().unwrap_or_default())?;
        cli::run(["cluster", "new", description, "--output", files]).map(drop)
    })?;
    postgres::load_image(&cluster)?;
    wait::until("the pod exists", TIMEOUT, || cluster.apply(include_str!("corporate_network.yaml")))?;
    cluster.kubectl(&["wait", NAMESPACE, "pod/host", "--for=condition=Ready", "--timeout=4m"])?;
    Ok(Company { cluster, server, _processes: [process, proxy], squid })
}

/// Only Squid knows the registry's name, and it connects to no other server.
fn start_squid(directory: &Path, port: &str, registry_port: &str) -> Result<Process> {
    // As root, Squid becomes another user.
    fs::set_permissions(directory, fs::Permissions::from_mode(0o777))?;
    fs::write(directory.join("hosts"), "127.0.0.1 registry.example\n")?;
    let own = directory.display();
    let config = format!(
        "http_port 127.0.0.1:{port}\nacl registry dstdomain -n registry.example\nacl its_port port {registry_port}\n\
         http_access allow registry its_port\nhttp_access deny all\nhosts_file {own}/hosts\ndns_nameservers 127.0.0.1\n\
         access_log stdio:{own}/access.log\ncache_log {own}/cache.log\npid_filename none\ncache_effective_user nobody\n\
         visible_hostname proxy\npinger_enable off\nmime_table /dev/null\nicon_directory {own}\nerror_directory {own}\n\
         unlinkd_program /bin/true\nlogfile_daemon /bin/true\nread_timeout 5 seconds\n"
    );
    fs::write(directory.join("squid.conf"), config)?;
    let mut squid = site_tools::command(&cli::component(site_tools::COMPONENT)?, "usr/sbin/squid-gnutls");
    Ok(Process(squid.args(["-N", "-f"]).arg(directory.join("squid.conf")).stderr(Stdio::null()).spawn()?))
}

/// Runs a command in a container of the pod `host`. A failure gives its message.
fn exec(cluster: &Cluster, container: &str, command: &[&str]) -> String {
    cluster
        .kubectl(&[&["exec", NAMESPACE, "host", "--container", container, "--"], command].concat())
        .unwrap_or_else(|error| error.to_string())
}

fn shows(expected: &str, text: impl Fn() -> Result<String>) -> Result<()> {
    wait::until(expected, TIMEOUT, || {
        let text = text()?;
        ensure!(text.contains(expected), "{text:.2000}");
        Ok(())
    })
}

fn pulled(Company { cluster, server, squid, .. }: &Company) -> Result<()> {
    cluster.kubectl(&[
        "run",
        NAMESPACE,
        "pulled",
        &format!("--image=registry.example:{}/echo:1", server["port"]),
    ])?;
    shows("Running", || cluster.kubectl(&["describe", NAMESPACE, "pod/pulled"]))?;
    shows("CONNECT registry.example", || Ok(fs::read_to_string(squid.path().join("access.log"))?))
}

fn login(Company { cluster, server, .. }: &Company) -> Result<()> {
    let token = server["token"].as_str().context("the server has issued no token")?;
    let kubectl = |token: &str, command: &[&str]| {
        cluster.kubectl(&["config", "set-credentials", "staff", "--token", token])?;
        Ok(cluster.kubectl(&[&["--user=staff"], command].concat()).unwrap_or_else(|error| error.to_string()))
    };
    shows("User \"oidc:id1\" cannot list", || kubectl(token, &["get", "namespaces"]))?;
    cluster.kubectl(&["create", "clusterrolebinding", "staff", "--clusterrole=view", "--user=oidc:id1"])?;
    shows("monitoring", || kubectl(token, &["get", "namespaces"]))?;
    shows("logged in", || kubectl(&format!("{token}AAAA"), &["get", "namespaces"]))
}

/// The pod `host` runs only with the second scheduler and runtime.
fn settings(Company { cluster, .. }: &Company) -> Result<()> {
    ensure!(cluster.get(&["node", "s1"])?["status"]["capacity"]["pods"] == "200");
    let pod = cluster.get(&[NAMESPACE, "pod/host"])?;
    ensure!(pod["spec"]["tolerations"][0]["tolerationSeconds"] == json!(60), "{pod}");
    shows("\"3s\"", || {
        Ok(exec(cluster, "client", &["/http-echo", "get", "http://127.0.0.1:10249/configz"]))
    })?;
    shows("--terminated-pod-gc-threshold=100", || {
        Ok(exec(cluster, "shell", &["sh", "-c", "cat /proc/[0-9]*/cmdline"]))
    })?;
    shows("1048576", || Ok(exec(cluster, "shell", &["cat", "/proc/sys/vm/max_map_count"])))?;
    // Its only time server has a name.
    let client = Client::admin(&cluster.files());
    shows("ntp.corp.example", || client.text(&["network"]))?;
    let log = client.text(&["logs", "clock"])?;
    ensure!(!log.contains("no time server"), "{log}");
    Ok(())
}

fn files(Company { cluster, server, .. }: &Company) -> Result<()> {
    let refused = cluster
        .kubectl(&["run", "root", "--image=slipway.local/http-echo:1"])
        .err()
        .context("a pod may run as root")?;
    ensure!(refused.to_string().contains("restricted"), "{refused}");
    shows("\"level\":\"RequestResponse\"", || {
        Ok(exec(cluster, "shell", &["cat", "/audit/kube-apiserver.log"]))
    })?;
    // Pods outside the host's network do not have its host entries.
    cluster.kubectl(&["run", NAMESPACE, "dns", "--image=slipway.local/http-echo:1"])?;
    let get = [
        "exec",
        NAMESPACE,
        "dns",
        "--",
        "/http-echo",
        "get",
        &format!("http://login.corp.example:{}/", server["port"]),
    ];
    shows("to an HTTPS server", || Ok(cluster.kubectl(&get).unwrap_or_else(|error| error.to_string())))
}

fn changed(Company { cluster, .. }: &Company) -> Result<()> {
    let description = fs::read_to_string(cluster.files().join("cluster.toml"))?;
    changes::describe(
        cluster,
        &description
            .replace("maxPods = 200", "maxPods = 150")
            .replace("vm.max_map_count", "net.core.somaxconn"),
    )?;
    let printed = changes::change(cluster, &["apply"])?;
    ensure!(printed.contains("restarted containerd, kubelet\n"), "{printed}");
    shows("\"pods\":\"150\"", || Ok(cluster.get(&["node", "s1"])?["status"].to_string()))?;
    shows("262144\n1048576", || {
        Ok(exec(cluster, "shell", &["cat", "/proc/sys/vm/max_map_count", "/proc/sys/net/core/somaxconn"]))
    })
}
