//! DHCP: tells machines where their boot file is.
//!
//! As a proxy, beside an existing DHCP server, a reply has a boot file but no address. UEFI then asks for the boot file
//! once more at port 4011, as a PXE boot server. With a [`Subnet`], machines also get their addresses from here.

use std::net::Ipv4Addr;

use dhcproto::Encodable;
use dhcproto::v4::borrowed::Message as Request;
use dhcproto::v4::{DhcpOption, HType, Message, MessageType, Opcode, OptionCode};
use ipnet::Ipv4Net;
use machine_config::Arch;
use machine_config::mac::Mac;
use uuid::Uuid;

use crate::firmware::{self, Drivers, Firmware, SCRIPT, UnknownArchitecture};
use crate::machine::{Identity, Machine, Machines};

/// Renewals show early that a server is gone.
const LEASE_SECONDS: u32 = 3600;
/// PXE_DISCOVERY_CONTROL, so that the firmware loads the file without looking for boot servers.
const USE_BOOT_FILE: [u8; 4] = [6, 1, 8, 255];
/// The length of a BOOTP message. Some firmware drops shorter ones.
const LENGTH_MIN: usize = 300;

/// The port at which a request arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    /// 67.
    Dhcp,
    /// 4011.
    BootServer,
}

#[derive(Debug, Clone)]
pub struct Service {
    /// The address of this server, as machines see it.
    pub address: Ipv4Addr,
    pub http_port: u16,
    /// Assigns addresses, too.
    pub subnets: Vec<Subnet>,
    pub drivers: Drivers,
}

/// The settings of machines that get their address from this server.
#[derive(Debug, Clone)]
pub struct Subnet {
    pub network: Ipv4Net,
    pub gateway: Option<Ipv4Addr>,
    pub resolvers: Vec<Ipv4Addr>,
    pub time_servers: Vec<Ipv4Addr>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reply {
    pub message: Vec<u8>,
    pub mac: Option<Mac>,
    /// Unknown if the machine is recognised later, by its serial number.
    pub machine: Option<String>,
    /// `None` for a machine that only wants an address.
    pub firmware: Option<Firmware>,
}

/// Why a request gets no reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Ignored {
    #[error("malformed DHCP request")]
    Malformed,
    /// Ordinary traffic between other hosts.
    #[error("not for this server")]
    Other,
    #[error("the cluster has no machine with {0}")]
    UnknownMachine(Identity),
    #[error(transparent)]
    Architecture(#[from] UnknownArchitecture),
    #[error("{0} has firmware for {1}: give it arch = \"{1}\" in cluster.toml")]
    OtherArchitecture(String, Arch),
}

/// The options that matter here.
#[derive(Default)]
struct Options {
    kind: Option<MessageType>,
    server: Option<Ipv4Addr>,
    wanted: Option<Ipv4Addr>,
    class: Vec<u8>,
    user_class: Vec<u8>,
    architecture: Option<u16>,
    client_uuid: Option<Vec<u8>>,
}

impl Options {
    fn of(request: &Request<'_>) -> Self {
        let mut found = Self::default();
        for option in request.opts() {
            let data = option.data();
            let address = || <[u8; 4]>::try_from(data).ok().map(Ipv4Addr::from);
            match option.code() {
                OptionCode::MessageType => found.kind = data.first().map(|kind| MessageType::from(*kind)),
                OptionCode::ServerIdentifier => found.server = address(),
                OptionCode::RequestedIpAddress => found.wanted = address(),
                OptionCode::ClassIdentifier => found.class = data.to_vec(),
                OptionCode::UserClass => found.user_class = data.to_vec(),
                OptionCode::ClientSystemArchitecture => {
                    found.architecture = data.first_chunk().map(|code| u16::from_be_bytes(*code));
                }
                OptionCode::ClientMachineIdentifier => found.client_uuid = Some(data.to_vec()),
                _ => {}
            }
        }
        found
    }

