//! Machines with arm64, which QEMU emulates. New kernel arguments make new versions.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use e2e::api::Client;
use e2e::cluster::Cluster;
use e2e::machine::Setup;
use e2e::{cli, wait};
use libtest_mimic::Trial;

use crate::shared::alone;
use crate::upgrade::text;
use crate::{life, links, single};

const ARM64: &str = "arch = 'arm64'\n";
const EMULATED: Duration = Duration::from_secs(900);

pub fn trials() -> Vec<Trial> {
    vec![
        alone("arm64::a_cd_installs", || installation("iso", &["--boot=iso"])),
        alone("arm64::a_stick_installs_with_secure_boot", || {
            installation("iso", &["--boot=usb", "--secure-boot"])
        }),
        alone("arm64::pxe_installs", || installation("pxe", &["--boot=pxe"])),
        alone("arm64::one_machine_runs_a_pod_upgrades_and_returns_from_a_bad_version", one_machine),
        alone("arm64::workers_of_both_architectures_serve_and_upgrade", mixed),
    ]
}

fn installation(artifact: &str, options: &[&str]) -> Result<()> {
    let mut setup =
        Setup::described("e2e-arm64", |demo| links::described(demo, "", &format!("{ARM64}install = true")))?;
    // Fails if there is a key already.
    cli::attempt(["keys", "secure-boot"])?;
    cli::run(["build", "lb", "--arch=arm64", "--artifact", artifact, "--out", &text(&setup.path("images"))])?;
    setup.use_images(setup.path("images"));
    let machine = setup.boot_by_firmware(&[], options)?;
    machine.wait_for_line(&["installed on /dev/vda"], 0)?;
    machine.wait_for_line(&["machine: up"], 0)?;
    machine.order("reboot")?;
    machine.wait_for_line(&["stage1: root", "verified on", "/dev/vda2"], 0)?;
    machine.wait_for_line(&["machine: up"], 1)?;
    ensure!(machine.console()?.contains("Secure Boot is enabled") == options.contains(&"--secure-boot"));
    Ok(())
}

fn description(machines: &str, argument: &str) -> String {
    let single = include_str!("../../profiles/examples/single.toml").replace(" = true", " = false");
    // Page table isolation makes emulated system calls several times slower.
    format!("{single}{machines}[system]\nkernel-arguments = ['kpti=0', '{argument}']")
}

fn boot(machines: &str, images: &Path) -> Result<Cluster> {
    let out = &text(images);
    Cluster::boot_made(
        &description(machines, "first=1"),
        &["--driver=uml", "--boot=disk", "--images", out],
        |path, files| {
            cli::run(["cluster", "new", path, "--output", files])?;
            cli::run(["build", "--component=kernel-um", "--component=kubectl", "--out", out])?;
            cli::run(["build", "--cluster", files, "--artifact=disk", "--out", out]).map(drop)
        },
    )
}

fn upgrade(cluster: &Cluster, machines: &str, argument: &str) -> Result<String> {
    life::describe(cluster, &description(machines, argument))?;
    let out = tempfile::tempdir()?;
    // A busy emulated machine can miss the health check, before anything changes.
    wait::until("the upgrade begins", EMULATED, || {
        match Client::admin(&cluster.files()).text(&[
            "upgrade",
            "--all",
            "--build",
            "--out",
            &text(out.path()),
        ]) {
            Err(error) if error.to_string().contains("some machines were left out") => Err(error),
            outcome => Ok(outcome),
        }
    })?
}

fn all_run(cluster: &Cluster, argument: &str, count: usize) -> Result<()> {
    let lines = Client::admin(&cluster.files()).text(&["read", "/proc/cmdline"])?;
    ensure!(lines.matches(argument).count() == count, "{lines}");
    Ok(())
}

fn one_machine() -> Result<()> {
    let images = tempfile::tempdir()?;
    let cluster = &boot(ARM64, images.path())?;
    single::runs_a_pod(cluster)?;
    upgrade(cluster, ARM64, "second=1")?;
    let bad = upgrade(cluster, ARM64, "module_blacklist=erofs");
    ensure!(bad.as_ref().is_err_and(|error| error.to_string().contains("went back")), "{bad:?}");
    all_run(cluster, "second=1", 1)?;
    single::runs_a_pod(cluster)
}

fn mixed() -> Result<()> {
    let worker = |n| format!("[[machine]]\nname = 'w{n}'\nrole = 'worker'\naddress = '10.77.0.1{n}'\n");
    let (images, machines) = (tempfile::tempdir()?, &format!("{}{}{ARM64}", worker(1), worker(2)));
    let cluster = &boot(machines, images.path())?;
    ensure!(cluster.node_ready("w2", EMULATED)?["status"]["nodeInfo"]["architecture"] == "arm64");
    upgrade(cluster, machines, "second=1")?;
    all_run(cluster, "second=1", 3)?;

    cluster.kubectl(&["cordon", "s1", "w1"])?;
    single::runs_a_pod(cluster)?;
    wait::until("the control plane reaches the pod", EMULATED, || {
        cluster.kubectl(&["get", "--raw", "/api/v1/namespaces/default/services/echo:80/proxy/"])
    })
    .map(drop)
}
