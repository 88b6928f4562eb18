//! haproxy between the API server and the etcd members.
//!
//! An API server that knows all members spreads its requests over them, and waits 10 s for one that has lost its power.
//! haproxy sees the loss within a second and closes the connections to it. The API server also keeps running when members
//! are added or removed. TLS is passed through.

use std::fmt::Write;
use std::path::Path;

use machine_config::host::url_host;
use machine_config::link::Traffic;
use machine_config::{MachineConfig, Part};
use node_common::paths;

use super::etcd::{HEALTH_PORT, READY_PATH};
use super::{Rendered, lb};

/// On machines with an etcd member, the member has port 2379.
const PORT: u16 = 2378;

const CONFIG: &str = "\
global
    maxconn 4096
    hard-stop-after 1h
    log stdout format raw daemon notice

defaults
    mode tcp
    log global
    timeout connect 300ms
    # Longer than the interval of etcd clients' keepalives.
    timeout client 1h
    timeout server 1h
    # While a new leader is elected, members answer late. A machine without power fails to connect.
    timeout check 1500ms
    option clitcpka
    option srvtcpka

# For the readiness probe.
frontend health
    mode http
    bind 127.0.0.1:8405
    timeout client 10s
    monitor-uri /healthz

frontend etcd
    bind 127.0.0.1:{port}
    default_backend members

backend members
    balance leastconn
    option redispatch 1
    option log-health-checks
    option httpchk
    http-check send meth GET uri {ready} ver HTTP/1.1 hdr Host etcd
    http-check expect status 200
    default-server port {health-port} inter 500ms fastinter 200ms downinter 1s fall 2 rise 1 on-marked-down shutdown-sessions
";

/// The value of the API server's `--etcd-servers`.
pub(super) fn server() -> String {
    format!("https://127.0.0.1:{PORT}")
}

pub(super) fn render(config: &MachineConfig, out: &mut Rendered) {
    let mut text = CONFIG
        .replace("{port}", &PORT.to_string())
        .replace("{health-port}", &HEALTH_PORT.to_string())
        .replace("{ready}", READY_PATH);
    // A single member has no substitute.
    let check = if config.cluster.with_part(Part::Etcd).count() > 1 { " check" } else { "" };
    for member in config.cluster.with_part(Part::Etcd) {
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "    server {} {}:2379{check} {}",
            member.name,
            url_host(member.address_for(Traffic::Etcd)),
            lb::LOST_AFTER
        );
    }
    out.text(Path::new(paths::HAPROXY).join("etcd-proxy.cfg"), text);
}