    fn uuid(&self) -> Option<Uuid> {
        // A type, which is always 0, comes first.
        let bytes = self.client_uuid.as_ref()?.strip_prefix(&[0])?;
        Uuid::from_slice(bytes).ok().filter(|uuid| !uuid.is_nil() && !uuid.is_max())
    }
}

/// Decides about a datagram.
pub fn answer(datagram: &[u8], port: Port, machines: &Machines, service: &Service) -> Result<Reply, Ignored> {
    let request = Request::new(datagram).map_err(|_| Ignored::Malformed)?;
    // `chaddr` panics for a longer address.
    if request.opcode() != Opcode::BootRequest || !matches!(request.hlen(), 6 | 16) {
        return Err(Ignored::Malformed);
    }
    let options = Options::of(&request);
    let kind = options.kind.ok_or(Ignored::Malformed)?;
    let firmware = Firmware::of(&options.class, &options.user_class, options.architecture);
    if !concerns(kind, port, firmware.is_some(), &options, service) {
        return Err(Ignored::Other);
    }
    let firmware = firmware.transpose()?;
    // After its UUID was requested, UEFI sends it in place of the MAC address.
    let mac = <[u8; 6]>::try_from(request.chaddr()).ok().map(Mac);
    let client = Identity { macs: mac.into_iter().collect(), uuid: options.uuid(), serial: None };
    let machine = machines.listed(&client);
    // iPXE then sends all identifiers.
    let may_be_known = machines.some_have_only_a_serial() || machines.pool().is_some();
    if machine.is_none() && (!service.subnets.is_empty() || !may_be_known) {
        return Err(Ignored::UnknownMachine(client));
    }
    let arch = firmware::arch(options.architecture);
    if let Some(machine) = machine.filter(|it| firmware.is_some() && Arch::split(&it.role).1 != arch) {
        return Err(Ignored::OtherArchitecture(machine.name.clone(), arch));
    }
    let subnet = machine
        .and_then(|machine| service.subnets.iter().find(|subnet| subnet.network.contains(&machine.address)));
    let reply = match (port, subnet, machine) {
        (Port::Dhcp, Some(subnet), Some(machine)) => {
            lease(&request, kind, &options, machine, firmware, subnet, service)
        }
        _ => {
            let Some(firmware) = firmware else { return Err(Ignored::Other) };
            proxy(&request, port, &options, machine, firmware, service)
        }
    };
    let mut message = reply.to_vec().map_err(|_| Ignored::Malformed)?;
    message.resize(message.len().max(LENGTH_MIN), 0);
    Ok(Reply { message, mac, machine: machine.map(|machine| machine.name.clone()), firmware })
}

/// Whether this server has to answer such a message.
fn concerns(kind: MessageType, port: Port, boots: bool, options: &Options, service: &Service) -> bool {
    let is_for_other = options.server.is_some_and(|server| server != service.address);
    match port {
        Port::BootServer => boots && kind == MessageType::Request,
        Port::Dhcp if !service.subnets.is_empty() => {
            !is_for_other && matches!(kind, MessageType::Discover | MessageType::Request)
        }
        Port::Dhcp => boots && kind == MessageType::Discover,
    }
}

/// A reply without an address.
fn proxy(
    request: &Request<'_>,
    port: Port,
    options: &Options,
    machine: Option<&Machine>,
    firmware: Firmware,
    service: &Service,
) -> Message {
    let kind = if port == Port::Dhcp { MessageType::Offer } else { MessageType::Ack };
    let mut reply = start(request, kind, service);
    set_boot_file(&mut reply, firmware, options, machine, service);
    reply.set_ciaddr(request.ciaddr());
    let own = reply.opts_mut();
    own.insert(DhcpOption::ClassIdentifier(firmware.class().as_bytes().to_vec()));
    if let Some(uuid) = &options.client_uuid {
        own.insert(DhcpOption::ClientMachineIdentifier(uuid.clone()));
    }
    // Some UEFI firmware ignores offers with this option.
    if matches!(firmware, Firmware::Bios | Firmware::Ipxe) {
        own.insert(DhcpOption::VendorExtensions(USE_BOOT_FILE.to_vec()));
    }
    reply
}

/// A reply with the address that the machine has in the cluster's description.
fn lease(
    request: &Request<'_>,
    kind: MessageType,
    options: &Options,
    machine: &Machine,
    firmware: Option<Firmware>,
    subnet: &Subnet,
    service: &Service,
) -> Message {
    let wanted = options.wanted.unwrap_or(request.ciaddr());
    let kind = match kind {
        MessageType::Discover => MessageType::Offer,
        _ if wanted == machine.address => MessageType::Ack,
        _ => return start(request, MessageType::Nak, service),
    };
    let mut reply = start(request, kind, service);
    reply.set_yiaddr(machine.address);
    if let Some(firmware) = firmware {
        set_boot_file(&mut reply, firmware, options, Some(machine), service);
    }
    let own = reply.opts_mut();
    own.insert(DhcpOption::AddressLeaseTime(LEASE_SECONDS));
    own.insert(DhcpOption::SubnetMask(subnet.network.netmask()));
    if let Some(gateway) = subnet.gateway {
        own.insert(DhcpOption::Router(vec![gateway]));
    }
    if !subnet.resolvers.is_empty() {
        own.insert(DhcpOption::DomainNameServer(subnet.resolvers.clone()));
    }
    if !subnet.time_servers.is_empty() {
        own.insert(DhcpOption::NtpServers(subnet.time_servers.clone()));
    }
    // With PXEClient here, UEFI would ask for the boot file at port 4011.
    if firmware == Some(Firmware::UefiHttp) {
        own.insert(DhcpOption::ClassIdentifier(Firmware::UefiHttp.class().as_bytes().to_vec()));
    }
    reply
}

fn start(request: &Request<'_>, kind: MessageType, service: &Service) -> Message {
    let mut reply = Message::default();
    reply
        .set_opcode(Opcode::BootReply)
        .set_htype(HType::Eth)
        .set_xid(request.xid())
        .set_flags(request.flags())
        .set_giaddr(request.giaddr())
        .set_chaddr(request.chaddr());
    reply.opts_mut().insert(DhcpOption::MessageType(kind));
    reply.opts_mut().insert(DhcpOption::ServerIdentifier(service.address));
    reply
}

/// Names the file in the header: UEFI may damage the options behind a boot file option.
fn set_boot_file(
    reply: &mut Message,
    firmware: Firmware,
    options: &Options,
    machine: Option<&Machine>,
    service: &Service,
) {
    let loader = firmware.loader(service.drivers, firmware::arch(options.architecture));
    let file = match machine {
        Some(machine) => format!("{}/{loader}", machine.name),
        // iPXE then sends the serial number.
        None if firmware == Firmware::Ipxe => SCRIPT.to_owned(),
        None => loader.to_owned(),
    };
    let file = match firmware.uses_http() {
        true => format!("http://{}:{}/{file}", service.address, service.http_port),
        false => file,
    };
    reply.set_siaddr(service.address).set_fname_str(file);
}

#[cfg(test)]
mod tests {
    use dhcproto::v4::{Architecture, Flags};
    use dhcproto::{Decodable, Decoder};

