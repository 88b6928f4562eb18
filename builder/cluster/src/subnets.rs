//! How the subnets of pods and Services can change in a running cluster. Pure.

use machine_config::families::Ip as _;
use machine_config::kubernetes::node_pod_prefix;
use machine_config::machine::Cluster;

use super::description::Network;

pub(super) fn objections(old: &Cluster, new: &Network) -> Vec<String> {
    if old.pod_subnet.first.family() != new.pods.first.family() {
        return vec!["a cluster cannot gain or lose IPv4: create another cluster".to_owned()];
    }
    let mut found = Vec::new();
    for before in old.pod_subnet.trunc().iter() {
        let prefix = old.node_prefix_in(before);
        match new.pods.iter().find(|after| after.contains(&before)) {
            None => found
                .push(format!("the cluster's subnet of pods can only grow: `pods` must contain {before}")),
            // The controller manager would give the same addresses to two nodes.
            Some(after) if node_pod_prefix(after, new.node_prefix) != prefix => {
                found.push(format!(
                    "each node keeps its /{prefix}: set `node-prefix = {prefix}` in [network]"
                ));
            }
            Some(_) => {}
        }
    }
    for before in old.service_subnet.trunc().iter().filter(|it| new.services.of(it.family()) != Some(*it)) {
        found.push(format!("the cluster's subnet of Services stays {before}: add others to `more-services`"));
    }
    for before in old.more_services.iter().filter(|it| !new.more_services.contains(it)) {
        found.push(format!("Services may have addresses in {before}: keep it in `more-services`"));
    }
    found
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::description::demo;
    use crate::{Secrets, issue};

    #[test]
    fn subnets_only_grow_and_nodes_keep_their_size() {
        let (plan, now) = (demo(), Timestamp::now());
        let cluster =
            issue::configs(&plan, &Secrets::generate(&plan, now).unwrap(), 1, now).unwrap().remove(0).cluster;
        for (before, after, node_prefix, reason) in [
            ("10.244.0.0/16", "10.244.0.0/15,fd00::/56", None, ""),
            ("10.244.0.0/16,fd00::/56", "10.244.0.0/16", None, "must contain fd00::/56"),
            ("10.244.0.0/16", "10.244.0.0/17", None, "can only grow"),
            ("10.244.0.0/24", "10.244.0.0/16", None, "node-prefix = 26"),
            ("10.244.0.0/24", "10.244.0.0/16", Some(26), ""),
            ("fd00::/56", "10.244.0.0/16,fd00::/56", None, "cannot gain or lose IPv4"),
        ] {
            let old = Cluster { pod_subnet: before.parse().unwrap(), ..cluster.clone() };
            let found = objections(
                &old,
                &Network { pods: after.parse().unwrap(), node_prefix, ..plan.network.clone() },
            )
            .concat();
            assert!(found.contains(reason) && found.is_empty() == reason.is_empty(), "{after}: {found}");
        }
        let larger = Network { services: "10.96.0.0/12".parse().unwrap(), ..plan.network };
        assert!(objections(&cluster, &larger).concat().contains("`more-services`"));
    }
}
