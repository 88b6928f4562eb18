//! Checks that involve several values of a cluster description.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use images::profile::Roles;
use ipnet::IpNet;
use machine_config::families::{Dual, Family, Ip as _, is_link_local};
use machine_config::host::split_port;
use machine_config::kubernetes::node_pod_prefix;
use machine_config::machine::{DiskSelector, Endpoint};
use machine_config::name::is_domain;
use machine_config::node_label;
use machine_config::pem::Certificate;
use machine_config::{Part, Span};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use trust::pki::CertInfo;

use super::diagnostics::Diagnostics;
use super::disk;
use super::format::{Description, WrittenEndpoint};
use super::site::MachineSubnet;
use super::{Network, PlannedMachine};

/// Smallest Service subnet: it has room for the API, the DNS and some Services.
const SERVICE_PREFIX_MAX: u8 = 24;
/// Each snapshot reads the whole database.
const SNAPSHOT_INTERVAL_MIN: Span = Span::from_secs(600);
/// Snapshots are as large as the database.
const COPIED_QUOTA_MAX: u64 = 4 << 30;
/// More members only slow writes down.
const ETCD_MEMBERS_MAX: usize = 7;

/// The default port of the Kubernetes API.
const API_PORT: u16 = 6443;

/// Looks up the parts of each machine's role.
pub(super) fn find_parts(plan: &mut Description, roles: &Roles, errors: &mut Diagnostics<'_>) {
    for (n, machine) in plan.machines.iter_mut().enumerate() {
        let name = &machine.role;
        if let Some(role) = roles.get(name.as_str()) {
            machine.parts.clone_from(&role.parts);
        } else {
            let known = roles.keys().cloned().collect::<Vec<_>>().join(", ");
            errors.add(&role_of(n), format!("there is no role {name}: the roles are {known}"));
        }
    }
}

/// The path of a machine's role.
fn role_of(n: usize) -> String {
    format!("machine.{n}.role")
}

/// A wrong disk must never be wiped: `/dev/sda` can be another one at the next boot, and so can "the one with 480 GB".
pub(super) fn wipes(plan: &Description, errors: &mut Diagnostics<'_>) {
    for (n, machine) in plan.machines.iter().enumerate() {
        if machine.wipe && !machine.disk.as_ref().is_some_and(DiskSelector::is_unique) {
            let message = "wipe = true needs the serial number of the disk, such as disk = { serial = \"S4EWNX0M\" }: its \
                           path or size may be that of another disk at the next boot. The machine's console lists its disks, \
                           as does `lsblk -o NAME,SIZE,MODEL,SERIAL`";
            errors.add(&format!("machine.{n}.name"), message);
        }
    }
}

/// Machines with their place in the description.
fn with_part(plan: &Description, part: Part) -> impl DoubleEndedIterator<Item = (usize, &PlannedMachine)> {
    plan.machines.iter().enumerate().filter(move |(_, machine)| machine.parts.contains(&part))
}

pub(super) fn networks(plan: &Description, errors: &mut Diagnostics<'_>) {
    let Network { machines, pods, services, gateway, domain, node_prefix, .. } = &plan.network;
    let (pods_at, services_at) = ("network.pods", "network.services");
    if let Some(services) = services.of(Family::V4).filter(|it| it.prefix_len() > SERVICE_PREFIX_MAX) {
        let message = format!("{services} is too small for Services: use /{SERVICE_PREFIX_MAX} or larger");
        errors.add(services_at, message);
    }
    let nodes = plan.machines.iter().filter(|machine| machine.is_node()).count();
    let nodes = plan.pools.iter().map(|pool| pool.max).fold(nodes, usize::saturating_add);
    if node_prefix.is_some_and(|prefix| !pods.has(Family::V4) || !(16..=28).contains(&prefix)) {
        errors.add("network.node-prefix", "`node-prefix` is for IPv4, from 16 to 28");
    }
    for pods in pods.iter() {
        let prefix = node_pod_prefix(pods, *node_prefix);
        let room = prefix.checked_sub(pods.prefix_len()).map_or(0, |bits| 1_usize << bits.min(31));
        if nodes > room {
            let message = format!("{pods} has room for {room} nodes of /{prefix} each, not for {nodes}");
            errors.add(pods_at, message);
        }
    }
    if let Some(problem) = gateway.and_then(|gateway| gateway_problem(*machines, gateway)) {
        errors.add("network.gateway", problem);
    }
    if !is_domain(domain) {
        errors.add("network.domain", format!("{domain:?} is not a DNS domain"));
    }
}

