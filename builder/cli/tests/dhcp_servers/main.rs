//! Real DHCP servers: a machine gets and keeps its address from each, and `slipway serve` enrols machines beside each on
//! one host. Agents of the `init` binary stand for the machine.

#![allow(clippy::unwrap_used, clippy::panic, reason = "helpers of tests")]

mod firmware;
mod ipv6;
#[path = "../namespaces/mod.rs"]
#[allow(dead_code, reason = "other test programs use the rest")]
mod namespaces;
#[allow(dead_code, reason = "these tools run in namespaces")]
#[path = "../reference_tools/mod.rs"]
mod reference_tools;
mod servers;
mod site;

use std::fs;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;

use libtest_mimic::{Arguments, Trial};
use servers::{ALL, Program};
use site::{Host, MAC, Running, Site};

const SLIPWAY: &str = env!("CARGO_BIN_EXE_slipway");

fn main() -> ExitCode {
    if std::env::args().nth(1).as_deref() == Some(firmware::ARGUMENT) {
        firmware::ask();
        return ExitCode::SUCCESS;
    }
    // `cargo xtask test` sets it when there are images.
    let has_images = std::env::var_os("SLIPWAY").is_some();
    let labs = ALL.into_iter().map(|program| {
        let name = format!("dhcp_servers::a_lab_comes_up_with_addresses_from_{}", program.name());
        trial(name, move |site| a_lab_comes_up(site, program))
    });
    if has_images {
        let mut arguments = Arguments::from_args();
        // A machine needs all CPUs.
        arguments.test_threads = Some(1);
        return libtest_mimic::run(&arguments, labs.collect()).exit_code();
    }
    let trials = ALL.into_iter().flat_map(|program| {
        let name = program.name();
        [
            trial(format!("a_machine_keeps_its_address_from_{name}"), move |site| {
                a_machine_keeps_its_address(site, program);
            }),
            trial(format!("machines_enrol_on_the_host_of_{name}"), move |site| {
                machines_enrol_beside(site, program)
            }),
        ]
    });
    let others = [
        trial("a_member_gets_its_address_and_router_by_slaac", ipv6::slaac),
        trial("a_member_gets_and_renews_its_address_by_dhcpv6", ipv6::dhcpv6),
        trial("a_static_address_goes_to_the_nic_with_a_cable", a_static_address_goes_to_the_nic_with_a_cable),
        trial("a_refused_route_does_not_block_the_others", a_refused_route_does_not_block_the_others),
        trial("the_program_on_the_port_is_named", the_program_on_the_port_is_named),
    ];
    libtest_mimic::run(&Arguments::from_args(), trials.chain(others).collect()).exit_code()
}

fn trial(name: impl Into<String>, test: impl FnOnce(&mut Site) + Send + 'static) -> Trial {
    Trial::test(name, move || {
        if let Some(tools) = reference_tools::tools("servers")
            && namespaces::allow(&["--map-root-user", "--net", "--mount"])
        {
            test(&mut Site::new(&tools));
        }
        Ok(())
    })
}

/// Built with all tests of the workspace.
fn init() -> String {
    let path = PathBuf::from(SLIPWAY).with_file_name("init");
    assert!(path.is_file(), "build it first: cargo build --package init");
    path.display().to_string()
}

