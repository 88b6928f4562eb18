//! `slipway serve`: boots the machines of a cluster over the network and gives them their configs.

mod interface;
mod running;
mod screen;
mod state;

use std::collections::BTreeSet;
use std::io::{BufRead, IsTerminal, stdin, stdout};
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use ::serve::dhcp::Subnet;
use ::serve::{Drivers, Event, Machine, Machines, Ports, ServeError, Server, Settings};
use anyhow::{Context as _, Result, anyhow};
use cluster::{Plan, directory};
use ipnet::IpNet;
use lab_cluster::artifacts::image_directory;
use machine_config::Arch;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use trust::enrolment::Code;

use crate::Context;
use state::{Command, State};

/// Events that wait to be shown.
const EVENTS: usize = 1024;
const PORTS: Ports = Ports { dhcp: 67, boot_server: 4011, tftp: 69, http: 8080 };

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Cluster directory, as created by `slipway cluster new`
    #[arg(long, value_name = "DIR", env = "SLIPWAY_CLUSTER")]
    cluster: PathBuf,
    /// Directory of the images. Default: `images` beside this program, or else `out`
    #[arg(long, value_name = "DIR")]
    images: Option<PathBuf>,
    /// Also act as the DHCP server that assigns the machines' addresses. Default: rely on the network's own DHCP
    /// server
    #[arg(long)]
    dhcp: bool,
    /// Boot unknown machines as members of this pool. Each one still needs your approval
    #[arg(long, value_name = "NAME", conflicts_with = "dhcp")]
    pool: Option<String>,
    /// Address at which machines reach this host. Default: its address in the cluster's network
    #[arg(long, value_name = "ADDRESS")]
    address: Option<Ipv4Addr>,
    /// HTTP port
    #[arg(long, value_name = "PORT", default_value_t = PORTS.http)]
    http_port: u16,
    /// Add an argument to the kernel's command line. Can be repeated
    #[arg(long, value_name = "ARGUMENT")]
    kernel_argument: Vec<String>,
    /// Use iPXE's own NIC drivers. Default: use the drivers in the machine's firmware
    #[arg(long)]
    ipxe_drivers: bool,
    /// Approve the machine with this code on its console. Can be repeated
    #[arg(long, value_name = "CODE")]
    approve: Vec<Code>,
    /// Listen on free ports of the loopback. A gateway forwards the usual ports of `--address` to them
    #[arg(long, hide = true, requires = "address")]
    behind_gateway: bool,
    /// MAC address of a machine that has none in the cluster's description. Can be repeated
    #[arg(long, hide = true, value_name = "MACHINE=MAC")]
    mac: Vec<String>,
}

pub fn run(args: &Args, context: &Context) -> Result<()> {
    cluster::git::unpack_if_stale(&args.cluster, &context.catalog()?)?;
    let plan = directory::read_plan(&args.cluster, &context.catalog()?)?;
    let settings = settings(args, &plan)?;
    if !args.behind_gateway {
        cluster::usage::note_export(&args.cluster);
    }
    for problem in problems(&settings.machines, &settings.images) {
        context.progress.note(&problem);
    }
    for role in BTreeSet::from_iter(settings.machines.0.iter().map(|machine| &machine.role)) {
        // Not an error: a machine may need the old version while an upgrade is pending.
        if let Err(error) = plan.check_image(&settings.images.join(role)) {
            context.progress.note(&format!("{error:#}"));
        }
    }
    let state = State::new(plan.name.as_str(), &settings.machines);
    // Connections to machines block nothing else, and the work is small: one thread is enough.
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().context("starting the runtime")?;
    runtime.block_on(async {
        let (sender, events) = channel(EVENTS);
        let started = Server::start(settings, sender.clone()).await;
        let server = started.map_err(|error| anyhow!("{error}: {}", advice(&error, args.dhcp)))?;
        for code in &args.approve {
            server.approve(code.clone());
        }
        tokio::spawn(running::watch(args.cluster.clone(), sender));
        if !context.json && stdin().is_terminal() && stdout().is_terminal() {
            return screen::show(server, state, events).await;
        }
        print(server, state, events, context.json, args.behind_gateway).await
    })
}

