//! Turns the results of many checks into few sentences. Pure.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;
use machine_config::host::url_host;
use machine_config::machine::Cluster;
use node_api::inspect::{Check, Fault};

use super::Observation;
use super::plan::{NODE_PORT, Networks};

/// Of the fastest ping. etcd sends a heartbeat every 100 ms.
const SLOW_US: u64 = 20_000;
/// Machines that a sentence names.
const NAMES_MAX: usize = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Symptom {
    NoPackets,
    NoPing,
    Loss,
    Delay,
    Mtu,
    PodNetwork,
    Blocked(u16),
    Closed(u16),
}

impl Symptom {
    fn of(it: &Observation) -> Option<Self> {
        Some(match (&it.planned.check, it.result.fault) {
            (_, Some(_)) if it.planned.is_pod_network => Self::PodNetwork,
            (Check::Ping { .. }, Some(Fault::Loss)) => Self::Loss,
            (Check::Ping { .. }, Some(_)) => Self::NoPing,
            (Check::Ping { .. }, None) if it.result.fastest_us > Some(SLOW_US) => Self::Delay,
            (Check::Mtu { .. }, Some(Fault::Mtu)) => Self::Mtu,
            (Check::Tcp { port: NODE_PORT, .. }, Some(Fault::Refused)) => return None,
            (Check::Tcp { port, .. }, Some(Fault::Refused)) => Self::Closed(*port),
            (Check::Tcp { port, .. }, Some(_)) => Self::Blocked(*port),
            _ => return None,
        })
    }

    fn describe(self, machine: &str, others: &str, example: &str) -> String {
        match self {
            Self::NoPackets => format!("{machine} is cut off from {others}"),
            Self::NoPing => format!("ping is blocked between {machine} and {others}"),
            Self::Loss => format!("packets are lost between {machine} and {others}: {example}"),
            Self::Delay => format!("packets are delayed between {machine} and {others}: {example}"),
            Self::Mtu => format!("large packets are lost between {machine} and {others}: {example}"),
            Self::PodNetwork => {
                format!("the pod network (VXLAN) fails between {machine} and {others}: {example}")
            }
            Self::Blocked(port) => format!("port {port} of {machine} is blocked for {others}"),
            Self::Closed(port) => format!("nothing listens on port {port} of {machine}, for {others}"),
        }
    }
}

/// From, to, and the check's text.
type Path<'a> = (&'a str, &'a str, &'a str);

pub(super) fn problems(checks: &[Observation]) -> Vec<String> {
    let mut own: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    let mut pairs: BTreeMap<(&str, &str), Vec<&Observation>> = BTreeMap::new();
    for it in checks {
        let subject = match (&it.planned.to, &it.planned.check) {
            (Some(to), _) => {
                pairs.entry((&it.from, to)).or_default().push(it);
                continue;
            }
            _ if it.result.fault.is_none() => continue,
            (None, Check::Tcp { host, port }) => format!("the endpoint {}:{port}: ", url_host(host)),
            (None, Check::Dns { .. }) => "the name server ".to_owned(),
            (None, _) => String::new(),
        };
        own.entry(format!("{subject}{}", it.result.text)).or_default().insert(&it.from);
    }
    let mut symptoms: BTreeMap<Symptom, Vec<Path<'_>>> = BTreeMap::new();
    for ((from, to), checks) in pairs {
        let is_dead = checks.iter().all(|it| it.result.fault == Some(Fault::NoAnswer));
        for it in checks {
            if let Some(symptom) = if is_dead { Some(Symptom::NoPackets) } else { Symptom::of(it) } {
                symptoms.entry(symptom).or_default().push((from, to, &it.result.text));
            }
        }
    }
    let between = symptoms.into_iter().flat_map(|(symptom, paths)| by_machine(symptom, paths));
    between.chain(own.into_iter().map(|(text, machines)| format!("{}: {text}", list(&machines)))).collect()
}

