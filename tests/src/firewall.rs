//! Scans machines of each role from every other role and from outside, and compares them with docs/reference/ports.md.

use std::collections::BTreeSet;
use std::net::Ipv6Addr;
use std::ops::RangeInclusive;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use lab::Mac;
use machine_config::families::Family;
use serde_json::Value;

use crate::api::Client;
use crate::cli;
use crate::cluster::Cluster;
use crate::scanner::{Answer, Host, Scanner, switch_port};
use crate::wait::{self, TIMEOUT};

/// Role, name, and last byte of the address and of the MAC address.
const MACHINES: [(&str, &str, u8, u8); 5] = [
    ("lb", "lb1", 10, 0x10),
    ("etcd", "etcd1", 11, 0x11),
    ("control-plane", "cp1", 12, 0x12),
    ("worker", "w1", 13, 0x13),
    ("worker", "w2", 14, 0x14),
];
/// The scanner uses its NIC.
const STOPPED: &str = "w2";
const OUTSIDE: u8 = 200;
const NODE_API: u16 = 7443;
/// Ports of local services, and ports that no service uses.
const CLOSED: [u16; 7] = [22, 80, 8080, 10248, 10256, 29_999, 32_768];
const NODE_PORT: u16 = 30_080;
const SERVICE: &str = r#"{
    "apiVersion": "v1", "kind": "Service", "metadata": { "name": "node-port" },
    "spec": { "type": "NodePort", "ipFamilies": ["FAMILY"],
              "selector": { "app": "echo" }, "ports": [{ "port": 8080, "nodePort": 30080 }] }
}"#;

fn host(family: Family, number: u8, mac: u8) -> Host {
    let address = match family {
        Family::V4 => [10, 77, 0, number].into(),
        // With the same digits.
        Family::V6 => {
            Ipv6Addr::new(0xfd00, 0x77, 0, 0, 0, 0, 0, u16::from(number / 10) * 16 + u16::from(number % 10))
                .into()
        }
    };
    Host { address, mac: Mac([0x52, 0x54, 0, 0x4d, 0, mac]) }
}

pub fn scan(cluster: &Cluster, family: Family) -> Result<()> {
    let lab = cluster.lab();
    cluster.apply(&SERVICE.replace("FAMILY", &family.to_string()))?;
    let status: Value = serde_json::from_str(&cli::run(["lab", "status", lab, "--json"])?)
        .context("reading slipway lab status")?;
    let nic = switch_port(&status, STOPPED)?;
    cluster.power("kill", STOPPED)?;
    let outcome = scan_all(&nic, family);
    cluster.power("start", STOPPED)?;
    cluster.kubectl(&["delete", "service", "node-port"])?;
    let client = Client::admin(&cluster.files());
    wait::until("the stopped machine is up again", TIMEOUT, || {
        let reply = client.reply(STOPPED, &["status"])?;
        ensure!(reply["stage"] == "up", "{reply}");
        Ok(())
    })?;
    let differences = outcome?;
    ensure!(differences.is_empty(), "differences from docs/reference/ports.md:\n{}", differences.join("\n"));
    Ok(())
}

fn scan_all(nic: &Path, family: Family) -> Result<Vec<String>> {
    let host = |number, mac| host(family, number, mac);
    let outside = host(OUTSIDE, 0).address;
    let rules = documented()?;
    let edges = rules.iter().flat_map(|rule| &rule.ports).flat_map(|range| [*range.start(), *range.end()]);
    let ports: BTreeSet<u16> = edges.filter(|port| ![0, u16::MAX].contains(port)).chain(CLOSED).collect();
    let ports: Vec<u16> = ports.into_iter().filter(|port| *port != NODE_API).collect();
    let is_documented = |to: &str, from: &str, port: u16| {
        rules.iter().any(|rule| rule.allows(to, from) && rule.ports.iter().any(|range| range.contains(&port)))
    };

    let own = MACHINES.iter().find(|(_, name, ..)| *name == STOPPED).context("no such machine")?;
    let mut scanner = Scanner::connect(nic, host(own.2, own.3).mac)?;
    let mut differences = Vec::new();
    for (role, name, address, mac) in MACHINES.into_iter().filter(|(_, name, ..)| *name != STOPPED) {
        let to = host(address, mac);
        let others = MACHINES.iter().filter(|machine| machine.1 != name);
        let others = others.map(|(role, _, address, mac)| (*role, host(*address, *mac).address));
        for (from_role, from) in others.chain([("outside", outside)]) {
            let answers = scanner.scan(from, to, &ports, NODE_API)?;
            for port in &ports {
                let (is, should) = (answers.get(port), is_documented(role, from_role, *port));
                if is.is_some() != should {
                    differences.push(format!(
                        "{name} {port} from {from_role} ({from}): {is:?}, documented: {should}"
                    ));
                }
            }
        }
        if role == "worker" {
            wait::until("the NodePort of a Service answers", TIMEOUT, || {
                let answers = scanner.scan(outside, to, &[NODE_PORT], NODE_API)?;
                ensure!(answers.get(&NODE_PORT) == Some(&Answer::Open), "{answers:?}");
                Ok(())
            })?;
        }
        // The machines find each other again at once.
        for (_, _, address, mac) in MACHINES {
            scanner.announce(host(address, mac), to)?;
        }
    }
    Ok(differences)
}

/// A row of the table.
struct Rule {
    to: Vec<String>,
    /// Without UDP and VRRP.
    ports: Vec<RangeInclusive<u16>>,
    from: Vec<String>,
}

impl Rule {
    fn allows(&self, to: &str, from: &str) -> bool {
        let has = |roles: &[String], role: &str, any: &str| roles.iter().any(|r| r == role || r == any);
        has(&self.to, to, "all") && has(&self.from, from, "everywhere")
    }
}

fn documented() -> Result<Vec<Rule>> {
    let file = cli::root().join("docs/reference/ports.md");
    let text = std::fs::read_to_string(&file).with_context(|| format!("reading {}", file.display()))?;
    let rows = text.lines().filter_map(|line| line.strip_prefix("| ")).skip(1);
    let words = |cell: &str| cell.split(',').map(|word| word.trim().to_owned()).collect::<Vec<_>>();
    let rules = rows.map(|row| {
        let cells: Vec<&str> = row.split('|').collect();
        let [to, ports, from, ..] = cells[..] else { anyhow::bail!("{row:?} has too few cells") };
        let ports: Result<Vec<_>> = words(ports).iter().filter_map(|word| range(word).transpose()).collect();
        Ok(Rule { to: words(to), ports: ports?, from: words(from) })
    });
    let rules: Vec<Rule> = rules.collect::<Result<_>>()?;
    ensure!(!rules.is_empty(), "{} has no table", file.display());
    Ok(rules)
}

/// None for other protocols than TCP.
fn range(word: &str) -> Result<Option<RangeInclusive<u16>>> {
    if word == "all" {
        return Ok(Some(0..=u16::MAX));
    }
    if word == "VRRP" || word.ends_with("/udp") {
        return Ok(None);
    }
    let number = |text: &str| text.parse::<u16>().with_context(|| format!("{word:?} is not a port"));
    let (first, last) = word.split_once('-').unwrap_or((word, word));
    Ok(Some(number(first)?..=number(last)?))
}