fn ipv4(address: IpAddr) -> Option<Ipv4Addr> {
    if let IpAddr::V4(address) = address { Some(address) } else { None }
}

fn settings(args: &Args, plan: &Plan) -> Result<Settings> {
    let subnets = plan.network.machine_subnets().filter_map(|found| {
        let IpNet::V4(network) = found.subnet else { return None };
        Some(Subnet {
            network,
            gateway: found.gateway.and_then(ipv4),
            resolvers: plan.network.resolvers.iter().copied().filter_map(ipv4).collect(),
            time_servers: plan.network.time_server_addresses().into_iter().filter_map(ipv4).collect(),
        })
    });
    let subnets: Vec<Subnet> = subnets.collect();
    let first =
        subnets.first().context("booting over the network needs IPv4: use an ISO and a config disk")?;
    let (address, interface) = match args.behind_gateway {
        true => (args.address.context("--behind-gateway needs --address")?, None),
        false => {
            let own = interface::list()?;
            let mut subnets = subnets.iter().map(|found| found.network);
            let network = subnets.find(|subnet| own.iter().any(|(address, _)| subnet.contains(address)));
            interface::choose(&own, args.address, network.unwrap_or(first.network))?
        }
    };
    let given = |name: &str| args.mac.iter().find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
    let pool = args
        .pool
        .as_ref()
        .map(|name| plan.pool(name).with_context(|| format!("cluster.toml has no [[pool]] named {name}")));
    let template = pool.transpose()?.map(|pool| pool.template());
    let machines = plan.machines.iter().chain(&template).map(|machine| Machine {
        link: plan.network.of(machine).link,
        name: machine.name.to_string(),
        role: machine.arch.qualify(&machine.role),
        address: ipv4(machine.address.first)
            .filter(|_| Some(machine) != template.as_ref())
            .unwrap_or(Ipv4Addr::UNSPECIFIED),
        mac: machine.mac.or_else(|| given(machine.name.as_str())?.parse().ok()),
        uuid: machine.uuid,
        serial: machine.serial_number.clone(),
    });
    Ok(Settings {
        listen: if args.behind_gateway { Ipv4Addr::LOCALHOST } else { Ipv4Addr::UNSPECIFIED },
        ports: match args.behind_gateway {
            true => Ports { dhcp: 0, boot_server: 0, tftp: 0, http: 0 },
            false => Ports { http: args.http_port, ..PORTS },
        },
        interface,
        address,
        http_port: args.http_port,
        subnets: if args.dhcp { subnets } else { Vec::new() },
        drivers: if args.ipxe_drivers { Drivers::OfIpxe } else { Drivers::OfFirmware },
        machines: Machines(machines.collect()),
        images: image_directory(args.images.as_deref()),
        kernel_arguments: args.kernel_argument.clone(),
        configs: args.cluster.join("machines"),
    })
}

/// What to do about a port that cannot be opened.
fn advice(error: &ServeError, assigns_addresses: bool) -> &'static str {
    if error.source.kind() != std::io::ErrorKind::AddrInUse {
        return "ports below 1024 need root, or: setcap cap_net_bind_service+ep slipway";
    }
    match error.service {
        "HTTP" => "choose another port with --http-port",
        "DHCP" if assigns_addresses => "stop that program, or work beside it without --dhcp",
        "DHCP" => "stop that program, or let it share the port (dnsmasq: bind-dynamic in its configuration)",
        "TFTP" => {
            "firmware knows no other port; stop that program (dnsmasq: remove enable-tftp; libvirt: <tftp>)"
        }
        _ => "firmware knows no other port; stop that program (dnsmasq: remove pxe-service)",
    }
}

