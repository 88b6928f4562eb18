//! Renders the machine config into an nftables ruleset. `docs/reference/ports.md` has the same rules for operators.

use std::fmt::Write;
use std::net::SocketAddrV4;

use ipnet::IpNet;
use machine_config::families::{Family, Ip as _};
use machine_config::kubernetes::NetworkPlugin;
use machine_config::link::Traffic;
use machine_config::machine::{Cluster, Machine};
use machine_config::platform::Platform;
use machine_config::{Part, PlainConfig};
use platform::cloud::Server;

use crate::keepalived::tickle;

/// Replaces only this table: kube-proxy, flannel and the CNI plugins have their own. Traffic of pods is forwarded, so
/// it does not pass the hook `input`.
const START: &str = "\
table inet slipway
delete table inet slipway
table inet slipway {
    chain input {
        type filter hook input priority filter; policy drop;
        ct state { established, related } accept
        iifname lo accept
        icmp type { echo-request, destination-unreachable, time-exceeded, parameter-problem } accept
        icmpv6 type { echo-request, destination-unreachable, packet-too-big, time-exceeded, parameter-problem } accept
        icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept
        udp sport 67 udp dport 68 accept comment \"DHCP\"
";
const END: &str = "    }\n}\n";

/// A switch that gets no answer to MLD queries stops passing neighbour discovery.
const IPV6_LINK: [&str; 2] = [
    "ip6 saddr fe80::/10 icmpv6 type { nd-router-advert, mld-listener-query } accept",
    "ip6 daddr fe80::/10 udp dport 546 accept comment \"DHCPv6\"",
];
/// The metadata servers of AWS and Google Cloud.
const IPV6_METADATA: &str =
    "add rule inet slipway forward ip6 daddr { fd00:ec2::254, fd20:ce::254 } tcp dport 80 reject\n";
const API_SERVER: u16 = 6443;
/// The second port of Azure's host.
const AZURE_EXTENSIONS: u16 = 32526;

pub(super) fn rules(config: &PlainConfig) -> String {
    let cluster = &config.cluster;
    let own = cluster.machines.iter().find(|machine| machine.name == config.header.machine);
    let has = |part| own.is_some_and(|machine| machine.parts.contains(&part));
    let (nodes, pods) = (nodes(cluster), pods(cluster));
    let mut rules = config.network.ipv6.iter().flat_map(|_| IPV6_LINK).map(str::to_owned).collect::<Vec<_>>();
    if let Some(own) = own.filter(|own| own.addresses_for(Traffic::NodeApi) != own.address) {
        let port = node_api::PORT;
        // Linux accepts packets for each of its addresses on all interfaces.
        rules.push(format!("tcp dport {port} fib daddr . iif type != local drop"));
        rules.extend(Family::BOTH.map(|family| match own.addresses_for(Traffic::NodeApi).of(family) {
            Some(address) => format!("tcp dport {port} {} daddr != {address} drop", header(family)),
            None => format!("tcp dport {port} meta nfproto {} drop", family.to_string().to_lowercase()),
        }));
    }
    rules.push(format!("tcp dport {} accept comment \"node API\"", node_api::PORT));
    if has(Part::Lb) {
        let balancers = addresses(cluster.with_part(Part::Lb));
        rules.push(format!("tcp dport {{ {}, 8404 }} accept comment \"haproxy\"", cluster.endpoint.port));
        rules.extend(balancers.then("meta l4proto 112 accept comment \"VRRP\""));
        rules.extend(balancers.then(&format!("udp dport {} accept comment \"connections\"", tickle::PORT)));
    }
    if has(Part::Etcd) {
        let members = addresses(cluster.with_part(Part::Etcd));
        let clients = addresses(cluster.machines.iter().filter(|machine| {
            machine.parts.contains(&Part::ControlPlane) || machine.parts.contains(&Part::Etcd)
        }));
        rules.extend(clients.then("tcp dport { 2379, 2381, 2382 } accept comment \"etcd\""));
        rules.extend(members.then("tcp dport 2380 accept comment \"etcd\""));
        if cluster.kubernetes.expose_metrics {
            rules.extend(nodes.then("tcp dport 2381 accept comment \"metrics\""));
            if own.is_some_and(Machine::is_node) {
                rules.extend(pods.then("tcp dport 2381 accept comment \"metrics\""));
            }
        }
        // The rules for nodes and pods below would allow them.
        rules.push("tcp dport { 2379-2382 } drop".to_owned());
    }
    if has(Part::ControlPlane) {
        let rule = format!("tcp dport {API_SERVER} accept comment \"Kubernetes API\"");
        match is_behind_own_balancer(cluster) {
            true => rules.extend(addresses(cluster.with_part(Part::Lb)).then(&rule)),
            false => rules.push(rule),
        }
    }
    if own.is_some_and(Machine::is_node) {
        // Pods have their node's address outside the pod network, and pods with `hostNetwork` listen on any port.
        rules.extend(nodes.then("accept comment \"kubelet, VXLAN, pods\""));
        rules.extend(pods.then("accept comment \"pods\""));
        if cluster.kubernetes.network_plugin == NetworkPlugin::None {
            // Clients of Cilium's Ingress and Gateway pass this hook on their way to its proxy.
            rules.push("meta mark & 0xf00 == 0x200 accept comment \"Cilium's proxy\"".to_owned());
        }
        for ports in &config.system.open_ports {
            rules.push(format!("{} dport {} accept comment \"open-ports\"", ports.protocol(), ports.range()));
        }
    }
    if has(Part::Worker) {
        // kube-proxy has already replaced the port if the Service has endpoints.
        rules.push("ct status dnat accept comment \"Services\"".to_owned());
        rules.push("meta l4proto { tcp, udp } th dport 30000-32767 accept comment \"NodePorts\"".to_owned());
    }
    let mut text = START.to_owned();
    for rule in rules {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "        {rule}");
    }
    text + END
}

/// Keeps pods from the user data, and from the machine's credentials for its cloud. Google Cloud has DNS at the same
/// address, so only the port is closed.
pub(super) fn for_metadata(platform: Platform, server: &Server) -> String {
    let host = (platform == Platform::Azure).then(|| server.azure_host().address());
    let mut text =
        "add chain inet slipway forward { type filter hook forward priority filter; }\n".to_owned();
    for address in [server.address()]
        .into_iter()
        .chain(host)
        .chain(host.map(|host| SocketAddrV4::new(*host.ip(), AZURE_EXTENSIONS)))
    {
        let _ = writeln!(
            text,
            "add rule inet slipway forward ip daddr {} tcp dport {} reject",
            address.ip(),
            address.port()
        );
    }
    text + IPV6_METADATA
}

/// Whether clients reach the API server only through machines with the part `lb`.
fn is_behind_own_balancer(cluster: &Cluster) -> bool {
    let is_endpoint = |machine: &Machine| cluster.endpoint.is_at(machine);
    cluster.with_part(Part::Lb).next().is_some() && !cluster.with_part(Part::ControlPlane).any(is_endpoint)
}

/// Matches packets of some senders, once for each family in which they have addresses.
struct Senders(Vec<String>);

impl Senders {
    fn of(subnets: &[IpNet]) -> Self {
        let text = |it: &IpNet| {
            if it.prefix_len() == it.max_prefix_len() { it.addr().to_string() } else { it.to_string() }
        };
        let of_family = |family| {
            let set: Vec<String> = subnets.iter().filter(|it| it.family() == family).map(text).collect();
            (!set.is_empty()).then(|| format!("{} saddr {{ {} }}", header(family), set.join(", ")))
        };
        Self(Family::BOTH.into_iter().filter_map(of_family).collect())
    }

    fn then(&self, rest: &str) -> Vec<String> {
        self.0.iter().map(|senders| format!("{senders} {rest}")).collect()
    }
}

fn header(family: Family) -> &'static str {
    if family == Family::V4 { "ip" } else { "ip6" }
}