pub(super) fn machines(plan: &Description, errors: &mut Diagnostics<'_>) {
    let (mut names, mut addresses, mut macs) = (BTreeSet::new(), BTreeMap::new(), BTreeMap::new());
    for gateway in plan.network.machine_subnets().filter_map(|subnet| subnet.gateway) {
        addresses.insert(gateway, "the gateway".to_owned());
    }
    for (n, machine) in plan.machines.iter().enumerate() {
        let PlannedMachine { name, address, mac, .. } = machine;
        let mut refuse = |key: &str, message: String| errors.add(&format!("machine.{n}.{key}"), message);
        if !names.insert(name) {
            refuse("name", format!("machine {name} is listed twice"));
        }
        let rack = plan.network.subnet_of(address.first).both;
        for (address, network) in address.iter().zip(rack.iter()) {
            if let Some(other) = addresses.insert(address, format!("machine {name}")) {
                refuse("address", format!("{address} is already the address of {other}"));
            }
            if !is_host(network, address) {
                refuse("address", format!("{address} is not a host address in {network}"));
            }
        }
        if let Some(other) = mac.as_ref().and_then(|mac| macs.insert(mac, name)) {
            refuse("mac", format!("machine {other} has the same MAC address"));
        }
    }
}

/// Replaces each selector by one that machines know.
pub(super) fn disks(plan: &mut Description, errors: &mut Diagnostics<'_>) {
    let machines =
        plan.machines.iter_mut().enumerate().map(|(n, it)| (format!("machine.{n}.disk"), &mut it.disk));
    let pools = plan.pools.iter_mut().enumerate().map(|(n, it)| (format!("pool.{n}.disk"), &mut it.disk));
    for (at, disk) in machines.chain(pools) {
        let Some(selector) = disk else { continue };
        match disk::selector(selector) {
            Ok(known) => *selector = known,
            Err(problem) => errors.add(&at, problem),
        }
    }
}

/// Machines and containerd ignore a CA that they cannot read.
pub(super) fn certificates(plan: &Description, errors: &mut Diagnostics<'_>) {
    let registries = plan.registries.iter().enumerate();
    let registries =
        registries.map(|(n, registry)| (registry.ca.as_ref(), format!("registry.{n}.ca"), "a registry"));
    let log = plan.log.iter().map(|log| (log.ca.as_ref(), "log.ca".to_owned(), "the syslog server"));
    let store = plan.etcd.snapshot_store.iter();
    let store =
        store.map(|store| (store.ca.as_ref(), "etcd.snapshot-store.ca".to_owned(), "the snapshot store"));
    for (ca, path, server) in registries.chain(log).chain(store) {
        if ca.is_some_and(|ca| !is_whole(ca)) {
            let message = format!(
                "the CA of {server} is damaged or cut off: copy all lines from -----BEGIN CERTIFICATE----- to -----END \
                 CERTIFICATE-----"
            );
            errors.add(&path, message);
        }
    }
}

pub(crate) fn is_whole(certificates: &Certificate) -> bool {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(certificates.as_pem().as_bytes()).collect();
    found.is_ok_and(|found| !found.is_empty() && found.iter().all(|der| CertInfo::from_der(der).is_ok()))
}

pub(super) fn roles(plan: &Description, errors: &mut Diagnostics<'_>) {
    let members = with_part(plan, Part::Etcd).count();
    if let Some((last, _)) = with_part(plan, Part::Etcd).next_back()
        && members > ETCD_MEMBERS_MAX
    {
        errors.add(&role_of(last), format!("{members} etcd members: use at most {ETCD_MEMBERS_MAX}"));
    }
    match with_part(plan, Part::ControlPlane).next() {
        None => errors.add("name", "a cluster needs a machine with role = \"control-plane\""),
        Some((n, _)) if members == 0 => {
            errors.add(&role_of(n), "a control plane needs etcd: add a machine with role = \"etcd\"");
        }
        Some(_) => {}
    }
    let balancers = with_part(plan, Part::Lb).count();
    if balancers == 0 && with_part(plan, Part::ControlPlane).count() > 1 && plan.endpoint.is_none() {
        let message = "several control planes need `endpoint = { virtual-address = \"…\" }`, a free address that they share, or a load \
                       balancer";
        errors.add("name", message);
    }
}

