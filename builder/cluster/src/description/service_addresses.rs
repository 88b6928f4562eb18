//! The addresses that MetalLB gives to Services. Two owners of an address would both answer ARP.

use std::net::IpAddr;

use ipnet::IpNet;
use machine_config::families::Dual;
use machine_config::machine::Endpoint;
use toml::Table;

use super::diagnostics::Diagnostics;
use super::format::Description;

const SETTING: &str = "addons.metallb.addresses";

pub(super) fn check(
    plan: &Description,
    metallb: Option<&Table>,
    endpoint: &Endpoint,
    errors: &mut Diagnostics<'_>,
) {
    let ranges = metallb.and_then(|settings| settings.get("addresses")).and_then(toml::Value::as_array);
    let subnets = plan
        .network
        .pods
        .iter()
        .map(|it| (it, "pods"))
        .chain(plan.network.service_subnets().map(|it| (it, "Services")));
    let mut taken = Vec::from_iter(
        subnets.map(|(it, owner)| (it.network(), it.broadcast(), format!("{it}, the subnet of {owner}"))),
    );
    for pool in &plan.pools {
        let owner = format!("the subnet of pool {}", pool.name);
        // SLAAC needs a whole /64, but uses only addresses that it derives from MAC addresses.
        let by_dhcp = pool.subnets.iter().filter(|it| it.prefix_len() != 64);
        taken.extend(by_dhcp.map(|it| (it.network(), it.broadcast(), owner.clone())));
    }
    for range in ranges.into_iter().flatten().filter_map(toml::Value::as_str) {
        let Some((first, last)) = ends(range) else {
            let message = format!("{range:?} is not a range such as 10.0.0.240-10.0.0.250 or 10.0.0.240/28");
            errors.add(SETTING, message);
            continue;
        };
        for (.., other) in taken.iter().filter(|(start, end, _)| first <= *end && *start <= last) {
            errors.add(SETTING, format!("{range} overlaps {other}"));
        }
        taken.push((first, last, range.to_owned()));
        let machines =
            plan.machines.iter().map(|machine| (machine.address, format!("machine {}", machine.name)));
        let gateway = plan
            .network
            .machine_subnets()
            .filter_map(|subnet| Some((Dual::from(subnet.gateway?), "the gateway".to_owned())));
        let shared = endpoint.virtual_address.map(|address| (address, "the Kubernetes API".to_owned()));
        let extra = plan.machines.iter().flat_map(|machine| {
            machine.addresses.values().map(|address| (*address, format!("machine {}", machine.name)))
        });
        let all = machines.chain(gateway).chain(shared).chain(extra);
        for (address, owner) in all.flat_map(|(both, owner)| both.iter().map(move |it| (it, owner.clone()))) {
            if (first..=last).contains(&address) {
                errors.add(SETTING, format!("{range} contains {address}, the address of {owner}"));
            }
        }
    }
}

fn ends(range: &str) -> Option<(IpAddr, IpAddr)> {
    if let Ok(network) = range.parse::<IpNet>() {
        return Some((network.network(), network.broadcast()));
    }
    let (first, last) = range.split_once('-')?;
    let (first, last): (IpAddr, IpAddr) = (first.trim().parse().ok()?, last.trim().parse().ok()?);
    (first.is_ipv4() == last.is_ipv4() && first <= last).then_some((first, last))
}

#[cfg(test)]
mod tests {
    use super::super::parse_shipped;
    use crate::examples::DEMO;

    #[test]
    fn services_get_no_address_of_a_machine() {
        let errors = |range: &str| {
            let addons = format!("[addons.metallb]\naddresses = [\"{range}\"]");
            parse_shipped(&format!("{DEMO}\n{addons}"))
                .map_or_else(|error| error.to_string(), |_| String::new())
        };
        for good in ["10.77.0.240-10.77.0.250", "10.77.0.240/28", "198.51.100.0/24", "fd00::1-fd00::f"] {
            assert_eq!(errors(good), "", "{good}");
        }
        assert!(errors("10.77.0.13-10.77.0.20").contains("10.77.0.13, the address of machine w1"));
        assert!(errors("10.77.0.0/29").contains("10.77.0.1, the address of the gateway"));
        assert!(errors("10.244.3.0/24").contains("overlaps 10.244.0.0/16, the subnet of pods"));
        assert!(errors("10.95.255.0-10.96.0.0").contains("the subnet of Services"));
        let two = errors("10.77.0.240/28\", \"10.77.0.230-10.77.0.240");
        assert!(two.contains("10.77.0.230-10.77.0.240 overlaps 10.77.0.240/28"), "{two}");
        for bad in ["10.77.0.240-250", "10.77.0.250-10.77.0.240", "10.77.0.240", "fd00::1-10.0.0.1"] {
            assert!(errors(bad).contains("is not a range"), "{bad}");
        }
    }
}