fn pods(cluster: &Cluster) -> Senders {
    let lookup = match cluster.kubernetes.network_plugin {
        // The lookup refuses pod addresses that come from outside the pod network.
        NetworkPlugin::Flannel => " fib saddr . iif oif exists",
        // Other plugins route pods in their own ways, some of them outside the kernel's table.
        NetworkPlugin::None => "",
    };
    Senders(
        cluster
            .pod_subnet
            .trunc()
            .iter()
            .map(|pods| format!("{} saddr {pods}{lookup}", header(pods.family())))
            .collect(),
    )
}

fn nodes(cluster: &Cluster) -> Senders {
    let listed = cluster.machines.iter().filter(|machine| machine.is_node()).flat_map(Machine::addresses);
    let listed = listed.filter(|address| !address.is_unspecified() && !cluster.is_for_workers(*address));
    Senders::of(&listed.map(IpNet::from).chain(cluster.workers.iter().copied()).collect::<Vec<_>>())
}

fn addresses<'a>(machines: impl Iterator<Item = &'a Machine>) -> Senders {
    Senders::of(&machines.flat_map(Machine::addresses).map(IpNet::from).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use std::io::{self, Write as _};
    use std::process::{Command, Stdio};

    use fixture::{config, single};
    use machine_config::MachineConfig;

    use super::*;

    /// The rules that depend on the machine, after nft has checked all.
    fn own_rules(config: &MachineConfig) -> Vec<String> {
        let rules = rules(&config.plain());
        judge(&rules);
        let own = rules.strip_prefix(START).unwrap().strip_suffix(END).unwrap();
        own.lines().map(|line| line.trim().to_owned()).collect()
    }

    /// Asks nft, in a network namespace of its own.
    fn judge(rules: &str) {
        let nft = |arguments: &[&str]| {
            let mut command = Command::new("unshare");
            command.args(["--map-root-user", "--net", "nft"]).args(arguments);
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
            command
        };
        if !nft(&["--version"]).output().is_ok_and(|output| output.status.success()) {
            let _ = writeln!(io::stdout(), "\nSKIPPED: no nft or no user namespaces here");
            return;
        }
        let mut check = nft(&["--check", "--file", "-"]).spawn().unwrap();
        check.stdin.take().unwrap().write_all(rules.as_bytes()).unwrap();
        let output = check.wait_with_output().unwrap();
        assert!(output.status.success(), "{}\n{rules}", String::from_utf8_lossy(&output.stderr));
    }

    const NODE_API: &str = "tcp dport 7443 accept comment \"node API\"";
    const NODES: &str = "ip saddr { 10.77.0.12, 10.77.0.21 } accept comment \"kubelet, VXLAN, pods\"";
    const PODS: &str = "ip saddr 10.244.0.0/16 fib saddr . iif oif exists accept comment \"pods\"";

    #[test]
    fn a_load_balancer_serves_everybody_and_speaks_vrrp_with_its_peers() {
        assert_eq!(
            own_rules(&config(Part::Lb)),
            [
                NODE_API,
                "tcp dport { 6443, 8404 } accept comment \"haproxy\"",
                "ip saddr { 10.77.0.10 } meta l4proto 112 accept comment \"VRRP\"",
                "ip saddr { 10.77.0.10 } udp dport 7444 accept comment \"connections\"",
            ]
        );
    }

    #[test]
    fn an_etcd_member_serves_control_planes_and_members() {
        assert_eq!(
            own_rules(&config(Part::Etcd)),
            [
                NODE_API,
                "ip saddr { 10.77.0.11, 10.77.0.12 } tcp dport { 2379, 2381, 2382 } accept comment \"etcd\"",
                "ip saddr { 10.77.0.11 } tcp dport 2380 accept comment \"etcd\"",
                "tcp dport { 2379-2382 } drop",
            ]
        );
    }

    #[test]
    fn a_control_plane_serves_load_balancers_and_nodes() {
        let api = "ip saddr { 10.77.0.10 } tcp dport 6443 accept comment \"Kubernetes API\"";
        assert_eq!(own_rules(&config(Part::ControlPlane)), [NODE_API, api, NODES, PODS]);
    }

    #[test]
    fn a_worker_also_serves_node_ports() {
        let services = "ct status dnat accept comment \"Services\"";
        let ports = "meta l4proto { tcp, udp } th dport 30000-32767 accept comment \"NodePorts\"";
        assert_eq!(own_rules(&config(Part::Worker)), [NODE_API, NODES, PODS, services, ports]);
    }

    #[test]
    fn without_own_load_balancers_the_api_server_is_open_to_everybody() {
        let open = "tcp dport 6443 accept comment \"Kubernetes API\"";
        let is_open = |config: &MachineConfig| own_rules(config).contains(&open.to_owned());
        let mut config = config(Part::ControlPlane);
        config.cluster.endpoint.host = "10.77.0.100".to_owned();
        assert!(!is_open(&config), "a VIP of the load balancers");
        config.cluster.endpoint.host = "10.77.0.12".to_owned();
        assert!(is_open(&config), "the control plane itself");
        config.cluster.endpoint.host = "api.example".to_owned();
        config.cluster.machines.retain(|machine| !machine.parts.contains(&Part::Lb));
        assert!(is_open(&config), "a load balancer of somebody else");
        assert!(is_open(&single()));
    }

    #[test]
    fn pods_read_only_the_metrics_of_etcd_and_only_on_request() {
        for (mut config, count) in [(config(Part::Etcd), 1), (single(), 2)] {
            let metrics = |rules: &[String]| rules.iter().filter(|rule| rule.contains("\"metrics\"")).count();
            assert_eq!(metrics(&own_rules(&config)), 0);
            config.cluster.kubernetes.expose_metrics = true;
            let rules = own_rules(&config);
            let drop = rules.iter().position(|rule| rule == "tcp dport { 2379-2382 } drop").unwrap();
            assert_eq!((metrics(&rules[..drop]), metrics(&rules)), (count, count), "{rules:#?}");
            assert!(rules.iter().all(|rule| !rule.contains("metrics") || rule.contains("tcp dport 2381 ")));
        }
    }

    #[test]
    fn pods_of_a_machine_with_all_parts_do_not_reach_its_etcd() {
        let rules = own_rules(&single());
        let position = |text: &str| rules.iter().position(|rule| rule.contains(text)).unwrap();
        assert!(position("2382 } drop") < position("10.244.0.0/16"), "{rules:#?}");
    }

    #[test]
    fn subnets_of_workers_count_as_nodes_and_do_not_reach_etcd() {
        let mut config = single();
        config.cluster.workers = vec!["10.77.0.128/25".parse().unwrap()];
        let rules = own_rules(&config);
        let admitted: Vec<_> = rules.iter().filter(|rule| rule.contains("/25")).collect();
        assert_eq!(admitted, [&NODES.replace("10.77.0.21", "10.77.0.128/25")]);
    }

    #[test]
    fn more_ports_and_ciliums_proxy_are_open_on_nodes_but_never_those_of_etcd() {
        let mut config = single();
        config.cluster.kubernetes.network_plugin = NetworkPlugin::None;
        config.system = toml::from_str("open-ports = ['443', '1-9000/udp']").unwrap();
        let rules = own_rules(&config);
        let position = |text: &str| rules.iter().position(|rule| rule.contains(text)).unwrap();
        for open in ["0xf00 == 0x200 accept", "tcp dport 443 accept", "udp dport 1-9000 accept"] {
            assert!(position("2382 } drop") < position(open));
        }
    }

    #[test]
    fn pods_reach_neither_of_azures_services() {
        let text = for_metadata(Platform::Azure, &Server::from_cmdline("").unwrap());
        judge(&(rules(&single().plain()) + &text));
        assert_eq!(text.matches("tcp dport 80 reject").count(), 3, "{text}");
        assert!(text.contains("tcp dport 32526 reject"), "{text}");
    }

    #[test]
    fn each_rule_for_ipv4_senders_has_a_twin_for_ipv6() {
        let twin = |text: &str| {
            text.replace("10.77.0.", "fd00::")
                .replace("10.244.0.0/16", "fd01::/56")
                .replace("ip saddr", "ip6 saddr")
        };
        for mut config in [config(Part::Lb), config(Part::Etcd), config(Part::ControlPlane), single()] {
            let mut expected =
                Vec::from_iter(own_rules(&config).iter().flat_map(|rule| [rule.clone(), twin(rule)]));
            expected.dedup();
            config.network.ipv6 = toml::from_str("prefix-length = 64").ok();
            config.cluster.pod_subnet.second = "fd01::/56".parse().ok();
            for machine in &mut config.cluster.machines {
                machine.address.second = twin(&machine.address.joined()).parse().ok();
            }
            assert_eq!(own_rules(&config)[IPV6_LINK.len()..], expected);
        }
    }
}
