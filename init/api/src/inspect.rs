//! Requests that look inside a machine, and their replies. Bytes are in base64.

use std::net::IpAddr;

use crate::wire;

wire! {
    #[derive(Eq)]
    #[serde(deny_unknown_fields)]
    pub struct ProbeRequest {
        pub checks: Vec<Check>,
    }

    #[derive(Eq)]
    #[serde(deny_unknown_fields)]
    pub enum Check {
        /// Whether all NICs in use have a carrier
        Links {},
        Ping { host: String },
        /// The link to the host, and the routers on the way
        Route { host: String },
        /// Whether the largest packet of the link reaches the host
        Mtu { host: String },
        /// Asks each name server. Without a name, any answer is a success
        Dns { name: Option<String> },
        /// Asks the name server with this address. Since 0.4.0
        Lookup { name: String, server: String },
        Tcp { host: String, port: u16 },
        /// Verifies the certificate with the CAs that the machine knows
        Tls { host: String, port: u16 },
    }

    #[derive(Eq)]
    pub struct Probes {
        /// In the order of the checks
        pub results: Vec<ProbeResult>,
    }

    #[derive(Eq)]
    pub struct ProbeResult {
        /// Absent if the check has passed
        pub fault: Option<Fault>,
        pub text: String,
        /// Shortest round trip of a ping
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub fastest_us: Option<u64>,
    }

    #[derive(Copy, Eq, PartialOrd, Ord)]
    pub enum Fault {
        Carrier,
        NoAnswer,
        Loss,
        Mtu,
        /// The host answers, but the port is closed
        Refused,
        Dns,
        Tls,
        /// The machine could not run the check
        Internal,
    }

    #[derive(Eq)]
    #[serde(deny_unknown_fields)]
    pub struct ReadRequest {
        /// Absolute
        pub path: String,
    }

    #[derive(Eq)]
    pub enum Contents {
        File(String),
        /// The names of the entries that may be read. Those of directories end with `/`
        Directory(Vec<String>),
    }

    /// Selects packets that match all given fields. Those of the node API are left out
    #[derive(Default, Eq)]
    #[serde(deny_unknown_fields)]
    pub struct CaptureRequest {
        /// Default: the link with the machine's address
        pub link: Option<String>,
        /// Capture on the link of the pod with this address
        pub pod: Option<IpAddr>,
        pub host: Option<IpAddr>,
        pub port: Option<u16>,
        pub protocol: Option<Protocol>,
        /// End after this time
        pub seconds: u32,
        /// End after this number of packets
        pub packets: Option<u64>,
        /// Keep only this number of bytes of each packet
        pub snap_length: Option<u32>,
    }

    #[derive(Copy, Eq)]
    pub enum Protocol { Arp, Icmp, Tcp, Udp, Vrrp }

    #[derive(Eq)]
    pub enum Captured {
        /// The first line
        Start { link: String },
        /// An Ethernet frame, with the microseconds since 1970 and its length on the wire
        Packet { time_us: u64, length: u32, bytes: String },
        /// The last line. `dropped` counts packets of the link that the machine was too slow for
        End { reason: String, dropped: u64 },
    }

    /// The first line of the body. The layers follow as plain tar files, and then the standard input
    #[derive(Default, Eq)]
    #[serde(deny_unknown_fields)]
    pub struct DebugRequest {
        /// Name of the image, for logs
        pub image: String,
        /// Bytes of each layer, lowest first
        pub layers: Vec<u64>,
        pub command: Vec<String>,
        /// `NAME=VALUE` each
        pub environment: Vec<String>,
        /// Rows and columns, for a command that needs a terminal
        pub terminal: Option<(u16, u16)>,
    }

    /// The last line is `exit` or `error`
    #[derive(Eq)]
    pub enum DebugOutput {
        Stdout(String),
        Stderr(String),
        /// Exit status, or 128 plus the number of a signal
        Exit(i32),
        Error(String),
    }
}

/// From the node API to the inspect agent.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
pub enum AgentRequest {
    Probe(ProbeRequest),
    Read(ReadRequest),
    Capture(CaptureRequest),
}