pub(super) fn labels(plan: &Description, errors: &mut Diagnostics<'_>) {
    let machines = plan.machines.iter().enumerate().map(|(n, it)| (format!("machine.{n}"), it.clone()));
    let pools = plan.pools.iter().enumerate().map(|(n, it)| (format!("pool.{n}"), it.template()));
    for (at, machine) in machines.chain(pools) {
        let PlannedMachine { name, zone, labels, taints, .. } = &machine;
        if !machine.is_node() && (zone.is_some() || !labels.is_empty() || !taints.is_empty()) {
            errors.add(
                &format!("{at}.role"),
                format!("machine {name} has no Node for a zone, labels or taints"),
            );
        }
        for key in labels.keys().filter(|key| !node_label::is_key(key)) {
            let message = format!("{key:?} is not a label such as \"disk\" or \"example.com/disk\"");
            errors.add(&format!("{at}.labels"), message);
        }
        let labels = labels.values().map(|value| ("labels", value));
        for (key, value) in labels.chain(zone.iter().map(|zone| ("zone", zone))) {
            if !node_label::is_value(value) {
                let message =
                    format!("{value:?} is not a label's value: at most 63 letters, digits, '-', '_' and '.'");
                errors.add(&format!("{at}.{key}"), message);
            }
        }
    }
}

pub(super) fn etcd(plan: &Description, errors: &mut Diagnostics<'_>) {
    if plan.etcd.snapshot_every < SNAPSHOT_INTERVAL_MIN {
        errors.add("etcd.snapshot-every", "[etcd] snapshot-every must be at least 10 min");
    }
    let quota = plan.etcd.quota.unwrap_or_default();
    if plan.etcd.snapshot_store.is_some() && quota.bytes() > COPIED_QUOTA_MAX {
        let message = format!(
            "[etcd] quota = \"{quota}\" is too much for a snapshot-store: use at most 4 GiB, \
             because S3 accepts no uploads above 5 GiB"
        );
        errors.add("etcd.quota", message);
    }
}

/// Returns the endpoint of the file, or else the first load balancer, or else the only control plane.
pub(super) fn endpoint(plan: &Description, errors: &mut Diagnostics<'_>) -> Endpoint {
    let mut balancers = with_part(plan, Part::Lb);
    let (lb, second) = (balancers.next(), balancers.next());
    let Some(WrittenEndpoint { host, port, virtual_address }) = &plan.endpoint else {
        if let Some((second, _)) = second {
            let message = "several load balancers need `endpoint = { virtual-address = \"…\" }`, a free address that they share";
            errors.add(&role_of(second), message);
        }
        let machine = lb.or_else(|| with_part(plan, Part::ControlPlane).next());
        let host = machine.map_or_else(String::new, |(_, machine)| machine.address.first.to_string());
        return Endpoint { host, port: API_PORT, virtual_address: None };
    };
    let mut refuse = |problem: String| errors.add("endpoint", problem);
    let (host, in_host) = match host.as_deref().map(split_endpoint) {
        Some(Ok((host, port))) => (Some(host), port),
        Some(Err(problem)) => {
            refuse(problem);
            return Endpoint { host: String::new(), port: API_PORT, virtual_address: None };
        }
        None => (None, None),
    };
    if let (Some(port), Some(other)) = (port, in_host)
        && *port != other
    {
        refuse(format!("the endpoint has two ports, {port} and {other}"));
    }
    let (port, virtual_address) = (port.or(in_host).unwrap_or(API_PORT), *virtual_address);
    if let Some(problem) = virtual_address
        .into_iter()
        .flat_map(Dual::iter)
        .find_map(|address| virtual_address_problem(plan, address))
    {
        refuse(problem);
    }
    let address = host.as_ref().map(|host| (host, host.parse::<IpAddr>()));
    match (address, virtual_address) {
        (None, None) => refuse("the endpoint needs `host` or `virtual-address`".to_owned()),
        (Some((_, Ok(address))), Some(shared)) if !shared.includes(address) => {
            let shared = shared.joined();
            refuse(format!(
                "clients would use {address} and not the VIP {shared}: leave `host` out, or use a DNS name"
            ));
        }
        (Some((_, Ok(address))), None) => address_problem(plan, address).into_iter().for_each(&mut refuse),
        (Some((host, Err(_))), _) if !is_domain(host) => {
            refuse(format!("{host:?} is neither an IP address nor a DNS name"));
        }
        _ => {}
    }
    if port != API_PORT && (lb.is_some() || virtual_address.is_some()) {
        refuse(format!("the cluster's machines serve the API on port {API_PORT} only"));
    }
    let host = host.or_else(|| Some(virtual_address?.first.to_string())).unwrap_or_default();
    Endpoint { host, port, virtual_address }
}