fn a_machine_keeps_its_address(site: &mut Site, program: Program) {
    let server = program.start(site, 1, 21);
    let _agent = network_agent(site, r#"{ mode = "dhcp" }"#);
    assert!(site.run(Host::Machine, "ip -4 address show eth1").contains("inet 10.99.0.21/24"));
    let routes = site.run(Host::Machine, "ip route");
    assert!(routes.contains("169.254.169.254 dev eth1"), "{routes}");
    assert!(routes.contains("default via 10.99.0.9 dev eth1"), "{routes}");

    // Renewal.
    let first = lease(site);
    assert!(first.contains("server = \"10.99.0.1\""), "{first}");
    site.wait("a renewed lease", |site| lease(site) != first);

    // The server's partner takes over.
    drop(server);
    let partner = program.start(site, 2, 21);
    site.wait("a lease from the other server", |site| lease(site).contains("server = \"10.99.0.2\""));
    let said = site.said.iter().skip_while(|message| *message != "READY=1");
    assert!(said.clone().all(|message| !message.contains("problem")), "{:?}", site.said);

    // The reservation was changed: the server refuses to renew.
    drop(partner);
    let changed = program.start(site, 2, 22);
    site.wait_until_said("reserve that address");
    assert!(site.run(Host::Machine, "ip -4 address show eth1").contains("inet 10.99.0.21/24"));
    drop(changed);
    let _corrected = program.start(site, 2, 21);
    site.wait_until_said("STATUS=has 10.99.0.21/24 on eth1");
}

fn machines_enrol_beside(site: &mut Site, program: Program) {
    let _server = program.start(site, 1, 21);
    let path = site.path().display().to_string();
    let cluster = new_cluster(site);
    let arguments = ["serve", "--json", "--cluster", &cluster, "--images", &path];
    let (_serve, mut operator) = site.start_with_input(Host::Server, "serve", SLIPWAY, &arguments);
    site.wait("a running slipway serve", |site| site.log("serve").contains("listening"));

    // Both answer the firmware: one with an address, the other with a boot file.
    let own = std::env::current_exe().unwrap().display().to_string();
    site.wait("a boot file and an address", |site| {
        let offers = site.run(Host::Machine, &format!("{own} {}", firmware::ARGUMENT));
        offers.contains("address 10.99.0.21") && offers.contains("file s1/undionly.kpxe")
    });

    site.run(
        Host::Machine,
        &format!(
            "echo slipway.config=http://10.99.0.1:8080/enrol BOOTIF=01-{} > {path}/cmdline
            mount --bind {path}/cmdline /proc/cmdline
            mount -t tmpfs none /sys/class/block
            mount -t tmpfs none /sys/block
            mount -t tmpfs none /usr/share
            mkdir -p /usr/share/slipway/trusted-keys
            cp {path}/own/slipway/keys/config.pub /usr/share/slipway/trusted-keys
            echo 'role = \"single\"\nversion = \"1\"\nbuilt = \"2026-11-01T00:00:00Z\"' > /usr/share/slipway/image.toml",
            MAC.replace(':', "-")
        ),
    );
    let _agent = site.start(Host::Machine, "agent", &init(), &["agent", "enrol"]);
    site.wait_until_said("approve it: ");
    let code = site.said.last().unwrap().rsplit(' ').next().unwrap().to_owned();
    writeln!(operator, "approve {code}").unwrap();
    site.wait("the config", |site| {
        let script = "test ! -e /run/slipway/enrol/machine.slipway || echo yes";
        site.run(Host::Machine, script).contains("yes")
    });
    // It stays reachable until the operator has chosen a disk.
    site.wait_until_said("no disk for STATE and DATA");
}

const PLAN: &str = r#"name = "site"

[network]
machines = "10.99.0.0/24"

[[machine]]
name = "s1"
role = "single"
address = "10.99.0.21"
addressing = "dhcp"
mac = "MAC"
"#;

fn a_lab_comes_up(site: &mut Site, program: Program) {
    site.run(Host::Server, "ip link delete srv0; ip tuntap add srv0 mode tap; ip link set srv0 up");
    let _server = program.start(site, 2, 21);
    let path = site.path().display().to_string();
    fs::write(site.path().join("plan.toml"), LAB.replace("MAC", MAC)).unwrap();
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
    let slipway = format!("cd {root}; XDG_STATE_HOME={path}/state {SLIPWAY}");
    site.run(Host::Server, &format!("{slipway} cluster new {path}/plan.toml --output {path}/cluster"));
    let up = format!("{slipway} lab up site --cluster {path}/cluster --only lb1 --driver uml --tap srv0");
    println!("{}: {}", program.name(), site.run(Host::Server, &up));
    site.run(Host::Server, &format!("{slipway} lab down site"));
}

/// Only the load balancer boots.
const LAB: &str = r#"name = "site"

[network]
machines = "10.99.0.0/24"
gateway = "10.99.0.9"

[[machine]]
name = "lb1"
role = "lb"
address = "10.99.0.21"
addressing = "dhcp"
mac = "MAC"

[[machine]]
name = "etcd1"
role = "etcd"
address = "10.99.0.22"

[[machine]]
name = "cp1"
role = "control-plane"
address = "10.99.0.23"
"#;

fn a_static_address_goes_to_the_nic_with_a_cable(site: &mut Site) {
    let _agent = network_agent(site, r#"{ mode = "static", subnet = "10.99.0.21/24" }"#);
    assert!(site.run(Host::Machine, "ip -4 address show eth1").contains("inet 10.99.0.21/24"));
    site.run(Host::Server, "ip link set srv0 down");
    site.wait_until_said("STATUS=problem: eth1 52:54:00:4d:00:21 has no carrier");
    site.run(Host::Server, "ip link set srv0 up");
    site.wait_until_said("STATUS=has 10.99.0.21/24 on eth1");
}

fn a_refused_route_does_not_block_the_others(site: &mut Site) {
    // The first gateway is a multicast address.
    let routes = "--dhcp-option=option:classless-static-route,10.1.0.0/16,224.0.0.1,0.0.0.0/0,10.99.0.9";
    let _dnsmasq = plain_dnsmasq(site, &[&format!("--dhcp-host={MAC},10.99.0.21"), routes]);
    let _agent = network_agent(site, r#"{ mode = "dhcp" }"#);
    site.wait_until_said("STATUS=problem: eth1: adding the route 10.1.0.0/16 via 224.0.0.1");
    assert!(site.run(Host::Machine, "ip route").contains("default via 10.99.0.9"));
}

fn the_program_on_the_port_is_named(site: &mut Site) {
    let _dnsmasq = plain_dnsmasq(site, &[]);
    let cluster = new_cluster(site);
    let serve = site.command(Host::Server, SLIPWAY).args(["serve", "--cluster", &cluster]).output().unwrap();
    let error = String::from_utf8_lossy(&serve.stderr).into_owned();
    assert!(!serve.status.success() && error.contains("bind-dynamic"), "{error}");
    // It runs as ld-linux here.
    assert!(error.contains("uses the port"), "{error}");
}

/// Without bind-dynamic and bind-interfaces, dnsmasq does not share its port.
fn plain_dnsmasq(site: &mut Site, options: &[&str]) -> Running {
    site.run(Host::Server, "ip address add 10.99.0.1/24 dev srv0");
    let leases = format!("--dhcp-leasefile={}/leases", site.path().display());
    let range = "--dhcp-range=10.99.0.100,10.99.0.110";
    let arguments =
        ["-d", "--conf-file=/dev/null", "--port=0", "--pid-file=", "--log-facility=-", range, &leases];
    let dnsmasq = site.start(Host::Server, "dnsmasq", "dnsmasq", &[&arguments, options].concat());
    site.wait("dnsmasq", |site| site.log("dnsmasq").contains("IP range"));
    dnsmasq
}

/// Starts the agent and waits until the network is up.
fn network_agent(site: &mut Site, addressing: &str) -> Running {
    agent_with(site, &config(addressing))
}

fn agent_with(site: &mut Site, config: &str) -> Running {
    fs::write(site.path().join("config.toml"), config).unwrap();
    let path = site.path().display().to_string();
    site.run(Host::Machine, &format!("cp {path}/config.toml /run/slipway/config/redacted.toml"));
    let agent = site.start(Host::Machine, "agent", &init(), &["agent", "network"]);
    site.wait_until_said("READY=1");
    agent
}

/// Returns the cluster's directory.
fn new_cluster(site: &Site) -> String {
    let path = site.path().display().to_string();
    fs::write(site.path().join("plan.toml"), PLAN.replace("MAC", MAC)).unwrap();
    let slipway = format!("XDG_CONFIG_HOME={path}/own {SLIPWAY} --root {}/../..", env!("CARGO_MANIFEST_DIR"));
    site.run(Host::Server, &format!("{slipway} keys new --no-passphrase"));
    site.run(Host::Server, &format!("{slipway} cluster new {path}/plan.toml --output {path}/cluster"));
    format!("{path}/cluster")
}

fn lease(site: &Site) -> String {
    site.run(Host::Machine, "cat /run/slipway/network/lease.toml")
}

fn config(addressing: &str) -> String {
    format!(
        r#"[header]
cluster = "demo"
cluster-id = "of6nh6tt"
machine = "w1"
role = "worker"
serial = 1
issued = "2026-12-24T00:00:00Z"
expires = "2027-12-24T00:00:00Z"

[network]
address = "10.99.0.21"
addressing = {addressing}

[cluster]
domain = "cluster.local"
pod-subnet = "10.244.0.0/16"
service-subnet = "10.96.0.0/16"
endpoint = {{ host = "10.99.0.10", port = 6443 }}
machines = []
"#
    )
}
