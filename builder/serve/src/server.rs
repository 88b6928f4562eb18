//! The sockets of the server. All decisions are made in `dhcp`, `tftp`, `http` and `enrolment`.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use serde::Serialize;
use tokio::net::UdpSocket;
use tokio::sync::mpsc::Sender;
use tokio::task::JoinSet;
use tokio::time::sleep;
use trust::enrolment::{Code, Disk};

use crate::dhcp::{self, Ignored, Port, Service, Subnet};
use crate::enrolment::Enrolments;
use crate::event::{Event, Reporter, Stage};
use crate::firmware::Drivers;
use crate::http::{self, Images};
use crate::machine::Machines;
use crate::socket::{self, ServeError};
use crate::tftp::{File, Progress, Reaction, Transfers};

/// Longest datagram of DHCP and TFTP clients.
const DATAGRAM_MAX: usize = 2048;
const DHCP_CLIENT: u16 = 68;
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Larger loaders are refused, because they are kept in memory.
const LOADER_MAX: u64 = 8 << 20;

/// UDP and TCP ports. 0 stands for any free port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ports {
    pub dhcp: u16,
    pub boot_server: u16,
    pub tftp: u16,
    pub http: u16,
}

#[derive(Debug)]
pub struct Settings {
    /// The address of the sockets.
    pub listen: Ipv4Addr,
    pub ports: Ports,
    /// The network interface for DHCP. Without it, replies to machines without an address take the default route.
    pub interface: Option<String>,
    /// The address and HTTP port of this server, as machines see them.
    pub address: Ipv4Addr,
    pub http_port: u16,
    /// For a server that also assigns addresses.
    pub subnets: Vec<Subnet>,
    pub drivers: Drivers,
    pub machines: Machines,
    /// The output directory of `slipway build`.
    pub images: PathBuf,
    /// Added to the kernel's command line.
    pub kernel_arguments: Vec<String>,
    /// The directory of the signed configs, `NAME.slipway`.
    pub configs: PathBuf,
}

/// Where the server listens.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Addresses {
    pub dhcp: SocketAddr,
    pub boot_server: SocketAddr,
    pub tftp: SocketAddr,
    pub http: SocketAddr,
}

/// Used by all connections.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) machines: Machines,
    pub(crate) images: Images,
    pub(crate) configs: PathBuf,
    pub(crate) enrolments: Mutex<Enrolments>,
    pub(crate) reporter: Reporter,
    pub(crate) kernel_arguments: String,
    service: Service,
}

/// Kernel arguments by which a machine finds this server, and the NIC that it booted from.
fn kernel_arguments(settings: &Settings) -> String {
    let Settings { address, http_port, .. } = settings;
    let own = [
        format!("slipway.config=http://{address}:{http_port}/enrol"),
        "BOOTIF=01-${netX/mac:hexhyp}".to_owned(),
    ];
    [&own[..], &settings.kernel_arguments].concat().join(" ")
}

/// A server with open sockets. Dropping it closes them.
#[derive(Debug)]
pub struct Server {
    addresses: Addresses,
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

impl Server {
    pub async fn start(settings: Settings, events: Sender<Event>) -> Result<Self, ServeError> {
        let Settings { listen, ports, interface, .. } = &settings;
        let interface = interface.as_deref();
        let at = |port| SocketAddrV4::new(*listen, port);
        // Another program may use these ports at other addresses of this host.
        let own =
            |port| SocketAddrV4::new(if interface.is_some() { settings.address } else { *listen }, port);
        let dhcp = match settings.subnets.first() {
            Some(_) => socket::udp("DHCP", at(ports.dhcp), interface)?,
            None => socket::beside_dhcp_server(at(ports.dhcp), interface)?,
        };
        let boot_server = socket::udp("PXE", own(ports.boot_server), None)?;
        let tftp = socket::udp("TFTP", own(ports.tftp), None)?;
        let http = socket::tcp("HTTP", at(ports.http)).await?;
        let address = |service, wanted, found: io::Result<SocketAddr>| {
            found.map_err(|source| ServeError::new(service, wanted, source))
        };
        let addresses = Addresses {
            dhcp: address("DHCP", at(ports.dhcp), dhcp.local_addr())?,
            boot_server: address("PXE", own(ports.boot_server), boot_server.local_addr())?,
            tftp: address("TFTP", own(ports.tftp), tftp.local_addr())?,
            http: address("HTTP", at(ports.http), http.local_addr())?,
        };
        let shared = Arc::new(Shared {
            kernel_arguments: kernel_arguments(&settings),
            machines: settings.machines,
            images: Images(settings.images),
            configs: settings.configs,
            enrolments: Mutex::default(),
            reporter: Reporter::new(events),
            service: Service {
                address: settings.address,
                http_port: settings.http_port,
                subnets: settings.subnets,
                drivers: settings.drivers,
            },
        });
        let mut tasks = JoinSet::new();
        tasks.spawn(answer_dhcp(dhcp, Port::Dhcp, Arc::clone(&shared)));
        tasks.spawn(answer_dhcp(boot_server, Port::BootServer, Arc::clone(&shared)));
        tasks.spawn(answer_tftp(tftp, Arc::clone(&shared)));
        tasks.spawn(http::accept(http, Arc::clone(&shared)));
        Ok(Self { addresses, shared, tasks })
    }

