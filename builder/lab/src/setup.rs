//! Makes the description of a lab from a cluster's description and images.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

use anyhow::{Context as _, Result, bail};
use cluster::Plan;
use cluster::description::PlannedMachine;
use ipnet::{IpNet, Ipv6Net};
use lab::{BalancerSpec, DriverSpec, ForwardSpec, LabName, LabSpec, MachineSpec, Network};
use lab_registry::server as registry;
use machine_config::families::Dual;
use machine_config::host::url_host;
use machine_config::link::Traffic;
use machine_config::{Arch, Part, RoleName, time_server};

use crate::artifacts::Artifacts;
use crate::hardware::{self, HardwareArgs};
use crate::{cables, cloud, pool};

/// The image with the signed config.
pub const CONFIG_DISK: &str = "config.img";
/// The last line of PID 1 or the initramfs before a restart ends with this.
const RESTART_LINE: &str = ": rebooting";
/// For a description without IPv6, so that its cluster can become dual stack.
const IPV6_GATEWAY: IpNet = IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::new(0xfd00, 0x77, 0, 0, 0, 0, 0, 1), 64));
/// The name of the forward to the Kubernetes API.
pub const API: &str = "api";
/// Names of forwards to node APIs start with this, followed by the machine's name.
pub const NODE_API: &str = "node-api/";

#[derive(Debug)]
pub struct LabOptions<'a> {
    pub name: LabName,
    pub driver: DriverSpec,
    /// For the arm64 machines, if there are any.
    pub emulator: Option<lab::QemuProgram>,
    /// These machines run under User-mode Linux, without `hardware`.
    pub under_uml: &'a [String],
    pub hardware: HardwareArgs,
    /// Boot only these machines. Empty: all
    pub only: &'a [String],
    /// Disks to use in place of new ones, by machine.
    pub data_disks: BTreeMap<String, Vec<PathBuf>>,
    /// MiB of memory by machine, where it differs from what the role needs.
    pub memory: BTreeMap<String, u32>,
    pub capture: bool,
    /// A tap interface of the host that joins the lab's network.
    pub tap: Option<String>,
}

pub fn describe(
    plan: &Plan,
    options: LabOptions<'_>,
    artifacts: impl Fn(&RoleName, Arch) -> Result<Artifacts>,
) -> Result<LabSpec> {
    for name in options
        .only
        .iter()
        .chain(options.under_uml)
        .chain(options.data_disks.keys())
        .chain(options.memory.keys())
    {
        if !plan.machines.iter().any(|machine| machine.name.as_str() == name) {
            bail!("cluster {} has no machine named {name}", plan.name);
        }
    }
    let chosen: Vec<(usize, &PlannedMachine)> = plan
        .machines
        .iter()
        .enumerate()
        .filter(|(_, machine)| {
            options.only.is_empty() || options.only.iter().any(|name| name == machine.name.as_str())
        })
        .collect();
    let vcpus = (host_cpus() / chosen.len().saturating_sub(options.under_uml.len()).max(1)).max(1);
    let cloud = cloud::platform(plan).map(|platform| platform.to_string());
    let balancer = balancer(plan);
    let api = balancer
        .as_ref()
        .map(|it| SocketAddr::new(gateways(plan).first.addr(), it.port))
        .or_else(|| api(plan));
    let network = network(plan, api);
    let reserved: Vec<IpAddr> = api.map(|api| api.ip()).into_iter().chain([network.gateway]).collect();
    let spares = if options.only.is_empty() { pool::spares(plan, &reserved)? } else { Vec::new() };
    let all: Vec<_> = chosen.iter().copied().chain((plan.machines.len()..).zip(&spares)).collect();
    let mirror = format!("http://{}:{}", url_host(network.gateway), registry::PORT);
    let mut machines = Vec::new();
    for (index, machine) in &all {
        let emulator = options.emulator.clone().filter(|_| machine.arch == Arch::Arm64);
        let own =
            emulator.clone().map(|program| DriverSpec::Qemu { program, accelerator: lab::Accelerator::Tcg });
        let (driver, hardware) = match options.under_uml.contains(&machine.name.to_string()) {
            true if own.is_some() => bail!("User-mode Linux cannot run the arm64 machine {}", machine.name),
            true => (&DriverSpec::Uml {}, &HardwareArgs::default()),
            false => (own.as_ref().unwrap_or(&options.driver), &options.hardware),
        };
        let is_qemu = matches!(driver, DriverSpec::Qemu { .. });
        let start = hardware.start(
            driver,
            &machine.role,
            artifacts(&machine.role, machine.arch)?,
            options.data_disks.get(machine.name.as_str()).map_or(&[], Vec::as_slice),
            &format!(
                "{} slipway.registry-mirror={mirror}",
                cloud::kernel_arguments(plan, network.gateway, machine.name.as_str())
            ),
        )?;
        let needed = usual_mib(machine) + hardware::boot_mib(&start);
        let (boot, mut disks) = start;
        disks.retain(|disk| cloud.is_none() || disk.path.as_os_str() != CONFIG_DISK);
        let model = is_qemu.then(|| hardware.nic());
        let cables = cables::of(plan, *index, machine, model)?;
        machines.push(MachineSpec {
            name: machine.name.to_string(),
            boot,
            memory_mib: options.memory.get(machine.name.as_str()).copied().unwrap_or(needed),
            disks,
            mac: cables.first().context("a machine has no NIC")?.mac,
            cables,
            nic: hardware.nic(),
            bmc: hardware.bmc,
            tpm: hardware.tpm,
            emulator,
            address: machine.address.first,
            // QEMU has several threads, which the host's scheduler places better.
            weight: (!is_qemu).then(|| machine.parts.iter().copied().map(weight).sum()),
            vcpus,
        });
    }
    let node_apis: Vec<ForwardSpec> = chosen
        .iter()
        .map(|(_, machine)| ForwardSpec {
            name: format!("{NODE_API}{}", machine.name),
            target: SocketAddr::new(
                plan.network.member(machine).address_for(Traffic::NodeApi),
                node_api::PORT,
            ),
        })
        .collect();
    Ok(LabSpec {
        name: options.name,
        driver: options.driver,
        under_uml: options.under_uml.to_vec(),
        network,
        spares: machines.split_off(chosen.len()),
        machines,
        forwards: api
            .map(|target| ForwardSpec { name: API.to_owned(), target })
            .into_iter()
            .chain(node_apis)
            .collect(),
        capture: options.capture,
        cloud,
        balancer,
        tap: options.tap,
        restart_line: Some(RESTART_LINE.to_owned()),
    })
}

