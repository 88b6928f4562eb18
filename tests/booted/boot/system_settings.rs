//! Kernel arguments, modules, guest agents and the choice of NICs, on a single machine.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;

use anyhow::{Context, Result, ensure};
use e2e::descriptions::described;
use e2e::machine::Setup;
use e2e::nodes::link_with;
use e2e::wait::{self, TIMEOUT};
use e2e::{lab_files, shared};
use libtest_mimic::Trial;
use serde_json::json;

const LAB: &str = "e2e-system";
const SERVER: &str = r#"
[system]
kernel-arguments = ["dummy.numdummies=3"]
kernel-modules = ["dummy", "tcp_bbr", "tcp_cubic"]
sysctls = { "net.ipv4.tcp_congestion_control" = "bbr" }
guest-agents = ["qemu", "vmware"]

[[network.extra]]
name = "storage"
subnet = "10.78.0.0/24"
cards = ["00:12.0"]
mtu = 9000
"#;

pub fn on_qemu() -> Vec<Trial> {
    vec![
        shared::alone(
            "boot::system_settings::a_signed_image_has_the_arguments_modules_nics_and_agents_of_its_description",
            server,
        ),
        shared::alone("boot::system_settings::a_machine_enrols_over_a_vlan_on_a_bond", enrols),
    ]
}

fn server() -> Result<()> {
    let mut setup = Setup::described(LAB, |demo| {
        described(demo, "cards = ['virtio_net']\nbond = 'active-backup'", "addresses.storage = '10.78.0.10'")
            + SERVER
    })?;
    setup.build_signed_image()?;
    let machine = setup.boot_by_firmware(&[], &["--boot", "disk", "--secure-boot"])?;
    machine.wait_for_line(&["UEFI Secure Boot is enabled"], 0)?;
    machine.wait_for_line(&["machine: up"], 0)?;
    let client = setup.client();
    let storage = link_with(&client, "lb1", "10.78.0.10/24")?;
    ensure!(storage["mac"] == "52:54:02:4d:00:01" && storage["mtu"] == 9000, "{storage}");
    let console = machine.console()?;
    ensure!(!console.contains("kernel-settings: problem"), "{console}");
    ensure!(client.text(&["logs", "open-vm-tools", "--node", "lb1"])?.contains("does not run on VMware"));
    machine.fault(&["unplug", "0"])?;
    ensure!(link_with(&client, "lb1", "10.77.0.10/24")?["name"] == "bond-machines");

    let agent = UnixStream::connect(lab_files::sockets(LAB)?.join("guest-agent"))?;
    agent.set_read_timeout(Some(TIMEOUT))?;
    let send = |command: &str| writeln!(&agent, "{}", json!({ "execute": command }));
    let mut answers = BufReader::new(&agent).lines();
    for (command, expected) in [
        ("guest-network-get-interfaces", "10.78.0.10"),
        // The module was loaded, with its parameter.
        ("guest-network-get-interfaces", "dummy2"),
        ("guest-fsfreeze-freeze", "\"return\": 2"),
        ("guest-fsfreeze-thaw", "\"return\": 2"),
        ("guest-exec", "disabled"),
    ] {
        send(command)?;
        let answer = answers.next().context("the agent has ended")??;
        ensure!(answer.contains(expected), "{command}: {answer}");
    }
    send("guest-shutdown")?;
    machine.wait_for_line(&["switched itself off"], 0)?;
    Ok(())
}

fn enrols() -> Result<()> {
    let setup = Setup::described(LAB, |demo| described(demo, "bond = '802.3ad'\nvlan = 10", ""))?;
    let machine = setup.boot_by_firmware(&[], &["--boot", "pxe"])?;
    machine.wait_for_line(&["machine: up"], 0)?;
    let log = wait::until("the machine answers", TIMEOUT, || {
        setup.client().text(&["logs", "enrol", "--node", "lb1"])
    })?;
    ensure!(
        log.lines().any(|line| line.contains("temporary address") && line.contains("vlan-machines")),
        "{log}"
    );
    Ok(())
}
