//! A cloud's controller manager gives Nodes more names and addresses, and their kubelets request certificates for all.

use machine_config::machine::{Cluster, Machine};
use machine_config::name::is_domain;
use trust::pki::Request;

/// Leaves the names by which a client could look for the API, a Service or a machine.
pub(super) fn remove_harmless(cluster: &Cluster, request: &mut Request) {
    request.dns_names.retain(|name| {
        !is_domain(name)
            || *name == cluster.endpoint.host
            || name.ends_with(&cluster.domain)
            || name.split('.').any(|label| matches!(label, "kubernetes" | "localhost" | "svc"))
            || name.parse().is_ok_and(|name| cluster.machine_or_member(&name).is_some())
    });
    request.addresses.retain(|address| {
        let address = address.to_canonical();
        let mut subnets = cluster
            .pod_subnet
            .iter()
            .chain(cluster.service_subnet.iter())
            .chain(cluster.more_services.iter().copied());
        address.is_loopback()
            || cluster.endpoint.addresses().any(|api| api == address)
            || subnets.any(|subnet| subnet.contains(&address))
            || cluster.is_for_workers(address)
            || cluster.machines.iter().flat_map(Machine::addresses).any(|listed| listed == address)
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_outside_the_cluster_need_no_check() {
        let mut cluster = fixture::with_pool().cluster;
        cluster.endpoint.host = "api.example".to_owned();
        let request = |names: &str, addresses: &str| Request {
            dns_names: names.split(' ').map(str::to_owned).collect(),
            addresses: addresses.split(' ').map(|address| address.parse().unwrap()).collect(),
            ..Request::default()
        };
        let names =
            "api.example API.example api.example. *.example kubernetes a.b.svc cp1 web-aaaaaaaaaaaaaaaa";
        let addresses = "127.0.0.1 10.96.0.1 10.77.0.12 10.77.0.99 ::ffff:10.96.0.1";
        let mut all =
            request(&format!("{names} ip-10-77-0-50.ec2.internal"), &format!("{addresses} 192.0.2.1"));
        remove_harmless(&cluster, &mut all);
        assert_eq!(all, request(names, addresses));
    }
}