    use super::*;
    use crate::machine::tests::{LB1, machine, machines};

    const SERVER: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);
    const LB1_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 10);
    const BIOS: (&str, u16) = ("PXEClient:Arch:00000:UNDI:002001", 0);
    const UEFI: (&str, u16) = ("PXEClient:Arch:00007:UNDI:003001", 7);
    const HTTP: (&str, u16) = ("HTTPClient:Arch:00016:UNDI:003001", 16);

    fn service(subnet: bool) -> Service {
        let subnet = subnet.then(|| Subnet {
            network: "10.77.0.0/24".parse().unwrap(),
            gateway: Some(SERVER),
            resolvers: vec![SERVER],
            time_servers: vec![],
        });
        Service {
            address: SERVER,
            http_port: 8080,
            subnets: subnet.into_iter().collect(),
            drivers: Drivers::default(),
        }
    }

    fn request(kind: MessageType, mac: Mac, firmware: Option<(&str, u16)>) -> Message {
        let mut message = Message::default();
        message.set_chaddr(&mac.0).set_flags(Flags::default().set_broadcast()).set_xid(7);
        let options = message.opts_mut();
        options.insert(DhcpOption::MessageType(kind));
        if let Some((class, architecture)) = firmware {
            options.insert(DhcpOption::ClassIdentifier(class.as_bytes().to_vec()));
            options.insert(DhcpOption::ClientSystemArchitecture(Architecture(architecture)));
        }
        message
    }

    fn ask(request: &Message, port: Port, subnet: bool) -> Result<Message, Ignored> {
        let reply = answer(&request.to_vec().unwrap(), port, &machines(), &service(subnet))?;
        assert!(reply.message.len() >= 300);
        Ok(Message::decode(&mut Decoder::new(&reply.message)).unwrap())
    }

    fn file(reply: &Message) -> &str {
        reply.fname_str().unwrap().unwrap().trim_end_matches('\0')
    }

    #[test]
    fn ipxe_gets_its_own_drivers_on_request() {
        let service = Service { drivers: Drivers::OfIpxe, ..service(false) };
        for (firmware, expected) in [(BIOS, "lb1/ipxe.pxe"), (UEFI, "lb1/ipxe.efi")] {
            let discover = request(MessageType::Discover, LB1, Some(firmware)).to_vec().unwrap();
            let reply = answer(&discover, Port::Dhcp, &machines(), &service).unwrap();
            assert_eq!(file(&Message::decode(&mut Decoder::new(&reply.message)).unwrap()), expected);
        }
    }

    #[test]
    fn a_proxy_offer_has_a_boot_file_and_no_address() {
        for (firmware, expected) in [
            (BIOS, "lb1/undionly.kpxe"),
            (UEFI, "lb1/snponly.efi"),
            (HTTP, "http://10.77.0.1:8080/lb1/snponly.efi"),
        ] {
            let offer = ask(&request(MessageType::Discover, LB1, Some(firmware)), Port::Dhcp, false).unwrap();
            assert_eq!(offer.opts().msg_type(), Some(MessageType::Offer));
            assert_eq!((offer.yiaddr(), offer.siaddr(), offer.xid()), (Ipv4Addr::UNSPECIFIED, SERVER, 7));
            assert_eq!(file(&offer), expected);
            let class = firmware.0.split(':').next().unwrap().as_bytes().to_vec();
            assert_eq!(
                offer.opts().get(OptionCode::ClassIdentifier),
                Some(&DhcpOption::ClassIdentifier(class))
            );
        }
    }

    #[test]
    fn ipxe_gets_the_script_of_its_machine() {
        let mut discover = request(MessageType::Discover, LB1, Some(UEFI));
        discover.opts_mut().insert(DhcpOption::UserClass(b"iPXE".to_vec()));
        for subnet in [false, true] {
            let offer = ask(&discover, Port::Dhcp, subnet).unwrap();
            assert_eq!(file(&offer), "http://10.77.0.1:8080/lb1/boot.ipxe");
        }
    }

    #[test]
    fn uefi_gets_its_boot_file_again_at_the_boot_server_port() {
        let ack = ask(&request(MessageType::Request, LB1, Some(UEFI)), Port::BootServer, false).unwrap();
        assert_eq!((ack.opts().msg_type(), file(&ack)), (Some(MessageType::Ack), "lb1/snponly.efi"));
    }

    #[test]
    fn a_proxy_leaves_addresses_to_the_other_server() {
        let boots = request(MessageType::Request, LB1, Some(UEFI));
        assert_eq!(ask(&boots, Port::Dhcp, false), Err(Ignored::Other));
        let runs = request(MessageType::Discover, LB1, None);
        assert_eq!(ask(&runs, Port::Dhcp, false), Err(Ignored::Other));
        assert_eq!(ask(&runs, Port::BootServer, false), Err(Ignored::Other));
    }

    #[test]
    fn a_full_server_assigns_the_address_of_the_description() {
        let offer = ask(&request(MessageType::Discover, LB1, Some(UEFI)), Port::Dhcp, true).unwrap();
        assert_eq!((offer.yiaddr(), file(&offer)), (LB1_ADDRESS, "lb1/snponly.efi"));
        assert_eq!(offer.opts().get(OptionCode::ClassIdentifier), None);
        let wants = |address: Ipv4Addr, server: Ipv4Addr| {
            let mut message = request(MessageType::Request, LB1, None);
            message.opts_mut().insert(DhcpOption::RequestedIpAddress(address));
            message.opts_mut().insert(DhcpOption::ServerIdentifier(server));
            ask(&message, Port::Dhcp, true).map(|reply| reply.opts().msg_type())
        };
        assert_eq!(wants(LB1_ADDRESS, SERVER), Ok(Some(MessageType::Ack)));
        assert_eq!(wants([10, 77, 0, 99].into(), SERVER), Ok(Some(MessageType::Nak)));
        assert_eq!(wants(LB1_ADDRESS, [10, 77, 0, 2].into()), Err(Ignored::Other));
    }

    #[test]
    fn an_unknown_machine_gets_no_reply() {
        let stranger = Mac([2, 0, 0, 0, 0, 1]);
        for subnet in [false, true] {
            let reply = ask(&request(MessageType::Discover, stranger, Some(UEFI)), Port::Dhcp, subnet);
            assert!(matches!(reply, Err(Ignored::UnknownMachine(_))));
        }
    }

    #[test]
    fn a_machine_with_only_a_serial_number_gets_ipxe_to_read_it() {
        let with_serial = Machine { serial: Some("S1".to_owned()), ..machine("w1", 13) };
        let mut discover = request(MessageType::Discover, LB1, Some(BIOS));
        let file_for = |discover: &Message| {
            let machines = Machines(vec![with_serial.clone()]);
            let reply = answer(&discover.to_vec().unwrap(), Port::Dhcp, &machines, &service(false)).unwrap();
            let message = Message::decode(&mut Decoder::new(&reply.message)).unwrap();
            file(&message).to_owned()
        };
        assert_eq!(file_for(&discover), "undionly.kpxe");
        discover.opts_mut().insert(DhcpOption::UserClass(b"iPXE".to_vec()));
        assert_eq!(file_for(&discover), "http://10.77.0.1:8080/boot.ipxe");
    }

    proptest::proptest! {
        #[test]
        fn malformed_requests_cause_no_panic(
            start in proptest::collection::vec(proptest::num::u8::ANY, 0..64),
            options in proptest::collection::vec(proptest::num::u8::ANY, 0..300),
        ) {
            let mut datagram = request(MessageType::Discover, LB1, Some(UEFI)).to_vec().unwrap();
            datagram.truncate(240);
            datagram.extend(options);
            for (at, byte) in start.iter().enumerate() {
                datagram[at] = *byte;
                let _ = answer(&datagram, Port::Dhcp, &machines(), &service(true));
            }
            let _ = answer(&datagram, Port::Dhcp, &machines(), &service(false));
        }
    }

    #[test]
    fn arm64_gets_its_own_loader_if_the_description_agrees() {
        let mut machines = machines();
        let discover = |firmware| request(MessageType::Discover, LB1, Some(firmware)).to_vec().unwrap();
        let error = answer(&discover(("PXEClient", 11)), Port::Dhcp, &machines, &service(false)).unwrap_err();
        assert_eq!(error, Ignored::OtherArchitecture("lb1".to_owned(), Arch::Arm64));
        machines.0[0].role += "-arm64";
        for firmware in [("PXEClient", 11), ("HTTPClient", 19)] {
            let reply = answer(&discover(firmware), Port::Dhcp, &machines, &service(false)).unwrap();
            assert!(String::from_utf8_lossy(&reply.message).contains("lb1/ipxe-arm64.efi"));
        }
    }
}
