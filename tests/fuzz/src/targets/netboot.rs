//! DHCP, TFTP and HTTP requests to `slipway serve`, from any host on the network.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::Method;
use machine_config::mac::Mac;
use serve::dhcp::{Port, Service, Subnet, answer};
use serve::http::{Route, route, with_arguments};
use serve::tftp::{File, Transfers};
use serve::{Drivers, Machine, Machines};

use crate::input::Input;

const SERVER: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);
const MAC: [u8; 6] = [0x52, 0x54, 0, 0x4d, 0, 0x10];
/// Datagrams per input.
const PACKETS: usize = 32;

fn machines() -> Machines {
    Machines(vec![Machine {
        link: Default::default(),
        name: "lb1".to_owned(),
        role: "lb".to_owned(),
        address: Ipv4Addr::new(10, 77, 0, 10),
        mac: Some(Mac(MAC)),
        uuid: None,
        serial: None,
    }])
}

pub(super) fn run(input: &[u8]) {
    let mut input = Input::new(input);
    match input.below(4) {
        0 => dhcp(input),
        1 => tftp(input),
        2 => http(input),
        _ => {
            let script = String::from_utf8_lossy(input.rest());
            if let Some(changed) = with_arguments(&script, "quiet") {
                assert_eq!(changed.lines().count(), script.lines().count());
            }
        }
    }
}

fn dhcp(mut input: Input<'_>) {
    let subnet = Subnet {
        network: "10.77.0.0/24".parse().unwrap(),
        gateway: Some(SERVER),
        resolvers: Vec::new(),
        time_servers: Vec::new(),
    };
    let service = Service {
        address: SERVER,
        http_port: 8080,
        subnets: (input.below(2) == 0).then_some(subnet).into_iter().collect(),
        drivers: Drivers::default(),
    };
    let port = if input.below(2) == 0 { Port::Dhcp } else { Port::BootServer };
    if let Ok(reply) = answer(input.rest(), port, &machines(), &service) {
        assert_eq!(reply.machine.as_deref(), Some("lb1"), "only known machines get a reply");
        assert!((300..1472).contains(&reply.message.len()));
    }
}

fn tftp(mut input: Input<'_>) {
    let (mut transfers, mut now) = (Transfers::default(), Instant::now());
    let file: File = Arc::from([7; 5000]);
    for _ in 0..PACKETS {
        let client = SocketAddr::from((SERVER, u16::from(input.byte().unwrap_or(0) % 4)));
        let length = usize::from(input.byte().unwrap_or(0));
        let packet = input.bytes(length);
        let reaction = transfers
            .receive(client, packet, now, |name| (name == "lb1/ipxe.efi").then(|| Arc::clone(&file)));
        // One datagram must not cause a flood.
        assert!(reaction.packets.len() <= 16);
        assert!(reaction.packets.iter().all(|packet| packet.len() <= 1472));
        now += Duration::from_millis(input.below(256) as u64 * 10);
        transfers.expire(now);
    }
}

fn http(mut input: Input<'_>) {
    let method = if input.below(2) == 0 { Method::GET } else { Method::POST };
    let text = String::from_utf8_lossy(input.rest()).into_owned();
    let (path, query) =
        text.split_once('?').map_or((text.as_str(), None), |(path, query)| (path, Some(query)));
    if let Route::File { name, .. } = route(&method, path, query, &machines()) {
        assert!(!name.contains(['/', '\\', '\0']) && !name.starts_with('.'));
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let mut discover = vec![0; 240];
    discover[..4].copy_from_slice(&[1, 1, 6, 0]);
    discover[28..34].copy_from_slice(&MAC);
    discover[236..].copy_from_slice(&[0x63, 0x82, 0x53, 0x63]);
    discover.extend([53, 1, 1, 93, 2, 0, 7, 77, 4]);
    discover.extend(b"iPXE");
    discover.extend([60, 9]);
    discover.extend(b"PXEClient");
    discover.push(255);
    let read = b"\0\x01lb1/ipxe.efi\0octet\0blksize\x001468\0tsize\x000\0windowsize\x004\0";
    let acknowledge = [0, 4, 0, 0];
    let mut transfer = vec![1];
    for packet in [&read[..], &acknowledge] {
        transfer.extend([0, u8::try_from(packet.len()).unwrap()]);
        transfer.extend(packet);
        transfer.push(1);
    }
    vec![
        [vec![0, 0, 0], discover.clone()].concat(),
        [vec![0, 1, 0], discover].concat(),
        transfer,
        b"\x02\x00/lb1/slot.img".to_vec(),
        b"\x02\x00/find?mac=52:54:00:4d:00:10&uuid=&serial=S1".to_vec(),
        b"\x02\x01/enrol".to_vec(),
        b"\x03#!ipxe\nkernel vmlinuz\nboot\n".to_vec(),
    ]
}
