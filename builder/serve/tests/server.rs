//! The server on loopback, with real sockets.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use machine_config::mac::Mac;
use serve::{Drivers, Event, Machine, Machines, Ports, Server, Settings, Stage};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::mpsc::{Receiver, channel};
use trust::enrolment::{Disk, DiskRequest, KeyPair, Request};

const MAC: &str = "52:54:00:4d:00:10";
const TIMEOUT: Duration = Duration::from_secs(20);

struct Fixture {
    runtime: Runtime,
    server: Server,
    events: Receiver<Event>,
    directory: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        Self::on(Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap())
    }

    fn on(runtime: Runtime) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let pxe = directory.path().join("lb/pxe");
        std::fs::create_dir_all(&pxe).unwrap();
        std::fs::write(pxe.join("boot.ipxe"), "#!ipxe\nkernel vmlinuz panic=10\nboot\n").unwrap();
        std::fs::write(pxe.join("ipxe.efi"), vec![7; 3000]).unwrap();
        std::fs::write(directory.path().join("lb1.slipway"), "a signed config").unwrap();
        let machine = Machine {
            link: Default::default(),
            name: "lb1".to_owned(),
            role: "lb".to_owned(),
            address: [10, 77, 0, 10].into(),
            mac: Some(MAC.parse::<Mac>().unwrap()),
            uuid: None,
            serial: None,
        };
        let settings = Settings {
            listen: Ipv4Addr::LOCALHOST,
            ports: Ports { dhcp: 0, boot_server: 0, tftp: 0, http: 0 },
            interface: None,
            address: Ipv4Addr::LOCALHOST,
            http_port: 8080,
            subnets: Vec::new(),
            drivers: Drivers::default(),
            machines: Machines(vec![machine]),
            images: directory.path().to_owned(),
            kernel_arguments: vec!["quiet".to_owned()],
            configs: directory.path().to_owned(),
        };
        let (sender, events) = channel(100);
        let server = runtime.block_on(Server::start(settings, sender)).unwrap();
        Self { runtime, server, events, directory }
    }

    /// The status and the body of a response.
    fn http(&self, request: &str, body: &[u8]) -> (u16, Vec<u8>) {
        let mut stream = TcpStream::connect(self.server.addresses().http).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let length = body.len();
        write!(
            stream,
            "{request} HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n"
        )
        .unwrap();
        stream.write_all(body).unwrap();
        let mut response = Vec::new();
        stream.read_to_end(&mut response).unwrap();
        let end = response.windows(4).position(|part| part == b"\r\n\r\n").unwrap();
        let status = String::from_utf8_lossy(&response[9..12]).parse().unwrap();
        (status, response[end + 4..].to_vec())
    }

    fn enrol(&self, key: &KeyPair, mac: &str) -> (u16, Vec<u8>) {
        let request = Request { key: key.public(), macs: vec![mac.to_owned()], uuid: None, serial: None };
        self.http("POST /enrol", &serde_json::to_vec(&request).unwrap())
    }

    fn next_event(&mut self) -> Event {
        self.runtime.block_on(self.events.recv()).unwrap()
    }
}

fn client() -> UdpSocket {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket
}

fn receive(socket: &UdpSocket) -> io::Result<(Vec<u8>, SocketAddr)> {
    let mut buffer = [0; 2048];
    let (length, from) = socket.recv_from(&mut buffer)?;
    Ok((buffer[..length].to_vec(), from))
}

#[test]
fn a_machine_gets_its_config_once_its_code_is_approved() {
    let mut fixture = Fixture::new();
    let (machine, attacker) = (KeyPair::generate(), KeyPair::generate());
    assert_eq!(fixture.enrol(&machine, MAC), (202, vec![]));
    let code = machine.public().code();
    let Event::Progress { stage: Stage::Approval, code: Some(shown), .. } = fixture.next_event() else {
        panic!()
    };
    assert_eq!(shown, code);
    assert_eq!(fixture.server.approve(code).as_deref(), Some("lb1"));
    let (status, sealed) = fixture.enrol(&machine, MAC);
    assert_eq!((status, machine.open(&sealed).unwrap()), (200, b"a signed config".to_vec()));
    // Another key with the same MAC address has another code.
    assert_eq!(fixture.enrol(&attacker, MAC), (202, vec![]));
    assert_eq!(fixture.enrol(&machine, "02:00:00:00:00:01"), (404, vec![]));
    std::fs::remove_file(fixture.directory.path().join("lb1.slipway")).unwrap();
    assert_eq!(fixture.enrol(&machine, MAC).0, 500);
}

