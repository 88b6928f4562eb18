//! `slipway serve` for a lab whose machines boot over the network.
//!
//! The lab's gateway is the network's DHCP server; `slipway serve` runs beside it. The supervisor does what an operator
//! would do: it approves a machine's code if the machine's console shows the same one.

use std::io::{BufRead, BufReader, Lines, Write};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::process::{ChildStdin, ChildStdout, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use lab::{Boot, HostService, LabDir, MachineSpec, Protocol};
use lab_registry::server as registry;
use serde_json::Value;

use crate::record::UpRecord;

/// The port of the gateway for HTTP.
const HTTP: u16 = 8080;
/// The gateway's ports, and their names in the event `listening`.
const SERVICES: [(&str, u16, Protocol); 4] = [
    ("dhcp", 67, Protocol::Udp),
    ("boot-server", 4011, Protocol::Udp),
    ("tftp", 69, Protocol::Udp),
    ("http", HTTP, Protocol::Tcp),
];
/// How often consoles are read while a code waits for approval.
const POLL: Duration = Duration::from_millis(500);

/// Starts the server if a machine boots from the network. It ends with this process. Returns its services for the gateway.
pub(crate) fn start(dir: &LabDir) -> Result<Vec<HostService>> {
    let spec = dir.read_spec()?;
    let boots =
        |machine: &MachineSpec| matches!(machine.boot, Boot::Firmware { network_boot_index: Some(_), .. });
    if !spec.with_spares().any(boots) {
        return Ok(Vec::new());
    }
    let record = UpRecord::read(dir)?;
    let IpAddr::V4(gateway) = spec.network.gateway else {
        anyhow::bail!("booting over the network needs IPv4")
    };
    let program = std::env::current_exe().context("finding this program")?;
    let mut server = Command::new(program)
        .args(["serve", "--json", "--behind-gateway", "--address", &gateway.to_string()])
        .args(["--http-port", &HTTP.to_string(), "--kernel-argument"])
        .arg(format!("slipway.registry-mirror=http://{gateway}:{}", registry::PORT))
        .arg("--cluster")
        .arg(&record.cluster)
        .arg("--images")
        .arg(&record.images)
        .args(spec.machines.iter().map(|machine| format!("--mac={}={}", machine.name, machine.mac)))
        .args(spec.spares.first().map(|spare| format!("--pool={}", crate::pool::pool_of(spare))))
        // Ctrl-C on the terminal must not end it.
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .context("starting slipway serve")?;
    let (Some(stdin), Some(stdout)) = (server.stdin.take(), server.stdout.take()) else {
        bail!("slipway serve has no standard input and output");
    };
    let mut events = BufReader::new(stdout).lines();
    let services = loop {
        let line = events.next().context("slipway serve has ended")?.context("reading from slipway serve")?;
        eprintln!("{line}");
        let event: Value = serde_json::from_str(&line).with_context(|| format!("parsing {line:?}"))?;
        if event["event"] == "listening" {
            break services(&event)?;
        }
    };
    let dir = dir.clone();
    std::thread::spawn(move || approve(&dir, &spec.spares, events, stdin));
    Ok(services)
}

fn services(event: &Value) -> Result<Vec<HostService>> {
    let service = |(name, port, protocol): (&str, u16, Protocol)| {
        let address = event["addresses"][name].as_str().and_then(|text| text.parse::<SocketAddr>().ok());
        let address = address.with_context(|| format!("slipway serve has no address for {name}"))?;
        Ok(HostService { port, protocol, address })
    };
    SERVICES.into_iter().map(service).collect()
}

/// Approves codes until the server ends. The supervisor's log gets all events.
fn approve(
    dir: &LabDir,
    spares: &[MachineSpec],
    events: Lines<BufReader<ChildStdout>>,
    mut stdin: ChildStdin,
) {
    let (sender, lines) = channel();
    std::thread::spawn(move || {
        for line in events.map_while(Result::ok) {
            eprintln!("{line}");
            if sender.send(line).is_err() {
                return;
            }
        }
    });
    let mut waiting: Vec<(String, String)> = Vec::new();
    while let Some(line) = next(&lines) {
        waiting.extend(line.as_deref().and_then(code));
        waiting.retain(|(machine, code)| {
            // The server calls a member by its MAC address.
            let spare = spares.iter().find(|it| machine.ends_with(&format!(".{}", it.mac).replace(':', "")));
            let console =
                std::fs::read(dir.console(spare.map_or(machine, |it| &it.name))).unwrap_or_default();
            let is_shown = console.windows(code.len()).any(|part| part == code.as_bytes());
            // If the server has ended, so does this loop.
            !is_shown || writeln!(stdin, "approve {code}").is_err()
        });
    }
}

/// The next line, or `Some(None)` if there was none for a while. `None` after the last one.
fn next(lines: &Receiver<String>) -> Option<Option<String>> {
    match lines.recv_timeout(POLL) {
        Ok(line) => Some(Some(line)),
        Err(RecvTimeoutError::Timeout) => Some(None),
        Err(RecvTimeoutError::Disconnected) => None,
    }
}

/// The machine and its code, if an event is a request for approval.
fn code(event: &str) -> Option<(String, String)> {
    let event: Value = serde_json::from_str(event).ok()?;
    Some((event["machine"].as_str()?.to_owned(), event["code"].as_str()?.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_and_codes_are_read_from_events() {
        let listening = serde_json::json!({ "addresses": {
            "dhcp": "127.0.0.1:1", "boot-server": "127.0.0.1:2", "tftp": "127.0.0.1:3", "http": "127.0.0.1:4",
        }});
        let found = services(&listening).unwrap();
        assert_eq!((found[1].port, found[1].address.port(), found[1].protocol), (4011, 2, Protocol::Udp));
        let event = ::serve::Event::Progress {
            machine: "w1".to_owned(),
            stage: ::serve::Stage::Approval,
            detail: String::new(),
            code: Some("7KQM3XWDP10T".parse().unwrap()),
        };
        let text = serde_json::to_string(&event).unwrap();
        assert_eq!(code(&text), Some(("w1".to_owned(), "7KQM-3XWD-P10T".to_owned())));
        assert_eq!(code(r#"{"event":"problem","client":"10.77.0.9","text":"x"}"#), None);
    }
}