/// Why machines cannot share `address`.
fn virtual_address_problem(plan: &Description, address: IpAddr) -> Option<String> {
    let MachineSubnet { subnet: network, gateway, .. } = plan.network.subnet_of(address);
    if !is_host(network, address) {
        return Some(format!("the VIP {address} is not a host address in {network}"));
    }
    let sharing = if with_part(plan, Part::Lb).next().is_some() { Part::Lb } else { Part::ControlPlane };
    let is_elsewhere = |machine: &PlannedMachine| {
        !machine.address.iter().any(|own| plan.network.subnet_of(own).subnet == network)
    };
    if let Some((_, machine)) = with_part(plan, sharing).find(|(_, machine)| is_elsewhere(machine)) {
        return Some(format!(
            "machine {} is not in {network}, so it cannot take the VIP: put all load balancers into that subnet, \
             or all control planes if there are none",
            machine.name
        ));
    }
    let gateway = gateway.filter(|gateway| *gateway == address);
    let machine = plan.machines.iter().find(|machine| machine.address.includes(address));
    let owner = gateway.map(|_| "the gateway".to_owned());
    let owner = owner.or_else(|| Some(format!("machine {}", machine?.name)))?;
    Some(format!("the VIP {address} is already the address of {owner}"))
}

/// Why `address` cannot be the endpoint.
fn address_problem(plan: &Description, address: IpAddr) -> Option<String> {
    if address.is_unspecified()
        || address.is_loopback()
        || address.is_multicast()
        || address == Ipv4Addr::BROADCAST
        || is_link_local(address)
        || !plan.network.machines.has(address.family())
    {
        return Some(format!("other machines cannot connect to {address}"));
    }
    let mut cluster = plan.network.pods.iter().chain(plan.network.service_subnets());
    if let Some(subnet) = cluster.find(|subnet| subnet.contains(&address)) {
        return Some(format!("{address} is in the cluster's own {subnet}"));
    }
    let machine = plan.machines.iter().find(|machine| machine.address.includes(address))?;
    let serves_api = machine.parts.contains(&Part::Lb) || machine.parts.contains(&Part::ControlPlane);
    (!serves_api).then(|| format!("machine {} does not serve the API", machine.name))
}

/// The host and port of `HOST`, `HOST:PORT` or `https://HOST[:PORT]`.
fn split_endpoint(text: &str) -> Result<(String, Option<u16>), String> {
    let wrong = || format!("{text:?} is not an endpoint such as \"api.example\" or \"10.0.0.10\"");
    if text.starts_with("http://") {
        return Err(format!("{text:?}: the API is served with TLS only: use https://"));
    }
    let authority = text.strip_prefix("https://").unwrap_or(text).trim_end_matches('/');
    if authority.contains('/') {
        return Err(wrong());
    }
    let (host, port) = split_port(authority);
    let port = port.map(|port| port.parse().ok().filter(|port| *port != 0).ok_or_else(wrong)).transpose()?;
    Ok((host.parse::<IpAddr>().map_or(host.to_owned(), |address| address.to_string()), port))
}

pub(super) fn gateway_problem(subnets: Dual<IpNet>, gateways: Dual<IpAddr>) -> Option<String> {
    let is_on_link =
        |it: IpAddr| subnets.containing(it).is_some() || is_link_local(it) && subnets.has(Family::V6);
    let gateway = gateways.iter().find(|gateway| !is_on_link(*gateway))?;
    Some(format!("the gateway {gateway} is not in {}", subnets.joined()))
}

/// Whether a machine can have this address. Networks with two addresses have no broadcast address (RFC 3021).
pub(super) fn is_host(network: IpNet, address: IpAddr) -> bool {
    let is_reserved = address == network.network() || address.is_ipv4() && address == network.broadcast();
    network.contains(&address) && (network.prefix_len() >= network.max_prefix_len() - 1 || !is_reserved)
}
