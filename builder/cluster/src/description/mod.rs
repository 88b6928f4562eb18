//! The description of a cluster, written by its operator in TOML.

mod addons;
mod addresses;
mod checks;
mod diagnostics;
mod disk;
mod explain;
mod extensions;
mod families;
mod files;
mod format;
mod forms;
mod kubernetes_version;
mod pools;
mod programs;
#[cfg(test)]
mod reference;
mod service_addresses;
mod site;
mod site_checks;
mod system;
mod volumes;

use std::collections::BTreeMap;

use machine_config::kubernetes::Kubernetes;
use machine_config::machine::{Endpoint, Log};
use machine_config::pem::Certificate;
use machine_config::programs::Programs;
use machine_config::proxy::Proxy;
use machine_config::registry::Registries;
use machine_config::system::System;
use machine_config::{ClusterName, MachineName, Part};

pub(super) use checks::is_whole;
pub use diagnostics::{Issue, PlanError};
pub use files::Files;
pub use format::{Etcd, Lifetimes, Network, PlannedAddressing, PlannedMachine};
pub use kubernetes_version::KubernetesVersion;
pub use pools::PlannedPool;

use images::profile::Catalog;

use super::manifests::ManifestFile;
use diagnostics::Diagnostics;
use format::Description;

/// The label by which Kubernetes spreads pods over zones.
const ZONE: &str = "topology.kubernetes.io/zone";

#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    pub name: ClusterName,
    pub endpoint: Endpoint,
    pub network: Network,
    pub system: System,
    pub machines: Vec<PlannedMachine>,
    pub pools: Vec<PlannedPool>,
    pub lifetimes: Lifetimes,
    pub etcd: Etcd,
    pub kubernetes: Kubernetes,
    pub kubernetes_version: Option<KubernetesVersion>,
    /// The add-ons that are on, with their settings.
    pub addons: BTreeMap<String, toml::Table>,
    /// Read by [`super::files::read`].
    pub manifests: Vec<ManifestFile>,
    pub files: Files,
    pub extensions: extensions::Chosen,
    /// From `files`.
    pub certificates: Option<Certificate>,
    pub programs: Programs,
    pub proxy: Option<Proxy>,
    pub log: Option<Log>,
    /// Mirrors, private CAs and credentials of container registries.
    pub registries: Registries,
}

impl Plan {
    /// Parses and checks a description.
    pub fn parse(text: &str, catalog: &Catalog) -> Result<Self, PlanError> {
        let (mut description, positions): (Description, _) = forms::read(text)?;
        let mut errors = Diagnostics::new(&positions);
        checks::find_parts(&mut description, &catalog.roles, &mut errors);
        families::check(&description, &mut errors);
        errors.finish()?;
        let mut errors = Diagnostics::new(&positions);
        checks::disks(&mut description, &mut errors);
        volumes::check(&mut description, &mut errors);
        checks::networks(&description, &mut errors);
        site_checks::check(&description, &mut errors);
        addresses::check(&description, &mut errors);
        checks::certificates(&description, &mut errors);
        checks::machines(&description, &mut errors);
        checks::roles(&description, &mut errors);
        pools::check(&description, &catalog.roles, &mut errors);
        checks::labels(&description, &mut errors);
        checks::wipes(&description, &mut errors);
        checks::etcd(&description, &mut errors);
        system::check(&description, &mut errors);
        let (programs, proxy) =
            (programs::check(&description, &mut errors), system::proxy(&description, &mut errors));
        description.files.paths().for_each(|path| addons::check_place("files", path, &mut errors));
        addons::check_manifests(&description.manifests, &mut errors);
        let addons = addons::choose(std::mem::take(&mut description.addons), &catalog.addons, &mut errors);
        let extensions = extensions::choose(&description.system, &catalog.extensions, &mut errors);
        let endpoint = checks::endpoint(&description, &mut errors);
        service_addresses::check(&description, addons.get("metallb"), &endpoint, &mut errors);
        errors.finish()?;
        let Description {
            name,
            endpoint: _,
            network,
            system,
            mut machines,
            pools,
            lifetimes,
            etcd,
            kubernetes,
            kubernetes_version,
            addons: _,
            flags: _,
            config: _,
            proxy: _,
            files,
            manifests,
            log,
            registries,
        } = description;
        let manifests = manifests.into_iter().map(ManifestFile::new).collect();
        for machine in &mut machines {
            machine.labels.extend(machine.zone.clone().map(|zone| (ZONE.to_owned(), zone)));
        }
        Ok(Self {
            name,
            endpoint,
            network,
            system,
            machines,
            pools,
            lifetimes,
            etcd,
            kubernetes,
            kubernetes_version,
            addons,
            files,
            extensions,
            certificates: None,
            programs,
            proxy,
            manifests,
            log,
            registries,
        })
    }