/// The memory of a machine's parts.
pub fn usual_mib(machine: &PlannedMachine) -> u32 {
    machine.parts.iter().copied().map(memory).sum()
}

/// MiB, as measured: with less the control plane stalls, and more is not used.
fn memory(part: Part) -> u32 {
    match part {
        Part::Lb => 256,
        Part::Etcd => 512,
        Part::ControlPlane => 2048,
        Part::Worker => 1536,
    }
}

/// The address of the Kubernetes API. If the endpoint is a name: the VIP, or else the first load balancer,
/// or else the first control plane.
fn api(plan: &Plan) -> Option<SocketAddr> {
    let machine = || plan.with_part(Part::Lb).chain(plan.with_part(Part::ControlPlane)).next();
    let address =
        plan.endpoint.virtual_address.map(|it| it.first).or_else(|| plan.endpoint.host.parse().ok());
    let address = address.or_else(|| Some(machine()?.address.first))?;
    Some(SocketAddr::new(address, plan.endpoint.port))
}

/// In a cloud, the name of the endpoint is that of the cloud's load balancer.
fn balancer(plan: &Plan) -> Option<BalancerSpec> {
    let has_own = plan.endpoint.virtual_address.is_some() || plan.with_part(Part::Lb).next().is_some();
    cloud::platform(plan).filter(|_| !has_own && plan.endpoint.host.parse::<IpAddr>().is_err())?;
    let targets =
        plan.with_part(Part::ControlPlane).map(|machine| SocketAddr::new(machine.address.first, 6443));
    Some(BalancerSpec { port: plan.endpoint.port, targets: targets.collect() })
}

fn gateways(plan: &Plan) -> Dual<IpNet> {
    cables::gateways(plan, plan.network.machines, plan.network.gateway.into_iter().flat_map(Dual::iter))
}

fn network(plan: &Plan, api: Option<SocketAddr>) -> Network {
    let by_name = plan.endpoint.host.parse::<IpAddr>().is_err();
    let names = api.filter(|_| by_name).map(|api| (plan.endpoint.host.clone(), api.ip()));
    let gateway = gateways(plan).first.addr();
    // The names of time servers lead to the lab's.
    let time = plan.network.time_server_names().into_iter().chain([time_server::DEFAULT.to_owned()]);
    Network {
        gateway,
        prefix: plan.network.machines.first.prefix_len(),
        ipv6: gateways(plan).second.or(gateway.is_ipv4().then_some(IPV6_GATEWAY)),
        hosts: Vec::new(),
        names: names.into_iter().chain(time.map(|name| (name, gateway))).collect(),
        others: cables::subnets(plan),
    }
}

