//! Three machines with a database move to other addresses, and are switched off and on.
//!
//! The tests share the cluster, and run in order.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::api::Client;
use e2e::cli::{self, text};
use e2e::cluster::Cluster;
use e2e::outage::Gaps;
use e2e::process::Process;
use e2e::three_nodes::{self, MACHINES};
use e2e::{changes, postgres, shared, wait};
use libtest_mimic::Trial;
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(400);
const WEB: [&str; 2] = [
    "create deployment web --image slipway.local/http-echo:1 --replicas 3",
    "create service nodeport web --tcp 80:8080 --node-port 30080",
];

struct Scene {
    cluster: Cluster,
    /// Of `slipway lab up`. The disks outlive a lab.
    options: Vec<String>,
    _disks: tempfile::TempDir,
    identities: Vec<Value>,
}

impl Scene {
    fn refusal(&self, verb: &[&str]) -> Result<String> {
        Ok(format!("{:#}", changes::change(&self.cluster, verb).err().context("the command has succeeded")?))
    }

    fn is_whole(&self, addresses: [&str; 3]) -> Result<()> {
        let cluster = &self.cluster;
        three_nodes::healthy(cluster)?;
        ensure!(identities(cluster)? == self.identities, "there are new members or Nodes");
        wait::until("the Nodes have their addresses, and the database its row", TIMEOUT, || {
            for (machine, address) in MACHINES.into_iter().zip(addresses) {
                let node = cluster.node_ready(machine, TIMEOUT)?;
                ensure!(
                    node["status"]["addresses"][0]["address"] == address,
                    "{}",
                    node["status"]["addresses"]
                );
                ensure!(node["spec"]["unschedulable"].is_null(), "{machine} is cordoned");
            }
            postgres::has_its_row(cluster)?;
            // DNS and the pod network.
            cluster.kubectl(&["exec", "deployment/web", "--", "/http-echo", "time", "http://web"]).map(drop)
        })
    }

    fn shut_down(&self, options: &[&str]) -> Result<()> {
        let files = text(&self.cluster.files());
        println!("{}", cli::run([&["shutdown", "--all", "--cluster", &files], options].concat())?);
        MACHINES.iter().try_for_each(|machine| self.cluster.wait_until_off(machine, Duration::from_secs(60)))
    }
}

pub fn trials() -> Vec<Trial> {
    let trial = |name: &str, test: fn(&Scene) -> Result<()>| {
        Trial::test(format!("relocation::{name}"), move || shared::run(module_path!(), boot, test))
    };
    vec![
        trial("one_machine_moves_while_clients_read_and_write", one_machine),
        trial("two_machines_swap_their_addresses_despite_a_power_cut", swapped),
        trial("all_machines_move_to_another_subnet_although_one_was_off", other_subnet),
        trial("power_alone_starts_a_cluster_again_and_leaves_no_dead_pods", off_and_on),
        trial("a_cluster_starts_after_400_days", much_later),
    ]
}

fn boot() -> Result<Scene> {
    let disks = tempfile::tempdir()?;
    let mut options = ["--driver", "uml", "--timeout", "900"].map(str::to_owned).to_vec();
    for machine in MACHINES {
        fs::File::create(disks.path().join(machine))?.set_len(16 << 30)?;
        options.push(format!("--data-disk={machine}={}", text(&disks.path().join(machine))));
    }
    let cluster = Cluster::boot_with(
        &three_nodes::description(),
        &options.iter().map(String::as_str).collect::<Vec<_>>(),
    )?;
    postgres::start(&cluster)?;
    WEB.iter().try_for_each(|words| cluster.kubectl(&words.split(' ').collect::<Vec<_>>()).map(drop))?;
    Ok(Scene { identities: identities(&cluster)?, cluster, options, _disks: disks })
}

/// Of members and Nodes.
fn identities(cluster: &Cluster) -> Result<Vec<Value>> {
    let members = Client::admin(&cluster.files()).results(&["etcd", "status"])?;
    let members = members.iter().map(|member| Ok(member["reply"]["member"]["id"].clone()));
    let nodes = MACHINES.iter().map(|name| Ok(cluster.get(&["node", name])?["metadata"]["uid"].take()));
    members.chain(nodes).collect()
}

fn one_machine(scene @ Scene { cluster, .. }: &Scene) -> Result<()> {
    changes::edit(cluster, &[("10.77.0.12", "10.77.0.22")])?;
    ensure!(scene.refusal(&["apply"])?.contains("slipway cluster move"));
    ensure!(scene.refusal(&["move"])?.contains("The others keep running"));
    // As after a pull from git: no list has the machine's old address.
    let list = cluster.files().join("node-api/machines.toml");
    fs::write(&list, fs::read_to_string(&list)?.replace("10.77.0.12", "10.77.0.22"))?;
    ensure!(changes::change(cluster, &["move", "--dry-run"])?.contains("s3: no answer"));
    let words = ["move", "--reboot", "--yes", "--at", "s3=10.77.0.12"];
    let moving = || changes::change(cluster, &words).map(|printed| println!("{printed}"));
    let gaps = Gaps::during(cluster, moving)?;
    scene.is_whole(["10.77.0.10", "10.77.0.11", "10.77.0.22"])?;
    gaps.check("a machine moved")
}

