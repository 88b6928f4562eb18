//! kubeadm's side of the comparison: the steps of its guides for high availability and upgrades, over SSH.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, anyhow, ensure};
use e2e::wait;
use lab::{Boot, Create, Disk, LabSpec, Labs};
use nix::unistd::geteuid;
use serde_json::{Value, json};
use walkdir::WalkDir;

use super::images::{self, VERSIONS};
use super::{NODES, System, TIMEOUT};
use crate::bench::ha::events::Lab;
use crate::repro::make_empty;
use crate::run::{quiet, slipway};

const API: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 77, 0, 100)), 6443);
const KUBECTL: &str = "kubectl --kubeconfig /etc/kubernetes/admin.conf";
/// User-mode Linux has one CPU, and no modules that kubeadm could look for.
const IGNORED: &str = "--ignore-preflight-errors NumCPU,SystemVerification";

pub struct Debian {
    work: PathBuf,
    spec: LabSpec,
    labs: Labs,
}

impl Debian {
    pub fn build(work: &Path, (mut spec, labs): (LabSpec, Labs)) -> Result<Self> {
        ensure!(geteuid().is_root(), "Debian's images need root");
        crate::host_tools::from_debian(&["mmdebstrap"])?;
        make_empty(work)?;
        quiet(Command::new("ssh-keygen").args(["-t", "ed25519", "-N", "", "-f"]).arg(work.join("key")))?;
        images::build(work, &work.join("key.pub"))?;
        // An empty archive: the kernel then mounts the disk itself.
        let initramfs = work.join("initramfs");
        fs::write(&initramfs, [0; 512]).context("writing an empty initramfs")?;
        for machine in &mut spec.machines {
            let Boot::Disk { kernel, .. } = machine.boot.clone() else {
                anyhow::bail!("Slipway boots from no disk")
            };
            let cmdline = format!("root=/dev/ubda rw net.ifnames=0 systemd.hostname={}", machine.name);
            machine.boot = Boot::Kernel { kernel, initramfs: initramfs.clone(), cmdline };
            let image = root(work, &machine.name).with_extension("img");
            machine.disks = vec![Disk::created("disk.img", Create::Copy { image, extra_bytes: 0 })];
        }
        Ok(Self { work: work.to_owned(), spec, labs })
    }

    /// Runs a script as root, and returns its output.
    fn ssh(&self, lab: &str, machine: &str, script: &str) -> Result<String> {
        let address =
            self.spec.machines.iter().find(|spec| spec.name == machine).context("no such machine")?.address;
        let forward = self.labs.open(&lab.parse()?)?.forward(SocketAddr::new(address, 22))?;
        let mut ssh = Command::new("ssh");
        ssh.args(["-F", "none", "-i"]).arg(self.work.join("key")).args(["-p", &forward.port().to_string()]);
        // The port leads to a machine of this lab only.
        let options = [
            "StrictHostKeyChecking=no",
            "UserKnownHostsFile=/dev/null",
            "LogLevel=ERROR",
            "IdentitiesOnly=yes",
        ];
        ssh.args(
            options
                .into_iter()
                .chain(["BatchMode=yes", "ConnectTimeout=20"])
                .map(|option| format!("-o{option}")),
        );
        ssh.arg(format!("root@{}", forward.ip())).arg(format!("set -e\n{script}")).stdin(Stdio::null());
        let output = ssh.output().context("starting ssh")?;
        let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        ensure!(output.status.success(), "running on {machine}: {script}\n{stdout}{stderr}");
        Ok(stdout.into_owned())
    }

    /// Boots the machines once to configure them and import images, and shuts them down.
    fn prepare(&self, lab: &Lab) -> Result<()> {
        let spec = LabSpec { name: lab.name.parse()?, ..self.spec.clone() };
        self.labs.create(&spec)?;
        self.labs.launch(&spec.name, slipway(&["lab", "supervise"])?)?.detach()?;
        lab.wait_until_up()?;
        let name = &lab.name;
        let prepare = |machine: &str| {
            let script = match is_node(machine) {
                true => include_str!("../../../kubeadm/prepare-node.sh"),
                false => include_str!("../../../kubeadm/prepare-lb.sh"),
            };
            self.ssh(
                name,
                machine,
                &format!("{script}\nfstrim / || true\nsystemd-run --on-active=1 poweroff"),
            )
        };
        thread::scope(|scope| {
            let running: Vec<_> =
                spec.machines.iter().map(|machine| scope.spawn(|| prepare(&machine.name))).collect();
            running.into_iter().try_for_each(|thread| joined(thread).map(drop))
        })?;
        wait::until("the machines are off", TIMEOUT, || {
            let status = lab.status()?;
            let mut machines = status["machines"].as_array().into_iter().flatten();
            ensure!(machines.all(|machine| machine["power"]["power"] == "off"), "some are on");
            Ok(())
        })
    }

    /// Writes the administrator's kubeconfig where `slipway lab up` would.
    fn write_kubeconfig(&self, lab: &Lab) -> Result<()> {
        let text = self.ssh(&lab.name, "cp1", &format!("{KUBECTL} config view --raw --output json"))?;
        let mut config: Value = serde_json::from_str(&text).context("parsing kubeadm's kubeconfig")?;
        let cluster = &mut config["clusters"][0]["cluster"];
        cluster["server"] = json!(format!("https://{}", self.labs.open(&lab.name.parse()?)?.forward(API)?));
        cluster["tls-server-name"] = json!(API.ip());
        let status = lab.status()?;
        let path = status["kubeconfig"].as_str().context("the lab has no place for a kubeconfig")?;
        // `slipway lab kubectl` looks for its program beside the images of this record.
        let record = json!({ "images": self.work.with_file_name("slipway/images"), "cluster": self.work, "nodes": [] });
        fs::write(Path::new(path).with_file_name("up.json"), record.to_string())
            .context("writing the lab's record")?;
        fs::write(path, config.to_string()).with_context(|| format!("writing {path}"))
    }
}

