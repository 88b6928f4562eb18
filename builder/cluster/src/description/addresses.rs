//! Checks the addresses of servers outside the cluster that machines use.

use std::net::{IpAddr, Ipv4Addr};

use machine_config::families::{Family, is_link_local};
use machine_config::host::split_port;
use machine_config::machine::Log;
use machine_config::registry::HttpUrl;
use machine_config::time_server::TimeServer;

use super::Plan;
use super::PlannedAddressing;
use super::diagnostics::Diagnostics;
use super::format::Description;

/// The limit of the C library and of Kubernetes.
const RESOLVERS_MAX: usize = 3;
const MANY_MACHINES: usize = 20;

/// Refuses addresses that no machine can use.
pub(super) fn check(plan: &Description, errors: &mut Diagnostics<'_>) {
    let network = &plan.network;
    for (n, resolver) in network.resolvers.iter().enumerate() {
        if let Some(problem) = unusable(plan, *resolver) {
            let copied = if resolver.is_loopback() {
                ". It comes from a computer with a resolver of its own: `resolvectl dns` prints the right ones"
            } else {
                ""
            };
            let message = format!("this cannot be a resolver: {problem}{copied}");
            errors.add(&format!("network.resolvers.{n}"), message);
        }
    }
    if network.resolvers.len() > RESOLVERS_MAX {
        let message = format!("machines and pods use at most {RESOLVERS_MAX} resolvers: remove the others");
        errors.add(&format!("network.resolvers.{RESOLVERS_MAX}"), message);
    }
    for (n, server) in network.time_servers.iter().enumerate() {
        if let TimeServer::Address(address) = server
            && let Some(problem) = unusable(plan, *address)
        {
            let message = format!("this cannot be a time server: {problem}");
            errors.add(&format!("network.time-servers.{n}"), message);
        }
    }
    if let Some(Log { forward, .. }) = &plan.log
        && let Some(problem) = address(&forward.host).and_then(|address| unusable(plan, address))
    {
        errors.add("log.forward", format!("machines cannot send logs there: {problem}"));
    }
    if let Some(store) = &plan.etcd.snapshot_store
        && let Some(problem) = address(host(&store.url)).and_then(|address| unusable(plan, address))
    {
        errors.add("etcd.snapshot-store.url", format!("machines cannot store snapshots there: {problem}"));
    }
    for (n, registry) in plan.registries.iter().enumerate() {
        for (m, mirror) in registry.mirrors.iter().enumerate() {
            // Loopback and Service addresses work for registries in the cluster.
            let problem = address(host(mirror))
                .and_then(|address| unreachable(address).or_else(|| in_pods(plan, address)));
            if let Some(problem) = problem {
                let message = format!("this cannot be a mirror: {problem}");
                errors.add(&format!("registry.{n}.mirrors.{m}"), message);
            }
        }
    }
}

/// Why a machine that boots has no server at this address.
fn unusable(plan: &Description, address: IpAddr) -> Option<String> {
    if address.is_loopback() {
        return Some(format!("{address} is the machine itself"));
    }

    let in_services = || {
        plan.network.service_subnets().find(|it| it.contains(&address)).map(|services| {
            format!("{address} is in the subnet of Services ({services}), which needs a running cluster")
        })
    };
    let machine = || {
        let machine = plan.machines.iter().find(|machine| machine.address.includes(address))?;
        (!machine.is_node()).then(|| format!("{address} is machine {}", machine.name))
    };
    unreachable(address).or_else(|| in_pods(plan, address)).or_else(in_services).or_else(machine)
}

fn unreachable(address: IpAddr) -> Option<String> {
    if is_link_local(address) {
        return Some(format!("{address} is link-local: use the server's other address"));
    }
    let is_unreachable = address.is_unspecified() || address.is_multicast() || address == Ipv4Addr::BROADCAST;
    is_unreachable.then(|| format!("nobody can connect to {address}"))
}

fn in_pods(plan: &Description, address: IpAddr) -> Option<String> {
    plan.network
        .pods
        .containing(address)
        .map(|pods| format!("{address} is in the subnet of pods ({pods}): these addresses change"))
}

fn address(host: &str) -> Option<IpAddr> {
    if host == "localhost" { Some(Ipv4Addr::LOCALHOST.into()) } else { host.parse().ok() }
}

/// Without the port.
fn host(url: &HttpUrl) -> &str {
    split_port(url.host()).0
}