pub(crate) fn host_cpus() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// The relative CPU time that each part needs to boot, as measured.
fn weight(part: Part) -> u32 {
    match part {
        Part::Lb => 2,
        Part::Etcd => 7,
        Part::ControlPlane => 16,
        Part::Worker => 6,
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use lab::Boot;

    use super::*;

    fn demo() -> Plan {
        cluster::examples::plan(cluster::examples::DEMO).unwrap()
    }

    fn artifacts(_role: &RoleName, arch: Arch) -> Result<Artifacts> {
        let file = || PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("Cargo.toml");
        Ok(Artifacts {
            arch,
            directory: "/nonexistent".into(),
            slot: file(),
            initramfs: file(),
            kernel: "/nonexistent/vmlinuz".into(),
            uml_kernel: file(),
            cmdline: "slipway.root=ab".into(),
        })
    }

    fn options(only: &[String]) -> LabOptions<'_> {
        LabOptions {
            emulator: None,
            name: "demo".parse().unwrap(),
            driver: DriverSpec::Uml {},
            under_uml: &[],
            hardware: HardwareArgs::default(),
            only,
            data_disks: BTreeMap::new(),
            memory: BTreeMap::new(),
            capture: false,
            tap: None,
        }
    }

    #[test]
    fn the_demo_cluster_makes_a_valid_lab() {
        let spec = describe(&demo(), options(&[]), artifacts).unwrap();
        assert_eq!(spec.problems(), Vec::<String>::new());
        assert_eq!(spec.machines.len(), demo().machines.len());
        assert_eq!(spec.forwards[0].target, "10.77.0.10:6443".parse().unwrap());
        let own = spec.forwards.iter().find(|forward| forward.name == "node-api/w1").unwrap();
        assert_eq!(own.target, "10.77.0.13:7443".parse().unwrap());
        let worker = spec.machines.iter().find(|machine| machine.name == "w1").unwrap();
        assert!(worker.disks[0].read_only && !worker.disks[1].read_only && worker.disks[2].read_only);
        let Boot::Kernel { cmdline, .. } = &worker.boot else { panic!("{:?}", worker.boot) };
        assert!(cmdline.ends_with(" slipway.registry-mirror=http://10.77.0.1:5000"));
        assert_eq!((worker.memory_mib, worker.address), (1536, IpAddr::V4(Ipv4Addr::new(10, 77, 0, 13))));
        let memory = [("w1".to_owned(), 4096)].into();
        let spec = describe(&demo(), LabOptions { memory, ..options(&[]) }, artifacts).unwrap();
        assert!(spec.machines.iter().any(|machine| machine.name == "w1" && machine.memory_mib == 4096));
    }

    #[test]
    fn a_missing_kernel_is_an_error_before_machines_start() {
        let program = lab::QemuProgram::installed("/usr/bin/qemu-system-x86_64".into());
        let driver = DriverSpec::Qemu { program, accelerator: lab::Accelerator::Tcg };
        let error =
            describe(&demo(), LabOptions { driver, ..options(&[]) }, artifacts).unwrap_err().to_string();
        assert!(
            error.contains("/nonexistent/vmlinuz") && error.contains("slipway build --component kernel)"),
            "{error}"
        );
    }

    #[test]
    fn a_machine_that_boots_alone_keeps_its_mac_address() {
        let whole = describe(&demo(), options(&[]), artifacts).unwrap();
        let only = ["w1".to_owned()];
        let alone = describe(&demo(), options(&only), artifacts).unwrap();
        let in_whole = whole.machines.iter().find(|machine| machine.name == "w1").unwrap();
        assert_eq!((alone.machines.len(), alone.machines[0].mac), (1, in_whole.mac));
    }

    #[test]
    fn an_unknown_machine_is_an_error() {
        let only = ["w9".to_owned()];
        assert!(describe(&demo(), options(&only), artifacts).unwrap_err().to_string().contains("w9"));
    }

    #[test]
    fn the_labs_dns_resolves_the_name_of_the_endpoint() {
        let text = cluster::examples::DEMO.replacen(
            "[network]",
            "endpoint = { host = \"api.demo.internal\" }\n[network]",
            1,
        );
        let spec = describe(&cluster::examples::plan(&text).unwrap(), options(&[]), artifacts).unwrap();
        assert_eq!(spec.network.names["api.demo.internal"], IpAddr::V4(Ipv4Addr::new(10, 77, 0, 10)));
    }

    #[test]
    fn the_host_reaches_the_api_at_the_virtual_address() {
        let text = cluster::examples::HA;
        let spec = describe(&cluster::examples::plan(text).unwrap(), options(&[]), artifacts).unwrap();
        assert_eq!(spec.problems(), Vec::<String>::new());
        assert_eq!(spec.forwards[0].target, "10.77.0.100:6443".parse().unwrap());
        let named = text.replacen("endpoint = { ", "endpoint = { host = \"api.ha.internal\", ", 1);
        let spec = describe(&cluster::examples::plan(&named).unwrap(), options(&[]), artifacts).unwrap();
        assert_eq!(spec.network.names["api.ha.internal"], IpAddr::V4(Ipv4Addr::new(10, 77, 0, 100)));
    }
}