    /// Advice for an even number of etcd members, which is useful only between two changes.
    pub fn even_members(&self) -> Option<String> {
        let members = self.with_part(Part::Etcd).count();
        members.is_multiple_of(2).then(|| {
            let less = members.saturating_sub(1);
            format!("{members} etcd members tolerate no more failures than {less}: use 1, 3, 5 or 7")
        })
    }

    /// Advice about settings that are legal, but often a mistake.
    pub fn hints(&self) -> Vec<String> {
        addresses::hints(self)
    }

    /// Whether a machine or a pool has this name.
    pub fn has(&self, name: &MachineName) -> bool {
        self.machines.iter().any(|machine| machine.name == *name) || self.pool(name.as_str()).is_some()
    }

    pub fn pool(&self, name: &str) -> Option<&PlannedPool> {
        self.pools.iter().find(|pool| pool.name.as_str() == name)
    }

    /// All that get a config: the machines, and then a template for each pool.
    pub fn recipients(&self) -> impl Iterator<Item = PlannedMachine> {
        self.machines.iter().cloned().chain(self.pools.iter().map(PlannedPool::template))
    }

    /// The address of a machine, or the subnets of a pool.
    pub fn place_of(&self, recipient: &PlannedMachine) -> String {
        let subnets =
            |pool: &PlannedPool| pool.subnets.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        self.pool(recipient.name.as_str()).map_or(recipient.address.joined(), subnets)
    }

    pub fn with_part(&self, part: Part) -> impl Iterator<Item = &PlannedMachine> {
        self.machines.iter().filter(move |machine| machine.parts.contains(&part))
    }
}

/// The cluster that `slipway lab up` creates by default.
#[cfg(test)]
pub(crate) fn demo() -> Plan {
    parse_shipped(crate::examples::DEMO).unwrap()
}

