//! Boots a machine over the network, and enrols it as an operator does.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::lab_files::lab_directory;
use crate::machine::Setup;
use crate::wait;

pub const LAB: &str = "e2e-network-boot";
const MAC: &str = "52:54:00:4d:00:10";
/// A public key that the lab does not approve, since no console shows its code.
const KEY: &str = "BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=";
/// Long enough for emulation without KVM.
const TIMEOUT: Duration = Duration::from_secs(300);
const HTTP_TIMEOUT: Duration = Duration::from_secs(30);

/// `setup` is that of [`LAB`].
pub fn boots(setup: Setup, options: &[&str], firmware: &str) -> Result<()> {
    // A BIOS would start the disk, because it has a partition table.
    let is_used = !options.contains(&"bios");
    let disk = if is_used { setup.used_disk("disk.img")? } else { setup.blank_disk("disk.img")? };
    let machine = setup.boot_by_firmware(&[&disk], options)?;
    machine.wait_for_line(&["waits for its config", "approve it"], 0)?;
    if is_used {
        choose_disk(&setup)?;
        machine.wait_for_line(&["machine: clearing /dev/vda"], 0)?;
    }
    machine.wait_for_line(&["is lb1 of cluster demo"], 0)?;
    machine.wait_for_line(&["machine: up"], 0)?;
    let events = events()?;
    let is = |event: &Value, stage: &str| event["machine"] == "lb1" && event["stage"] == stage;
    for stage in ["dhcp", "kernel", "approval", "config"] {
        ensure!(events.iter().any(|event| is(event, stage)), "no event for stage {stage}: {events:#?}");
    }
    let detail = |event: &Value| event["detail"].as_str().is_some_and(|text| text.starts_with(firmware));
    ensure!(events.iter().any(|event| is(event, "dhcp") && detail(event)), "no {firmware}: {events:#?}");
    strangers_get_nothing(&events)
}

/// As an operator: lists the machine's disks, reads what the used disk would lose, and confirms the loss.
fn choose_disk(setup: &Setup) -> Result<()> {
    let has_partitions =
        |event: &Value| event["disks"][0]["holds"].as_str().is_some_and(|text| text.contains("MBR"));
    wait::until("the server shows the disks", TIMEOUT, || {
        events()?.iter().find(|event| has_partitions(event)).map(drop).context("it does not")
    })?;
    command(setup, "disk lb1 vda")?;
    let question = "type: disk lb1 vda yes";
    wait::until("the server asks", TIMEOUT, || {
        log()?.contains(question).then_some(()).context("it does not")
    })?;
    command(setup, "disk lb1 vda yes")
}

/// Types a command for `slipway serve`, which has its input from the lab's supervisor.
fn command(setup: &Setup, command: &str) -> Result<()> {
    let cluster = setup.path("cluster").display().to_string();
    let serves = |process: &PathBuf| {
        let arguments = fs::read_to_string(process.join("cmdline")).unwrap_or_default();
        ["serve", &cluster].iter().all(|word| arguments.split('\0').any(|argument| argument == *word))
    };
    let mut processes =
        fs::read_dir("/proc").context("listing processes")?.flatten().map(|entry| entry.path());
    let input = processes.find(serves).context("slipway serve is not running")?.join("fd/0");
    fs::write(&input, format!("{command}\n")).with_context(|| format!("writing to {}", input.display()))
}

/// Asks for the config as another machine, and as the same one with another key.
fn strangers_get_nothing(events: &[Value]) -> Result<()> {
    let server = events.iter().find_map(|event| event["addresses"]["http"].as_str());
    let server = server.context("the server has not said where it listens")?;
    for (mac, status) in [("02:00:00:00:00:01", "404"), (MAC, "202"), (MAC, "202")] {
        let response = enrol(server, mac)?;
        let (head, body) = response.split_once("\r\n\r\n").context("reading the response")?;
        ensure!(head.contains(status) && body.is_empty(), "{mac} gets {response:?}");
        // The lab approves codes within this time.
        std::thread::sleep(Duration::from_secs(2));
    }
    Ok(())
}

fn enrol(server: &str, mac: &str) -> Result<String> {
    let body = format!(r#"{{"key":"{KEY}","macs":["{mac}"]}}"#);
    let mut stream = TcpStream::connect(server).with_context(|| format!("connecting to {server}"))?;
    stream.set_read_timeout(Some(HTTP_TIMEOUT)).context("setting a timeout")?;
    let length = body.len();
    write!(
        stream,
        "POST /enrol HTTP/1.1\r\nhost: lab\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
    )
    .context("sending the request")?;
    let mut response = String::new();
    stream.read_to_string(&mut response).context("reading the response")?;
    Ok(response)
}

/// The events of `slipway serve`.
fn events() -> Result<Vec<Value>> {
    Ok(log()?.lines().filter_map(|line| serde_json::from_str(line).ok()).collect())
}

/// The log of the lab's supervisor.
fn log() -> Result<String> {
    let path = lab_directory(LAB)?.join("supervisor.log");
    fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))
}