/// Names the machine that most of the paths have in common, then the next one.
fn by_machine(symptom: Symptom, mut paths: Vec<Path<'_>>) -> Vec<String> {
    let is_port = matches!(symptom, Symptom::Blocked(_) | Symptom::Closed(_));
    let has = |(from, to, _): &Path<'_>, machine: &str| *to == machine || (*from == machine && !is_port);
    let mut found = Vec::new();
    loop {
        let mut counts: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
        for (from, to, _) in &paths {
            counts.entry(from).or_default().0 += usize::from(!is_port);
            // With equal counts, the target is the likelier cause.
            let count = counts.entry(to).or_default();
            *count = (count.0 + 1, count.1 + 1);
        }
        let Some((machine, _)) = counts.into_iter().max_by_key(|(_, count)| *count) else { return found };
        let named: Vec<Path<'_>> = paths.extract_if(.., |path| has(path, machine)).collect();
        let others = named.iter().map(|(from, to, _)| if *to == machine { *from } else { *to }).collect();
        found.push(symptom.describe(machine, &list(&others), named.first().map_or("", |path| path.2)));
    }
}

fn list(names: &BTreeSet<&str>) -> String {
    let text = Vec::from_iter(names.iter().copied().take(NAMES_MAX)).join(", ");
    match names.len().saturating_sub(NAMES_MAX) {
        0 => text,
        more => format!("{text} and {more} more"),
    }
}

/// Machines that do not hear each other's VRRP all take the address.
pub(super) fn virtual_address(cluster: &Cluster, networks: &Networks<'_>) -> Option<String> {
    let address = cluster.endpoint.virtual_address?.first;
    let text = IpNet::from(address).to_string();
    let owners =
        networks.iter().filter(|(_, network)| network.links.iter().any(|it| it.addresses.contains(&text)));
    match owners.map(|(name, _)| *name).collect::<BTreeSet<_>>() {
        owners if owners.len() == 1 => None,
        owners if owners.is_empty() => Some(format!("no machine has the VIP {address}")),
        owners => {
            Some(format!("{} all have the VIP {address}: VRRP does not pass between them", list(&owners)))
        }
    }
}

#[cfg(test)]
mod tests {
    use node_api::inspect::ProbeResult;

    use super::super::plan::Planned;
    use super::*;

    /// Four machines, each with a ping and a port of all others. `fault` gets both names and whether it is the ping.
    fn diagnose(fault: impl Fn(char, char, bool) -> Option<Fault>) -> Vec<String> {
        let mut checks = Vec::new();
        for (from, to) in
            ('a'..='d').flat_map(|from| ('a'..='d').map(move |to| (from, to))).filter(|(a, b)| a != b)
        {
            for check in [Check::Ping { host: String::new() }, Check::Tcp { host: String::new(), port: 2380 }]
            {
                let fault = fault(from, to, matches!(check, Check::Ping { .. }));
                let planned = Planned { to: Some(to.into()), check, is_pod_network: false };
                let result = ProbeResult { fault, text: "text".to_owned(), fastest_us: Some(300) };
                checks.push(Observation { from: from.into(), planned, result });
            }
        }
        problems(&checks)
    }

    #[test]
    fn a_fault_is_named_once_with_the_machine_that_has_it() {
        assert_eq!(diagnose(|_, _, _| None), [""; 0]);
        let dead = diagnose(|from, to, _| (from == 'b' || to == 'b').then_some(Fault::NoAnswer));
        assert_eq!(dead, ["b is cut off from a, c, d"]);
        let lossy =
            diagnose(|from, to, is_ping| (is_ping && (from == 'a' || to == 'a')).then_some(Fault::Loss));
        assert_eq!(lossy, ["packets are lost between a and b, c, d: text"]);
        let firewall =
            diagnose(|from, to, is_ping| (!is_ping && from == 'a' && to != 'b').then_some(Fault::NoAnswer));
        assert_eq!(firewall, ["port 2380 of d is blocked for a", "port 2380 of c is blocked for a"]);
        let split = diagnose(|from, to, _| ((from < 'c') != (to < 'c')).then_some(Fault::NoAnswer));
        assert_eq!(split, ["d is cut off from a, b", "c is cut off from a, b"]);
    }
}
