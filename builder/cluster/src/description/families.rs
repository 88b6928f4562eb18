//! Checks that the parts of a description agree about IPv4 and IPv6. `machines` of `[network]` decides.

use std::net::IpAddr;

use machine_config::families::{Family, Ip as _};
use machine_config::kubernetes::NetworkPlugin;
use machine_config::link::Traffic;
use machine_config::time_server::TimeServer;

use super::diagnostics::Diagnostics;
use super::format::{Description, Network, PlannedAddressing};
use super::site_checks::all_subnets;

/// The minimum of IPv6, plus the headers of VXLAN.
const POD_MTU_MIN: u32 = 1280 + 70;

pub(super) fn check(plan: &Description, errors: &mut Diagnostics<'_>) {
    let mut found = of_machines(plan);
    found.extend(of_kubernetes(plan));
    found.extend(of_servers(&plan.network));
    for (subnet, _, at) in all_subnets(&plan.network) {
        // Global and unique local addresses.
        if matches!(subnet.network(), IpAddr::V6(start) if !matches!(start.octets(), [0x20..=0x3f | 0xfc | 0xfd, ..]))
        {
            found.push((at, format!("{subnet} is reserved: use a subnet of your provider, or of fd00::/8")));
        }
    }
    found.into_iter().for_each(|(at, problem)| errors.add(&at, problem));
}

/// Paths in the description, with their messages.
type Problems = Vec<(String, String)>;

fn lacks(family: Family) -> String {
    format!("this is an {family} address, but `machines` of [network] has no {family} subnet")
}

fn of_machines(plan: &Description) -> Problems {
    let (network, machines, mut found) = (&plan.network, plan.network.machines, Problems::new());
    let mut compare = |at: String, has: &dyn Fn(Family) -> bool| {
        for family in Family::BOTH {
            match (machines.has(family), has(family)) {
                (false, true) => found.push((at.clone(), lacks(family))),
                (true, false) => found.push((
                    at.clone(),
                    format!("the machines' network has {family}: add a value for it, in a list"),
                )),
                _ => {}
            }
        }
    };
    for (n, rack) in network.subnets.iter().enumerate() {
        compare(format!("network.subnet.{n}.machines"), &|family| rack.machines.has(family));
    }
    for (n, machine) in plan.machines.iter().enumerate() {
        compare(format!("machine.{n}.address"), &|family| machine.address.has(family));
    }
    for (n, pool) in plan.pools.iter().enumerate().filter(|(_, pool)| !pool.subnets.is_empty()) {
        compare(format!("pool.{n}.subnet"), &|family| pool.subnets.iter().any(|it| it.family() == family));
    }
    // These may lack the second family.
    let is_second = |family| machines.families().second == Some(family);
    if let Some(shared) = plan.endpoint.as_ref().and_then(|endpoint| endpoint.virtual_address) {
        compare("endpoint".to_owned(), &|family| shared.has(family) || is_second(family));
    }
    for (n, extra) in network.extra.iter().enumerate() {
        let at = format!("network.extra.{n}.subnet");
        let pods_need = |family| extra.carries.contains(&Traffic::Pods) && network.pods.has(family);
        match extra.carries.is_empty() {
            true => compare(at, &|family| {
                machines.has(family) || family == Family::V6 && extra.subnet.has(family)
            }),
            false => {
                compare(at, &|family| extra.subnet.has(family) || is_second(family) && !pods_need(family))
            }
        }
    }
    for (n, machine) in plan.machines.iter().enumerate() {
        if machine.addressing == PlannedAddressing::Dhcp && !machines.has(Family::V4) {
            let problem = "a listed machine sets its IPv6 address itself: remove `addressing`";
            found.push((format!("machine.{n}.addressing"), problem.to_owned()));
        }
    }
    if plan.system.platform.is_some() && !machines.has(Family::V4) {
        found.push((
            "system.platform".to_owned(),
            "machines of a cloud need IPv4 for their user data".to_owned(),
        ));
    }
    found
}