/// Advice about settings that are legal, but often a mistake.
pub(super) fn hints(plan: &Plan) -> Vec<String> {
    let network = &plan.network;
    let mut hints = Vec::new();
    if plan.machines.iter().any(|machine| machine.addressing == PlannedAddressing::Static) {
        if network.machines.has(Family::V4) && network.gateway.is_none_or(|it| !it.has(Family::V4)) {
            hints.push(format!("[network] has no `gateway`: machines reach only {}", network.machines.first));
        }
        if network.resolvers.is_empty() {
            hints.push("[network] has no `resolvers`: machines cannot find registries by name".to_owned());
        }
        if network.time_servers.is_empty() && (network.gateway.is_none() || network.resolvers.is_empty()) {
            hints.push("[network] has no `time-servers`: the machines' clocks will drift apart".to_owned());
        }
    }
    if network.machines.has(Family::V6) && !network.pods.has(Family::V6) {
        hints.push("only machines have IPv6: for pods, add subnets to `pods` and `services`".to_owned());
    }
    if network.workers.is_empty() && plan.machines.len() > MANY_MACHINES {
        hints.push(
            "[network] has no `workers`: each new worker changes the configs of all machines".to_owned(),
        );
    }
    for mirror in plan.registries.iter().flat_map(|registry| &registry.mirrors) {
        let (url, path) = (mirror.as_str(), mirror.path().trim_end_matches('/'));
        if address(host(mirror)).is_some_and(|address| address.is_loopback()) {
            hints.push(format!("mirror {url}: each machine looks for it on itself"));
        }
        if !path.is_empty() && path != "v2" && !path.starts_with("v2/") {
            let harbor = url.replacen(&format!("/{path}"), &format!("/v2/{path}"), 1);
            hints
                .push(format!("mirror {url}: machines ask for {url}/v2/…; projects of Harbor need {harbor}"));
        }
    }
    hints
}

#[cfg(test)]
mod tests {
    use crate::Plan;
    use crate::description::{PlanError, parse_shipped};

    const STACKED: &str = crate::examples::STACKED;

    /// Replaces the servers of the example.
    fn with_network(settings: &str) -> Result<Plan, PlanError> {
        const SERVERS: &str = "resolvers = [\"10.77.0.1\"]\ntime-servers = [\"10.77.0.1\"]";
        assert!(STACKED.contains(SERVERS));
        parse_shipped(&STACKED.replacen(SERVERS, settings, 1))
    }

    fn refused(outcome: Result<Plan, PlanError>, because: &str) {
        let error = outcome.unwrap_err().to_string();
        assert!(error.contains(because), "{error}");
    }

    #[test]
    fn servers_that_no_machine_can_use_are_refused_with_the_reason() {
        for (address, because) in [
            ("127.0.0.53", "`resolvectl dns` prints the right ones"),
            ("10.96.0.10", "in the subnet of Services"),
            ("10.244.1.53", "in the subnet of pods"),
            ("0.0.0.0", "nobody can connect"),
            ("224.0.0.1", "nobody can connect"),
            ("10.77.0.10", "is machine lb1"),
        ] {
            refused(with_network(&format!("resolvers = [\"{address}\"]")), because);
        }
        refused(with_network("time-servers = [\"127.0.0.1\"]"), "the machine itself");
        refused(
            with_network("resolvers = [\"1.1.1.1\", \"1.0.0.1\", \"8.8.8.8\", \"9.9.9.9\"]"),
            "at most 3",
        );
        let with = |section: &str| parse_shipped(&format!("{STACKED}\n{section}"));
        refused(with("[log]\nforward = \"tcp://localhost:601\""), "cannot send logs there");
        let store = "url = \"https://10.96.0.7/b\", access-key = \"a\", secret-key = \"b\"";
        refused(with(&format!("[etcd]\nsnapshot-store = {{ {store} }}")), "cannot store snapshots there");
        let mirror = |url: &str| with(&format!("[[registry]]\nhost = \"*\"\nmirrors = [\"{url}\"]"));
        refused(mirror("http://10.244.3.4:5000"), "these addresses change");
        let local = mirror("http://127.0.0.1:5000").unwrap().hints();
        assert!(local[0].contains("on itself"), "a registry in the cluster can have a port on each machine");
    }

    #[test]
    fn settings_that_are_often_a_mistake_have_a_hint() {
        assert_eq!(parse_shipped(STACKED).unwrap().hints(), [""; 0]);
        let hints = with_network("").unwrap().hints();
        assert!(hints[0].contains("no `resolvers`") && hints[1].contains("no `time-servers`"), "{hints:?}");
        let harbor = "[[registry]]\nhost = \"docker.io\"\nmirrors = [\"https://harbor.example/hub\"]";
        let hints = parse_shipped(&format!("{STACKED}\n{harbor}")).unwrap().hints();
        assert!(hints[0].ends_with("need https://harbor.example/v2/hub"), "{hints:?}");
    }

    #[test]
    fn a_ca_that_is_cut_off_is_refused_and_comments_around_it_are_not() {
        let ca = trust::pki::Authority::generate(
            "company",
            trust::pki::Validity::starting(jiff::Timestamp::now(), std::time::Duration::from_secs(3600))
                .unwrap(),
        );
        let pem = ca.unwrap().certificate;
        let with = |pem: &str| {
            parse_shipped(&format!("{STACKED}\n[[registry]]\nhost = \"a.example\"\nca = \"\"\"\n{pem}\"\"\""))
        };
        let plan = with(&format!("# company root\n{pem}")).unwrap();
        assert_eq!(plan.registries.iter().next().unwrap().ca.as_ref().unwrap().as_pem(), pem);
        for cut in [&pem[..pem.len() / 2], &pem.replacen("MII", "MI", 1)] {
            refused(with(cut), "damaged or cut off");
        }
    }
}