#[test]
fn ipxe_gets_a_script_with_the_servers_address() {
    let fixture = Fixture::new();
    let (status, script) = fixture.http("GET /lb1/boot.ipxe", b"");
    let script = String::from_utf8(script).unwrap();
    assert_eq!(status, 200);
    let expected = "kernel vmlinuz panic=10 slipway.config=http://127.0.0.1:8080/enrol BOOTIF=01-${netX/mac:hexhyp} quiet\n";
    assert!(script.contains(expected), "{script}");
    assert_eq!(fixture.http("GET /lb1/ipxe.efi", b""), (200, vec![7; 3000]));
    for path in ["/lb1/../../lb1.slipway", "/lb1/missing", "/lb1.slipway", "/"] {
        assert_eq!(fixture.http(&format!("GET {path}"), b"").0, 404, "{path}");
    }
    assert_eq!(fixture.http("POST /enrol", b"{").0, 400);
    assert_eq!(fixture.http("POST /enrol", &[b' '; 100_000]).0, 400);
}

#[test]
fn tftp_answers_from_the_port_that_was_asked() {
    let fixture = Fixture::new();
    let (socket, server) = (client(), fixture.server.addresses().tftp);
    socket.send_to(b"\0\x01lb1/ipxe.efi\0octet\0", server).unwrap();
    let mut loaded: Vec<u8> = Vec::new();
    for block in 1..=6_u8 {
        let (packet, from) = receive(&socket).unwrap();
        assert_eq!((from, &packet[..4]), (server, &[0, 3, 0, block][..]));
        loaded.extend(&packet[4..]);
        socket.send_to(&[0, 4, 0, block], server).unwrap();
    }
    assert_eq!(loaded, [7; 3000]);
}

#[test]
fn a_machine_gets_the_disk_that_an_operator_has_chosen() {
    let fixture = Fixture::new();
    let machine = KeyPair::generate();
    let disk = Disk {
        name: "sda".to_owned(),
        bytes: 1 << 30,
        model: String::new(),
        serial: "S1".to_owned(),
        holds: "an XFS file system".to_owned(),
    };
    let request =
        DiskRequest { key: machine.public(), problem: "no blank disk".to_owned(), disks: vec![disk.clone()] };
    let ask = || fixture.http("POST /disk", &serde_json::to_vec(&request).unwrap());
    assert_eq!(ask(), (404, vec![]), "its code is not approved");
    fixture.server.approve(machine.public().code());
    fixture.enrol(&machine, MAC);
    assert_eq!(ask(), (202, vec![]));
    fixture.server.choose_disk("lb1", disk.clone());
    let (status, sealed) = ask();
    assert_eq!(status, 200);
    let chosen: Disk = serde_json::from_slice(&machine.open(&sealed).unwrap()).unwrap();
    assert_eq!(chosen, disk);
}

#[test]
fn clients_that_stop_do_not_keep_connections() {
    // Time passes as soon as all tasks wait.
    let mut fixture =
        Fixture::on(Builder::new_current_thread().enable_all().start_paused(true).build().unwrap());
    let slot = std::fs::File::create(fixture.directory.path().join("lb/pxe/slot.img")).unwrap();
    slot.set_len(64 << 20).unwrap();
    let address = fixture.server.addresses().http;
    fixture.runtime.block_on(async {
        let mut silent = tokio::net::TcpStream::connect(address).await.unwrap();
        assert_eq!(silent.read(&mut [0; 1]).await.unwrap(), 0);
        let mut slow = tokio::net::TcpStream::connect(address).await.unwrap();
        slow.write_all(b"GET /lb1/slot.img HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
        let problem = loop {
            match fixture.events.recv().await.unwrap() {
                Event::Problem { text, .. } => break text,
                Event::Progress { stage, .. } => assert_eq!(stage, Stage::Kernel),
                Event::Disks { .. } => panic!("no machine has sent its disks"),
            }
        };
        assert!(problem.contains("too slow"), "{problem}");
    });
}