#[cfg(test)]
pub(crate) fn parse_shipped(text: &str) -> Result<Plan, PlanError> {
    Plan::parse(text, &Catalog::shipped().unwrap())
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use machine_config::Span;

    use super::*;

    const GOOD: &str = r#"
name = "demo"

[network]
machines = "10.77.0.0/24"
gateway = "10.77.0.1"

[[machine]]
name = "lb1"
role = "lb"
address = "10.77.0.10"

[[machine]]
name = "etcd1"
role = "etcd"
address = "10.77.0.11"

[[machine]]
name = "cp1"
role = "control-plane"
address = "10.77.0.12"

[[machine]]
name = "w1"
role = "worker"
address = "10.77.0.13"
"#;

    /// The errors in the plan after `from` has been replaced by `to`.
    fn errors(from: &str, to: &str) -> Vec<String> {
        assert!(GOOD.contains(from), "{from}");
        match parse_shipped(&GOOD.replacen(from, to, 1)) {
            Ok(_) => Vec::new(),
            Err(error) => error.issues().iter().map(|issue| issue.message.clone()).collect(),
        }
    }

    fn refused(from: &str, to: &str, because: &str) {
        let found = errors(from, to);
        assert!(found.iter().any(|message| message.contains(because)), "{found:?} has no {because:?}");
    }

    #[test]
    fn a_short_plan_gets_defaults() {
        let plan = parse_shipped(GOOD).unwrap();
        let endpoint = Endpoint { host: "10.77.0.10".to_owned(), port: 6443, virtual_address: None };
        assert_eq!(plan.endpoint, endpoint);
        assert_eq!(plan.network.pods.joined(), "10.244.0.0/16");
        assert_eq!(plan.network.domain, "cluster.local");
    }

    #[test]
    fn an_even_number_of_etcd_members_has_a_hint_and_too_many_are_refused() {
        let members = |count: u8| {
            let more =
                |n| format!("[[machine]]\nname = \"e{n}\"\nrole = \"etcd\"\naddress = \"10.77.0.{n}\"\n");
            parse_shipped(&(GOOD.to_owned() + &(101..100 + count).map(more).collect::<String>()))
        };
        assert_eq!(members(3).unwrap().even_members(), None);
        let hint = members(4).unwrap().even_members().unwrap();
        assert!(hint.starts_with("4 etcd members tolerate no more failures than 3"), "{hint}");
        assert!(members(8).unwrap_err().to_string().contains("at most 7"));
    }

    #[test]
    fn overlapping_networks_are_refused() {
        refused("gateway =", "pods = \"10.77.0.0/16\"\ngateway =", "overlap");
        refused("gateway =", "services = \"10.244.128.0/20\"\ngateway =", "overlap");
    }

    #[test]
    fn a_small_subnet_of_pods_has_room_for_four_nodes() {
        let pods = "pods = \"10.9.0.0/24\"\ngateway =";
        assert_eq!(errors("gateway =", pods), [""; 0]);
        let workers: String = (20..23)
            .map(|n| format!("[[machine]]\nname = \"w{n}\"\nrole = \"worker\"\naddress = \"10.77.0.{n}\"\n"))
            .collect();
        let error = parse_shipped(&(GOOD.replacen("gateway =", pods, 1) + &workers)).unwrap_err().to_string();
        assert!(error.contains("10.9.0.0/24 has room for 4 nodes of /26 each, not for 5"), "{error}");
    }

    #[test]
    fn settings_of_kubernetes_are_checked() {
        let with = |text: &str| parse_shipped(&format!("{GOOD}\n[kubernetes]\n{text}"));
        assert!(with("expose-metrics = true\ntls-min-version = \"1.2\"").unwrap().kubernetes.expose_metrics);
        let error = with("allowed-sysctls = [\"vm.swappiness\"]").unwrap_err();
        assert!(error.to_string().contains("is not a sysctl that a pod has for itself"), "{error}");
    }

    #[test]
    fn duplicate_names_addresses_and_macs_are_refused() {
        refused("name = \"w1\"", "name = \"cp1\"", "listed twice");
        refused("10.77.0.13", "10.77.0.12", "already the address of machine cp1");
        refused("10.77.0.13", "10.77.0.1", "already the address of the gateway");
        let same = "address = \"10.77.0.12\"\nmac = \"52:54:00:00:00:01\"";
        let text = GOOD.replacen("address = \"10.77.0.12\"", same, 1).replacen(
            "address = \"10.77.0.13\"",
            "address = \"10.77.0.13\"\nmac = \"52:54:00:00:00:01\"",
            1,
        );
        assert!(parse_shipped(&text).unwrap_err().to_string().contains("same MAC"));
    }

    #[test]
    fn an_address_outside_the_machines_network_is_refused() {
        refused("10.77.0.13", "10.78.0.13", "not a host address");
        refused("10.77.0.13", "10.77.0.255", "not a host address");
    }

    #[test]
    fn a_control_plane_without_etcd_is_refused() {
        refused("role = \"etcd\"", "role = \"worker\"", "needs etcd");
    }

    #[test]
    fn only_a_disk_that_no_other_one_can_replace_is_wiped() {
        let with =
            |disk: &str| errors("role = \"worker\"", &format!("role = \"worker\"\nwipe = true\n{disk}"));
        for disk in ["serial = \"S4EWNX0M\"", "path = \"/dev/disk/by-id/virtio-disk1\""] {
            assert_eq!(with(&format!("disk = {{ {disk} }}")), Vec::<String>::new(), "{disk}");
        }
        for disk in ["", "disk = { path = \"/dev/sda\" }", "disk = { size = \"480 GB\" }"] {
            let found = with(disk);
            assert!(found.iter().any(|message| message.contains("serial number")), "{disk}: {found:?}");
        }
    }

    #[test]
    fn an_unknown_role_is_refused() {
        refused(
            "role = \"worker\"",
            "role = \"wroker\"",
            "no role wroker: the roles are control-plane, etcd",
        );
    }

    #[test]
    fn the_examples_are_valid() {
        let stacked = parse_shipped(crate::examples::STACKED).unwrap();
        assert_eq!(stacked.with_part(Part::Etcd).count(), 3);
        let single = parse_shipped(crate::examples::SINGLE).unwrap();
        assert_eq!(single.endpoint.host, single.machines[0].address.joined());
        let ha = parse_shipped(crate::examples::HA).unwrap();
        assert_eq!(ha.endpoint.url(), "https://10.77.0.100:6443");
        assert_eq!(ha.with_part(Part::Lb).count(), 2);
    }

    #[test]
    fn several_control_planes_need_one_address() {
        let text = crate::examples::STACKED.replacen("role = \"lb\"", "role = \"worker\"", 1);
        assert!(parse_shipped(&text).unwrap_err().to_string().contains("virtual-address"));
    }

    #[test]
    fn etcds_quota_can_be_set_to_a_size_that_the_snapshot_store_takes() {
        let with = |quota: &str, store: &str| {
            parse_shipped(&format!("{GOOD}\n[etcd]\nquota = \"{quota}\"\n{store}"))
                .map(|plan| plan.etcd.quota)
        };
        let store =
            "snapshot-store = { url = \"https://s3.example/b\", access-key = \"a\", secret-key = \"b\" }";
        assert_eq!(with("8 GiB", "").unwrap().unwrap().bytes(), 8 << 30);
        assert!(with("4 GiB", store).is_ok());
        for (quota, store, expected) in [("8 GiB", store, "at most 4 GiB"), ("10 GiB", "", "64 MiB to 8 GiB")]
        {
            let error = with(quota, store).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn the_interval_of_snapshots_can_be_set() {
        let every = |text: &str| parse_shipped(text).unwrap().etcd.snapshot_every;
        assert_eq!(every(GOOD), Span::from_secs(6 * 3600));
        assert_eq!(every(&format!("{GOOD}\n[etcd]\nsnapshot-every = \"30m\"")), Span::from_secs(1800));
        let none = parse_shipped(&format!("{GOOD}\n[etcd]\nsnapshot-every = \"10s\""));
        assert!(none.unwrap_err().to_string().contains("at least 10 min"));
    }

    #[test]
    fn unusable_endpoints_are_refused() {
        for (host, because) in [
            ("127.0.0.1", "cannot connect"),
            ("0.0.0.0", "cannot connect"),
            ("api_demo", "neither an IP address nor a DNS name"),
            ("10.96.0.1", "is in the cluster's own"),
            ("10.77.0.13", "does not serve the API"),
        ] {
            refused("[network]", &format!("endpoint = {{ host = \"{host}\" }}\n[network]"), because);
        }
        assert!(errors("[network]", "endpoint = { host = \"api.demo.example\" }\n[network]").is_empty());
    }

    #[test]
    fn a_virtual_address_must_be_free() {
        for (endpoint, because) in [
            ("virtual-address = \"10.78.0.100\"", "not a host address in 10.77.0.0/24"),
            ("virtual-address = \"10.77.0.255\"", "not a host address"),
            ("virtual-address = \"10.77.0.10\"", "already the address of machine lb1"),
            ("virtual-address = \"10.77.0.1\"", "already the address of the gateway"),
            ("virtual-address = \"10.77.0.100\", host = \"10.77.0.10\"", "leave `host` out"),
            ("port = 6443", "needs `host` or `virtual-address`"),
        ] {
            refused("[network]", &format!("endpoint = {{ {endpoint} }}\n[network]"), because);
        }
        let shared = "endpoint = { virtual-address = \"10.77.0.100\" }\n[network]";
        let without_lb = GOOD.replacen("role = \"lb\"", "role = \"worker\"", 1);
        let plan = parse_shipped(&without_lb.replacen("[network]", shared, 1)).unwrap();
        assert_eq!(plan.endpoint.url(), "https://10.77.0.100:6443");
        let plan = parse_shipped(&GOOD.replacen("[network]", shared, 1)).unwrap();
        assert_eq!(plan.endpoint.url(), "https://10.77.0.100:6443");
        let named = shared.replace(" }", ", host = \"api.demo.example\" }");
        let plan = parse_shipped(&GOOD.replacen("[network]", &named, 1)).unwrap();
        assert_eq!(plan.endpoint.url(), "https://api.demo.example:6443");
        assert_eq!(plan.endpoint.virtual_address, Some(IpAddr::from([10, 77, 0, 100]).into()));
    }

    #[test]
    fn load_balancers_without_a_shared_address_are_refused() {
        refused("role = \"worker\"", "role = \"lb\"", "several load balancers need");
    }

    #[test]
    fn control_planes_may_be_behind_a_load_balancer_of_somebody_else() {
        let stacked = crate::examples::STACKED.replacen("role = \"lb\"", "role = \"worker\"", 1);
        for host in ["api.demo.example", "192.0.2.7"] {
            let endpoint = format!("endpoint = {{ host = \"{host}\", port = 443 }}\n[network]");
            let plan = parse_shipped(&stacked.replacen("[network]", &endpoint, 1)).unwrap();
            assert_eq!(plan.endpoint.url(), format!("https://{host}:443"));
            assert_eq!(plan.with_part(Part::ControlPlane).count(), 3);
        }
    }

    #[test]
    fn the_zone_is_a_label_of_the_node() {
        let worker =
            "role = \"worker\"\nzone = \"a\"\nlabels = { disk = \"ssd\" }\ntaints = [\"gpu:NoSchedule\"]";
        let plan = parse_shipped(&GOOD.replacen("role = \"worker\"", worker, 1)).unwrap();
        let labels = &plan.machines[3].labels;
        assert_eq!((labels["disk"].as_str(), labels[ZONE].as_str()), ("ssd", "a"));
        assert_eq!(plan.machines[3].taints.first().unwrap().to_string(), "gpu:NoSchedule");
    }

    #[test]
    fn unusable_labels_and_taints_are_refused() {
        let with = |text: &str| format!("role = \"worker\"\n{text}");
        refused("role = \"worker\"", &with("labels = { \"a b\" = \"c\" }"), "\"a b\" is not a label");
        refused("role = \"worker\"", &with("zone = \"a b\""), "\"a b\" is not a label's value");
        refused("role = \"lb\"", "role = \"lb\"\nzone = \"a\"", "lb1 has no Node");
        let text = GOOD.replacen("role = \"worker\"", &with("taints = [\"gpu\"]"), 1);
        assert!(parse_shipped(&text).unwrap_err().to_string().contains("is not a taint"));
    }

    #[test]
    fn errors_have_line_and_column() {
        let error = parse_shipped(&GOOD.replacen("10.77.0.13", "10.77.0.12", 1)).unwrap_err();
        assert_eq!((error.issues()[0].line, error.issues()[0].column), (26, 11));
        let error = parse_shipped(&GOOD.replacen("gateway", "gatevay", 1)).unwrap_err();
        assert_eq!((error.issues()[0].line, error.issues()[0].column), (6, 1));
        assert!(error.to_string().contains("unknown field `gatevay`"));
    }
}
