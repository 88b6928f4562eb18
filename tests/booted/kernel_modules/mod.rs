//! The extensions that compile kernel modules.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use e2e::api::Client;
use e2e::cluster::Cluster;
use e2e::shared::alone;
use e2e::wait::{self, TIMEOUT};
use e2e::{cli, machine};
use libtest_mimic::Trial;
use serde_json::json;

const EMULATED: Duration = Duration::from_secs(900);

pub fn trials() -> Vec<Trial> {
    vec![alone("kernel_modules::a_container_gets_a_mock_gpu_by_cdi", cdi)]
}

pub fn on_qemu() -> Vec<Trial> {
    vec![alone("kernel_modules::signed_modules_load_and_zfs_returns_after_a_power_cut", signed)]
}

fn single_with(more: &str) -> String {
    include_str!("../../../profiles/examples/single.toml").replace(" = true", " = false") + more
}

fn build(description: &str, files: &str, options: &[&str]) -> Result<()> {
    cli::run(["cluster", "new", description, "--output", files])?;
    // Fails if there is a key already.
    cli::attempt(["keys", "secure-boot"])?;
    let command = ["build", "--component=kernel-um", "--component=kubectl", "--cluster", files, "single"];
    cli::run([&command, options].concat()).map(drop)
}

fn start_shell(cluster: &Cluster, node: &str) -> Result<()> {
    e2e::host_shell::load(cluster)?;
    let container = json!({ "name": "host", "image": "shell:1", "command": ["sleep", "infinity"], "securityContext": { "privileged": true } });
    let spec = json!({ "nodeName": node, "hostPID": true, "hostNetwork": true, "containers": [container] });
    cluster.apply(
        &json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "host" }, "spec": spec })
            .to_string(),
    )?;
    cluster.pod_ready("host", EMULATED).map(drop)
}

fn shell(cluster: &Cluster, script: &str) -> Result<String> {
    cluster.kubectl(&["exec", "host", "--", "bash", "-ec", script])
}

fn signed() -> Result<()> {
    let images = tempfile::tempdir()?;
    let (out, disks) =
        (images.path().to_string_lossy(), ["system", "pool"].map(|name| images.path().join(name)));
    let [system, pool] = disks.each_ref().map(|path| format!("--data-disk=w1={}", path.display()));
    let description = single_with(
        "[[machine]]\nname = 'w1'\nrole = 'worker'\naddress = '10.77.0.11'\n[system]\nextensions = ['nvidia', 'zfs']",
    );
    let options =
        ["--driver=qemu", "--uml=s1", "--boot=disk", "--secure-boot", "--images", &out, &system, &pool];
    let cluster = &Cluster::boot_made(&description, &options, |description, files| {
        build(description, files, &["worker", "--artifact=disk", "--out", &out])?;
        machine::copy(&images.path().join("worker/disk.raw"), &disks[0])?;
        Ok(disks
            .iter()
            .try_for_each(|path| File::options().create(true).append(true).open(path)?.set_len(8 << 30))?)
    })?;
    start_shell(cluster, "w1")?;
    let client = Client::admin(&cluster.files());
    let status = client.reply("w1", &["status"])?.to_string();
    ensure!(!status.contains("zfs") && !status.contains("nvidia"), "without a pool and a GPU: {status}");
    // The module itself says so, after Linux has accepted its signature.
    ensure!(client.text(&["dmesg"])?.contains("NVRM: No NVIDIA GPU found"));

    shell(
        cluster,
        "nsenter -t 1 -m zpool create -m /var/mnt/tank tank /dev/disk/by-id/virtio-disk1
        echo row | dd of=/proc/1/root/var/mnt/tank/file conv=fsync",
    )?;
    cluster.power("kill", "w1")?;
    cluster.power("start", "w1")?;
    wait::until("the pool is back", EMULATED, || {
        ensure!(client.text(&["mounts"])?.contains("/var/mnt/tank"));
        ensure!(shell(cluster, "cat /proc/1/root/var/mnt/tank/file")? == "row\n");
        Ok(())
    })
}

const MOCK: &str = r#"description = "a mock of NVIDIA's driver"
components = ["ctr"]
[files]
file = [{ path = "/usr/lib/mock/nvml", source = "nvml" }, { path = "/usr/lib/mock/smi", source = "smi", mode = "0755" }]
text = [{ path = "/usr/lib/mock/devices", text = "Character devices:\n195 nvidia\n195 nvidiactl\n509 nvidia-uvm\n" }]"#;

fn cdi() -> Result<()> {
    let images = tempfile::tempdir()?;
    let out = images.path().to_string_lossy();
    let description = single_with("[system]\nextensions = ['nvidia', 'mock.toml']");
    let cluster = &Cluster::boot_made(&description, &["--images", &out], |description, files| {
        let beside = |name| Path::new(description).with_file_name(name);
        fs::write(beside("mock.toml"), MOCK)?;
        fs::write(beside("mock.c"), include_str!("mock_nvml.c"))?;
        for (name, kind) in [("nvml", "-shared"), ("smi", "-pie")] {
            let flags = ["-std=c2x", "-Wall", "-Werror", "-fPIC", kind, "-o"];
            ensure!(Command::new("cc").args(flags).args([name, "mock.c"].map(beside)).status()?.success());
        }
        build(description, files, &["--out", &out])
    })?;
    start_shell(cluster, "s1")?;
    let client = Client::admin(&cluster.files());
    let log = || client.text(&["logs", "nvidia-cdi"]);
    ensure!(log()?.contains("has no NVIDIA GPU"));
    let real = shell(cluster, "nsenter -t 1 -m nvidia-smi || true")?;
    ensure!(real.contains("couldn't communicate with the NVIDIA driver"), "{real}");

    shell(
        cluster,
        "mock() { nsenter -t 1 -m mount --bind /usr/lib/mock/$1 $2; }
        mock devices /proc/devices
        mock nvml /usr/lib/x86_64-linux-gnu/libnvidia-ml.so.1
        mock smi /usr/bin/nvidia-smi
        mknod /proc/1/root/dev/nvidia0 c 195 0",
    )?;
    client.reply("s1", &["services", "restart", "nvidia-cdi"])?;
    wait::until("there is a specification", TIMEOUT, || {
        ensure!(shell(cluster, "test -s /proc/1/root/run/cdi/nvidia.yaml").is_ok(), "{}", log()?);
        Ok(())
    })?;
    let seen = shell(
        cluster,
        "nsenter -t 1 -m ctr -n k8s.io run --rm --device nvidia.com/gpu=0 docker.io/library/shell:1 gpu \
            bash -ec 'ls /dev/nvidia*; nvidia-smi; LD_TRACE_LOADED_OBJECTS=1 LD_PRELOAD=libcuda.so.1 cat'",
    )?;
    for path in ["/dev/nvidia0", "/dev/nvidiactl", "/dev/nvidia-uvm", "libcuda.so.1 => /"] {
        ensure!(seen.contains(path), "the container lacks {path}: {seen}");
    }
    Ok(())
}