fn swapped(scene @ Scene { cluster, .. }: &Scene) -> Result<()> {
    changes::edit(cluster, &[("0.10\"", "first"), ("0.11\"", "0.10\""), ("10.77.first", "10.77.0.11\"")])?;
    let mut command = cli::command(["cluster", "move", "--reboot", "--yes", &text(&cluster.files())])?;
    let mut moving = Process(command.stdout(Stdio::piped()).spawn()?);
    let mut lines = BufReader::new(moving.0.stdout.take().context("reading the output")?).lines();
    lines
        .find(|line| line.as_ref().is_ok_and(|line| line.contains("has stored")))
        .context("no config was stored")??;
    drop(moving);
    MACHINES.iter().try_for_each(|machine| cluster.power("kill", machine))?;
    MACHINES.iter().try_for_each(|machine| cluster.power("start", machine))?;
    let printed = wait::until("the move is finished", TIMEOUT, || {
        changes::change(cluster, &["move", "--reboot", "--yes"])
    })?;
    println!("{printed}");
    scene.is_whole(["10.77.0.11", "10.77.0.10", "10.77.0.22"])
}

fn other_subnet(scene @ Scene { cluster, options, .. }: &Scene) -> Result<()> {
    let config = |machine: &str| cluster.files().join(format!("machines/{machine}.slipway"));
    let old = ["s1", "s2"].map(|machine| fs::read(config(machine)).map(|bytes| (config(machine), bytes)));
    let volume = "{apiVersion: v1, kind: PersistentVolume, metadata: {name: share}, spec: {capacity: {storage: 1Gi}, \
                  accessModes: [ReadWriteMany], nfs: {server: 10.77.0.5, path: /}}}";
    cluster.apply(&format!("---\n{volume}"))?;
    changes::edit(cluster, &[("10.77.0.", "10.88.0.")])?;
    let preview = changes::change(cluster, &["move", "--dry-run"])?;
    for line in
        ["s3: 10.77.0.22 -> 10.88.0.22", "10.77.0.5 in persistentvolumes/share", "kubeconfigs of other users"]
    {
        ensure!(preview.contains(line), "{preview}");
    }
    cluster.power("kill", "s3")?;
    ensure!(scene.refusal(&["move", "--yes"])?.contains("no answer from s3"));
    let unfinished = scene.refusal(&["move", "--yes", "--force"])?;
    ensure!(unfinished.contains("their new configs, but not s3"), "{unfinished}");
    MACHINES.iter().try_for_each(|machine| cluster.wait_until_off(machine, TIMEOUT))?;
    cli::run(["lab", "down", cluster.lab()])?;
    // Only s3 gets a disk with its new config.
    let mut new = Vec::new();
    for file in old {
        let (path, bytes) = file?;
        new.push((path.clone(), fs::read(&path)?));
        fs::write(path, bytes)?;
    }
    let up = ["lab", "up", cluster.lab(), "--cluster", &text(&cluster.files())].map(str::to_owned);
    let booted = cli::run(up.iter().chain(options));
    new.into_iter().try_for_each(|(path, bytes)| fs::write(path, bytes))?;
    booted?;
    scene.is_whole(["10.88.0.11", "10.88.0.10", "10.88.0.22"])?;
    ensure!(changes::change(cluster, &["apply"])?.contains("no changes"));
    Ok(())
}

fn off_and_on(scene @ Scene { cluster, .. }: &Scene) -> Result<()> {
    scene.shut_down(&["--within", "120s"])?;
    ensure!(fs::metadata(cluster.files().join("snapshots/before-shutdown.db"))?.len() > 0);
    for machine in ["s3", "s1", "s2"] {
        cluster.power("start", machine)?;
        std::thread::sleep(Duration::from_secs(15));
    }
    scene.is_whole(["10.88.0.11", "10.88.0.10", "10.88.0.22"])?;
    wait::until("all pods run", TIMEOUT, || {
        let pods = cluster.kubectl(&["get", "pods", "--all-namespaces", "--no-headers"])?;
        ensure!(pods.lines().all(|pod| pod.contains("Running")), "{pods}");
        Ok(())
    })
}

/// This computer's credentials are too old for such machines. A new pod shows that all parts of Kubernetes work.
fn much_later(scene @ Scene { cluster, .. }: &Scene) -> Result<()> {
    let old = cluster.kubectl(&["get", "pods", "--output", "name"])?;
    scene.shut_down(&[])?;
    let boots = |machine| anyhow::Ok(cluster.console(machine)?.matches("machine: up").count());
    for machine in MACHINES {
        cluster.fault(machine, &["clock", "+9600h"])?;
    }
    let before = MACHINES.map(boots);
    MACHINES.iter().try_for_each(|machine| cluster.power("start", machine))?;
    for (machine, before) in MACHINES.into_iter().zip(before) {
        cluster.wait_for_line(machine, &["machine: up"], before?, TIMEOUT)?;
        ensure!(cluster.console(machine)?.contains("config expired"), "{machine} has today's time");
    }
    let port = cli::run(["lab", "forward", "10.88.0.10:30080", "--lab", cluster.lab()])?;
    wait::until("a new pod answers", TIMEOUT, || {
        let (mut stream, mut answer) = (TcpStream::connect(port.trim())?, String::new());
        stream.set_read_timeout(Some(Duration::from_secs(3)))?;
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
        stream.read_to_string(&mut answer)?;
        let pod = answer.split_whitespace().find(|word| word.starts_with("web-"));
        ensure!(pod.is_some_and(|pod| !old.contains(pod)), "{answer:?}");
        Ok(())
    })
}