/// What keeps machines from booting.
fn problems(machines: &Machines, images: &Path) -> Vec<String> {
    let mut problems = Vec::new();
    let mut roles: Vec<&str> = machines.0.iter().map(|machine| machine.role.as_str()).collect();
    roles.sort_unstable();
    roles.dedup();
    for role in roles {
        if !images.join(role).join("pxe/boot.ipxe").is_file() {
            let (name, arch) = Arch::split(role);
            let option = arch.option();
            problems.push(format!(
                "no image for role {role} (build it with: slipway build {name}{option} --artifact pxe, or unpack slipway-network-boot.tar.zst of a release)"
            ));
        }
    }
    for machine in machines.0.iter().filter(|machine| !machine.is_pool()) {
        if machine.mac.is_none() && machine.uuid.is_none() && machine.serial.is_none() {
            let name = &machine.name;
            problems.push(format!(
                "{name} cannot be recognised: add its mac, uuid or serial-number to cluster.toml"
            ));
        }
    }
    problems
}

/// Runs a command, and returns what to tell the operator.
fn execute(command: &Command, server: &Server, state: &State) -> String {
    match command {
        Command::Disk { machine, disk, is_confirmed } => match state.disk(machine, disk, *is_confirmed) {
            Ok(found) => {
                server.choose_disk(machine, found.clone());
                format!("{machine} uses {disk}")
            }
            Err(why) => why.to_string(),
        },
        Command::Approve(code) => match server.approve(code.clone()) {
            Some(machine) => format!("approved {machine}: it gets its config"),
            None => format!("approved {code}, which no machine shows yet"),
        },
    }
}

/// Prints a line per event, and reads commands from the standard input.
async fn print(
    mut server: Server,
    mut state: State,
    mut events: Receiver<Event>,
    json: bool,
    until_end_of_input: bool,
) -> Result<()> {
    let addresses = server.addresses();
    if json {
        println!("{}", serde_json::json!({ "event": "listening", "addresses": addresses }));
    } else {
        println!("serving {} at {}", state.cluster, addresses.http);
    }
    let (sender, mut lines) = channel(1);
    std::thread::spawn(move || read_lines(&sender));
    let mut has_input = true;
    loop {
        tokio::select! {
            Some(event) = events.recv() => {
                if !state.apply(&event) {
                    continue;
                }
                if json {
                    println!("{}", serde_json::to_string(&event).context("encoding an event")?);
                } else {
                    println!("{}", state::line(&event));
                }
            }
            line = lines.recv(), if has_input => match line.as_deref().map(str::parse::<Command>) {
                Some(Ok(command)) => eprintln!("{}", execute(&command, &server, &state)),
                Some(Err(error)) => eprintln!("{error}"),
                None if until_end_of_input => return Ok(()),
                None => has_input = false,
            },
            () = server.failed() => anyhow::bail!("a task of the server ended"),
        }
    }
}

fn read_lines(lines: &Sender<String>) {
    for line in stdin().lock().lines().map_while(Result::ok).filter(|line| !line.trim().is_empty()) {
        if lines.blocking_send(line).is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_keeps_machines_from_booting_is_said_at_the_start() {
        let images = tempfile::tempdir().unwrap();
        for role in ["lb", "etcd", "control-plane"] {
            std::fs::create_dir_all(images.path().join(role).join("pxe")).unwrap();
            std::fs::write(images.path().join(role).join("pxe/boot.ipxe"), "").unwrap();
        }
        let text = cluster::examples::DEMO.replacen("mac = \"52:54:00:4d:00:10\"", "", 1);
        let plan = cluster::examples::plan(&text).unwrap();
        let machines = plan.machines.iter().map(|machine| Machine {
            link: plan.network.of(machine).link,
            name: machine.name.to_string(),
            role: machine.role.to_string(),
            address: ipv4(machine.address.first).unwrap(),
            mac: machine.mac,
            uuid: None,
            serial: None,
        });
        let problems = problems(&Machines(machines.collect()), images.path());
        assert_eq!(problems.len(), 2, "{problems:?}");
        assert!(problems[0].contains("slipway build worker --artifact pxe"));
        assert!(problems[1].starts_with("lb1 cannot be recognised"));
    }
}