fn of_kubernetes(plan: &Description) -> Problems {
    let Network { machines, pods, services, more_services, mtu, extra, .. } = &plan.network;
    let (first, mut found) = (machines.first.family(), Problems::new());
    let mut refuse = |key: &str, problem: String| found.push((format!("network.{key}"), problem));
    let kinds = [
        ("pods", pods, 48..=60, ["10.244.0.0/16", "fd00:10:244::/56"]),
        ("services", services, 64..=120, ["10.96.0.0/16", "fd00:10:96::/112"]),
    ];
    for (key, subnets, lengths, [v4, v6]) in kinds {
        match subnets.of(Family::V6) {
            Some(_) if !machines.has(Family::V6) => refuse(key, lacks(Family::V6)),
            _ if subnets.first.family() != first => {
                let example = if first == Family::V4 { v4 } else { v6 };
                refuse(key, format!("`{key}` must begin with an {first} subnet, such as \"{example}\""));
            }
            Some(subnet) if !lengths.contains(&subnet.prefix_len()) => {
                let (shortest, longest) = lengths.into_inner();
                refuse(key, format!("for IPv6, `{key}` is a /{shortest} to /{longest}, such as \"{v6}\""));
            }
            None if pods.has(Family::V6) || services.has(Family::V6) => {
                refuse(key, format!("`{key}` needs IPv6, too: [\"{}\", \"{v6}\"]", subnets.first));
            }
            _ => {}
        }
    }
    for subnet in more_services {
        if !services.has(subnet.family()) {
            refuse("more-services", format!("`services` has no {} subnet", subnet.family()));
        } else if *subnet != subnet.trunc()
            || !(8..=64).contains(&(subnet.max_prefix_len() - subnet.prefix_len()))
        {
            refuse(
                "more-services",
                format!("{subnet} is not a whole subnet with 8 to 64 bits for addresses"),
            );
        }
    }
    let mtu =
        extra.iter().find(|extra| extra.carries.contains(&Traffic::Pods)).map_or(*mtu, |extra| extra.mtu);
    let has_flannel = plan.kubernetes.network_plugin == NetworkPlugin::Flannel;
    if has_flannel && pods.has(Family::V6) && mtu.is_some_and(|mtu| mtu < POD_MTU_MIN) {
        refuse("pods", format!("pods with IPv6 need a network with an `mtu` of at least {POD_MTU_MIN}"));
    }
    found
}

fn of_servers(network: &Network) -> Problems {
    let resolvers =
        network.resolvers.iter().enumerate().map(|(n, it)| (format!("network.resolvers.{n}"), *it));
    let time_servers = network.time_servers.iter().enumerate().filter_map(|(n, server)| match server {
        TimeServer::Address(address) => Some((format!("network.time-servers.{n}"), *address)),
        TimeServer::Name(_) => None,
    });
    let has = |family| network.machines.has(family) || network.extra.iter().any(|it| it.subnet.has(family));
    resolvers
        .chain(time_servers)
        .filter(|(_, it)| !has(it.family()))
        .map(|(at, it)| (at, lacks(it.family())))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::parse_shipped;

    const DUAL: &str = include_str!("../../../../profiles/examples/dual-stack.toml");
    const ONLY: &str = include_str!("../../../../profiles/examples/ipv6.toml");

    #[test]
    fn addresses_mean_the_same_as_people_write_them() {
        for example in [DUAL, ONLY] {
            for form in [
                "FD00:77::11",
                "fd00:0077:0000:0:0:0:0:0011",
                "[fd00:77::11]",
                "fd00:77::11/64",
                " [FD00:77::11]/128",
            ] {
                assert_eq!(
                    parse_shipped(&example.replace("fd00:77::11", form)).unwrap(),
                    parse_shipped(example).unwrap()
                );
            }
        }
        for host in ["FD00:77::0100", "[fd00:77::100]:6443", "https://[fd00:77:0::100]/"] {
            let plan =
                parse_shipped(&ONLY.replace("endpoint = {", &format!("endpoint = {{ host = '{host}',")));
            assert_eq!(plan.unwrap().endpoint.url(), "https://[fd00:77::100]:6443");
        }
        let by_link = ONLY.replace("gateway = \"fd00:77::1\"", "gateway = 'fe80::1%eth0'");
        assert_eq!(parse_shipped(&by_link).unwrap().network.gateway, "fe80::1".parse().ok());
    }

    #[test]
    fn families_that_do_not_fit_are_refused_with_the_right_form() {
        for (example, from, to, reason) in [
            (DUAL, ", \"fd00:77::11\"", "", "add a value for it"),
            (DUAL, "\"10.77.0.11\", \"fd00:77::11\"", "'fd00:77::11', '10.77.0.11'", "IPv4 and then"),
            (DUAL, "fd00:77::11", "fd00:77:0::10", "already the address"),
            (DUAL, "fd00:77::11", "fd00:78::11", "not a host address in fd00:77::/64"),
            (DUAL, "fd00:77::11", "fd00:77::11/48", "write the address alone"),
            (DUAL, "fd00:77::11", "fd00::77::11", "not an IPv6 address such as"),
            (DUAL, "fd00:77::/64", "fd00:77::", "fd00:77::/64"),
            (DUAL, "fd00:77::/64", "fe80::/64", "is reserved"),
            (DUAL, "fd00:77::100", "fd00:77::10", "already the address"),
            (DUAL, "::/56", "::/64", "/48 to /60"),
            (DUAL, "fd00:10:244::", "fd00:77::", "overlap"),
            (DUAL, ", \"fd00:10:96::/112\"", "", "needs IPv6, too"),
            (DUAL, "[network]", "[network]\nmtu = 1300", "at least 1350"),
            (
                DUAL,
                "[network]",
                "[network]\nroutes = [{ to = 'fd01::/64', via = '10.77.0.2' }]",
                "different families",
            ),
            (ONLY, "pods =", "# pods =", "fd00:10:244::/56"),
            (ONLY, "resolvers = [", "resolvers = ['10.0.0.1', ", "no IPv4 subnet"),
            (ONLY, "resolvers = [", "resolvers = ['fe80::1', ", "link-local"),
        ] {
            let error = parse_shipped(&example.replacen(from, to, 1)).unwrap_err();
            assert!(format!("{error:?}").contains(reason), "{to}: {error:?}");
        }
    }
}