impl System for Debian {
    fn start(&self, lab: &Lab) -> Result<Instant> {
        self.prepare(lab)?;
        let power_on = Instant::now();
        lab.repair()?;
        lab.wait_until_up()?;
        let config = [
            json!({ "apiVersion": "kubeadm.k8s.io/v1beta4", "kind": "ClusterConfiguration", "kubernetesVersion": VERSIONS[0],
                "controlPlaneEndpoint": API, "networking": { "podSubnet": "10.244.0.0/16" } }),
            json!({ "apiVersion": "kubeproxy.config.k8s.io/v1alpha1", "kind": "KubeProxyConfiguration", "mode": "nftables",
                "conntrack": { "maxPerCore": 0 } }),
        ];
        let config = config.map(|document| document.to_string()).join("\n---\n");
        let init = format!(
            "echo '{config}' >kubeadm.yaml\nkubeadm init --config kubeadm.yaml --upload-certs {IGNORED}"
        );
        eprintln!("{}: kubeadm init after {} s", lab.name, power_on.elapsed().as_secs());
        let printed = self.ssh(&lab.name, "cp1", &init)?;
        let option = |name: &str| {
            let value = printed.split_whitespace().skip_while(|word| *word != name).nth(1);
            value
                .map(|value| format!("{name} {value}"))
                .with_context(|| format!("kubeadm init prints no {name}"))
        };
        let join = format!(
            "kubeadm join {API} {} {} {IGNORED}",
            option("--token")?,
            option("--discovery-token-ca-cert-hash")?
        );
        let join_control_plane = format!("{join} --control-plane {}", option("--certificate-key")?);
        eprintln!("{}: kubeadm join after {} s", lab.name, power_on.elapsed().as_secs());
        thread::scope(|scope| {
            let mut workers = self.spec.machines.iter().filter(|machine| machine.name.starts_with('w'));
            let (name, join) = (&lab.name, &join);
            let worker = scope
                .spawn(move || workers.try_for_each(|worker| self.ssh(name, &worker.name, join).map(drop)));
            // etcd accepts one new member at a time.
            self.ssh(&lab.name, "cp2", &join_control_plane)?;
            self.ssh(&lab.name, "cp3", &join_control_plane)?;
            joined(worker)
        })?;
        self.write_kubeconfig(lab)?;
        Ok(power_on)
    }

    fn used_mib(&self, lab: &Lab, machine: &str) -> Result<u64> {
        let text = self.ssh(
            &lab.name,
            machine,
            "awk '/^MemTotal/ { t = $2 } /^MemAvailable/ { print t - $2 }' /proc/meminfo",
        )?;
        Ok(text.trim().parse::<u64>().with_context(|| format!("reading the memory of {machine}"))? >> 10)
    }

    fn files(&self, machine: &str) -> Result<Vec<(String, u32)>> {
        let mut files = Vec::new();
        // Scripts of packages and of /etc do not count.
        for entry in WalkDir::new(root(&self.work, machine).join("usr")) {
            let entry = entry.context("listing Debian's files")?;
            if entry.file_type().is_file() {
                let mode = entry.metadata().context("listing Debian's files")?.mode();
                files.push((entry.file_name().to_string_lossy().into_owned(), mode));
            }
        }
        Ok(files)
    }

    fn open_port(&self) -> u16 {
        22
    }

    fn move_leader(&self, lab: &Lab) -> Result<()> {
        let etcdctl = format!(
            "{KUBECTL} exec --namespace kube-system etcd-cp1 -- etcdctl --cacert /etc/kubernetes/pki/etcd/ca.crt \
             --cert /etc/kubernetes/pki/etcd/peer.crt --key /etc/kubernetes/pki/etcd/peer.key"
        );
        let all = "--endpoints 10.77.0.31:2379,10.77.0.32:2379,10.77.0.33:2379";
        let script =
            format!("{etcdctl} {all} move-leader $({etcdctl} member list | grep cp1 | cut -d , -f 1)");
        self.ssh(&lab.name, "cp1", &script).map(drop)
    }

    fn upgrade(&self, lab: &Lab) -> Result<()> {
        for node in NODES {
            eprintln!("{}: upgrading {node}", lab.name);
            let step = if node == "cp1" { format!("apply --yes {}", VERSIONS[1]) } else { "node".to_owned() };
            self.ssh(&lab.name, node, &format!("kubeadm upgrade {step} {IGNORED}"))?;
            self.ssh(&lab.name, "cp1", &format!("{KUBECTL} drain {node} --ignore-daemonsets --timeout 5m"))?;
            self.ssh(&lab.name, node, "systemctl restart kubelet")?;
            self.ssh(&lab.name, "cp1", &format!("{KUBECTL} uncordon {node}"))?;
        }
        Ok(())
    }
}

fn is_node(machine: &str) -> bool {
    !machine.starts_with("lb")
}

/// The files of a machine's image.
fn root(work: &Path, machine: &str) -> PathBuf {
    work.join(if is_node(machine) { "node" } else { "lb" })
}

fn joined<T>(thread: thread::ScopedJoinHandle<'_, Result<T>>) -> Result<T> {
    thread.join().map_err(|_| anyhow!("a thread has panicked"))?
}