    #[must_use]
    pub fn addresses(&self) -> Addresses {
        self.addresses
    }

    /// Approves the code of a machine. Returns the machine that shows it now.
    pub fn approve(&self, code: Code) -> Option<String> {
        self.shared.enrolments.lock().unwrap_or_else(PoisonError::into_inner).approve(code)
    }

    /// Tells a machine which disk is its own. It clears the disk, if that still has the same contents.
    pub fn choose_disk(&self, machine: &str, disk: Disk) {
        self.shared.enrolments.lock().unwrap_or_else(PoisonError::into_inner).choose_disk(machine, disk);
    }

    /// Returns only if a task has panicked.
    pub async fn failed(&mut self) {
        self.tasks.join_next().await;
    }
}

async fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> Option<(usize, SocketAddr)> {
    match socket.recv_from(buffer).await {
        Ok(received) => Some(received),
        // An earlier datagram was refused by its receiver, or the interface is down.
        Err(error) => {
            tracing::debug!(%error, "receiving a datagram");
            sleep(RETRY_DELAY).await;
            None
        }
    }
}

async fn send(socket: &UdpSocket, packet: &[u8], to: SocketAddr) {
    if let Err(error) = socket.send_to(packet, to).await {
        tracing::warn!(%to, %error, "datagram not sent");
    }
}

async fn answer_dhcp(socket: UdpSocket, port: Port, shared: Arc<Shared>) {
    let mut buffer = [0; DATAGRAM_MAX];
    loop {
        let Some((length, client)) = receive(&socket, &mut buffer).await else { continue };
        let request = buffer.get(..length).unwrap_or_default();
        match dhcp::answer(request, port, &shared.machines, &shared.service) {
            Ok(reply) => {
                send(&socket, &reply.message, destination(client)).await;
                if let (Some(machine), Some(firmware)) = (reply.machine, reply.firmware) {
                    let mac = reply.mac.map_or_else(String::new, |mac| format!(" at {mac}"));
                    let detail = format!("{}{mac}", firmware.as_str());
                    shared.reporter.progress(&machine, Stage::Dhcp, detail);
                }
            }
            Err(Ignored::Other) => {}
            Err(error) => shared.reporter.problem(client, error.to_string()),
        }
    }
}

/// Clients without an address are reached by broadcast, all others and relays where the request came from (RFC 8357).
fn destination(client: SocketAddr) -> SocketAddr {
    match client.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => (Ipv4Addr::BROADCAST, DHCP_CLIENT).into(),
        _ => client,
    }
}

async fn answer_tftp(socket: UdpSocket, shared: Arc<Shared>) {
    let mut buffer = [0; DATAGRAM_MAX];
    let mut transfers = Transfers::default();
    loop {
        let pause = transfers.pause(Instant::now());
        let received = tokio::select! {
            received = receive(&socket, &mut buffer) => received,
            () = sleep(pause.unwrap_or(Duration::MAX)), if pause.is_some() => None,
        };
        if let Some((length, client)) = received {
            let packet = buffer.get(..length).unwrap_or_default();
            let reaction = transfers.receive(client, packet, Instant::now(), |name| open(name, &shared));
            react(&socket, client, reaction, &shared).await;
        }
        for (client, reaction) in transfers.expire(Instant::now()) {
            react(&socket, client, reaction, &shared).await;
        }
    }
}

async fn react(socket: &UdpSocket, client: SocketAddr, reaction: Reaction, shared: &Shared) {
    for packet in reaction.packets {
        send(socket, &packet, client).await;
    }
    let (file, text) = match reaction.progress {
        Some(Progress::Started { file }) => (file, "loads"),
        Some(Progress::Finished { file }) => (file, "has loaded"),
        Some(Progress::Failed { why }) => return shared.reporter.problem(client, format!("TFTP: {why}")),
        None => return,
    };
    if let Some((machine, name)) = file.trim_start_matches('/').split_once('/') {
        shared.reporter.progress(machine, Stage::Loader, format!("{text} {name}"));
    }
}

/// Reads a loader. That takes about a millisecond.
fn open(name: &str, shared: &Shared) -> Option<File> {
    let path = shared.images.loader(&shared.machines, name)?;
    let read = || {
        let length = std::fs::metadata(&path)?.len();
        if length > LOADER_MAX { Err(io::ErrorKind::FileTooLarge.into()) } else { std::fs::read(&path) }
    };
    read()
        .inspect_err(|error| tracing::warn!(path = %path.display(), %error, "loader not read"))
        .ok()
        .map(Into::into)
}
