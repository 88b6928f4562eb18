//! Disk images of Debian for the comparison, with the programs that Kubernetes' guides install.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::run::{component, quiet};
use crate::{debian, docker_archive};

/// Both are the same programs: kubeadm upgrades a cluster if the tag of its images changes.
pub const VERSIONS: [&str; 2] = ["v1.36.7", "v1.36.8"];

const COMMON: [&str; 10] = [
    "ca-certificates",
    "curl",
    "dbus",
    "iproute2",
    "openssh-server",
    "procps",
    "sudo",
    "systemd-sysv",
    "systemd-timesyncd",
    "udev",
];
const NODE_COMPONENTS: [&str; 6] = ["containerd", "ctr", "e2e-kubeadm", "kubectl", "kubernetes-node", "runc"];

/// Writes `lb.img` and `node.img` beside their files in `lb` and `node`. `key` may log in as root.
pub fn build(work: &Path, key: &Path) -> Result<()> {
    let (lb, node) = (work.join("lb"), work.join("node"));
    debian::bootstrap(&lb, &[&COMMON[..], &["haproxy", "keepalived"]].concat())?;
    debian::bootstrap(&node, &[&COMMON[..], &["containernetworking-plugins", "iptables"]].concat())?;
    for name in NODE_COMPONENTS {
        quiet(Command::new("cp").arg("--archive").arg(component(name)?.join("usr")).arg(&node))?;
    }
    write_pod_images(&node)?;
    shell(&node, include_str!("../../../kubeadm/node.sh"))?;
    for root in [lb, node] {
        shell(&root, include_str!("../../../kubeadm/machine.sh"))?;
        quiet(
            Command::new("install")
                .args(["-D", "--mode=600"])
                .arg(key)
                .arg(root.join("root/.ssh/authorized_keys")),
        )?;
        quiet(Command::new("mkfs.ext4").arg("-d").arg(&root).arg(root.with_extension("img")).arg("8G"))?;
    }
    Ok(())
}

fn shell(directory: &Path, script: &str) -> Result<()> {
    quiet(Command::new("sh").args(["-ec", script]).current_dir(directory))
}

/// Writes the images that kubeadm asks for into `/images`, made of our components.
fn write_pod_images(root: &Path) -> Result<()> {
    let mut names = String::new();
    for version in VERSIONS {
        let mut kubeadm = Command::new(root.join("usr/bin/kubeadm"));
        let output = kubeadm.args(["config", "images", "list", "--kubernetes-version", version]).output();
        names += &String::from_utf8_lossy(&output.context("starting kubeadm")?.stdout);
    }
    names += "slipway.local/http-echo:1\n";
    let images: [(&str, &[&str], &str); 5] = [
        ("http-echo:", &["http-echo"], "/http-echo"),
        ("kube-", &["kubernetes-server", "nftables"], "kube-apiserver"),
        ("etcd:", &["etcd"], "etcd"),
        ("coredns:", &["coredns"], "/coredns"),
        ("pause:", &["pause"], "/pause"),
    ];
    // kubeadm has the path of kube-proxy, and nft those of its libraries.
    let links =
        [("usr/local/bin/kube-proxy", "/usr/bin/kube-proxy"), ("lib", "usr/lib"), ("lib64", "usr/lib64")];
    fs::create_dir(root.join("images")).context("creating a directory for images")?;
    for (number, (prefix, components, entrypoint)) in images.into_iter().enumerate() {
        let names: Vec<&str> = names.lines().filter(|name| name.contains(&format!("/{prefix}"))).collect();
        ensure!(!names.is_empty(), "kubeadm names no image {prefix}");
        let directories = components.iter().map(|name| component(name)).collect::<Result<Vec<_>>>()?;
        let image = docker_archive::image(&docker_archive::layer(&directories, &links)?, entrypoint, &names)?;
        fs::write(root.join(format!("images/{number}.tar")), image).context("writing an image")?;
    }
    Ok(())
}
