//! haproxy: TCP to the control planes that are ready. TLS is passed through.

use std::fmt::Write;
use std::path::Path;

use machine_config::host::url_host;
use machine_config::machine::LbConfig;
use machine_config::service::Group;
use machine_config::{MachineConfig, Part};
use node_common::paths;

use super::{Rendered, pki, virtual_address};

/// Ends connections to a machine without power. Checks do so earlier, but the old process of a reload makes no checks.
/// haproxy ignores this option in `default-server`.
pub(super) const LOST_AFTER: &str = "tcp-ut 3s";

/// With `inter` below 1 s, servers flap while machines are busy, and `shutdown-sessions` then cuts every watch.
const CONFIG: &str = "\
global
    maxconn 20000
    # Processes that a reload has replaced keep open connections (watches) this long.
    hard-stop-after 1h
    stats socket /run/haproxy/admin.sock mode 600 level admin expose-fd listeners
    log stdout format raw daemon notice

defaults
    mode tcp
    log global
    # Also for the TLS handshakes of checks, which take longer than 300 ms on busy machines.
    timeout connect 500ms
    timeout client 1h
    timeout server 1h
    timeout tunnel 1h
    timeout client-fin 10s
    timeout check 5s
    option clitcpka
    option srvtcpka

frontend kubernetes
    bind {api}
    # One client cannot use up all connections.
    stick-table type {client} size 20k expire 1m store conn_cur
    tcp-request connection track-sc0 src
    tcp-request connection reject if { sc0_conn_cur gt 2000 }
    default_backend control-planes

# For the readiness probe.
frontend health
    mode http
    bind 127.0.0.1:8404
    timeout client 10s
    monitor-uri /healthz

# For clients of the node API.
frontend metrics
    mode http
    bind {own} ssl crt {metrics} ca-file {api-ca} verify required
    timeout client 10s
    http-request use-service prometheus-exporter if { path /metrics }

backend control-planes
    balance leastconn
    option redispatch 1
    option log-health-checks
    option httpchk
    # All control planes lose etcd at the same time, so taking them out would only lengthen the outage.
    http-check send meth GET uri /readyz?exclude=etcd&exclude=etcd-readiness ver HTTP/1.1 hdr Host kubernetes.default.svc
    # Servers that are not ready get no new connections; open ones (watches) stay.
    http-check expect error-status L7OKC status 200
    default-server check check-ssl verify required ca-file {ca} verifyhost kubernetes.default.svc inter 1s fastinter 300ms downinter 1s fall 3 rise 2 observe layer4 error-limit 2 on-error fail-check on-marked-down shutdown-sessions
";

pub(super) fn render(config: &MachineConfig, lb: &LbConfig, out: &mut Rendered) {
    let ca = pki("kubernetes-ca.crt");
    out.text(&ca, lb.kubernetes_ca.as_pem());
    // haproxy reads certificate and key from one file.
    let metrics = format!("{}/metrics.pem", paths::HAPROXY);
    let pair = format!("{}\n{}", config.api.pair().0.trim_end(), config.api.pair().1);
    out.secret(Group::ApiKeys, &metrics, pair);
    let port = config.cluster.endpoint.port;
    let (api, client) = match config.network.ipv6 {
        Some(_) => (format!("[::]:{port} v4v6"), "ipv6"),
        None => (format!(":{port}"), "ip"),
    };
    let own: Vec<String> =
        config.network.address.iter().map(|own| format!("{}:8404", url_host(own))).collect();
    let mut text = CONFIG
        .replace("{api}", &api)
        .replace("{client}", client)
        .replace("{own}", &own.join(","))
        .replace("{metrics}", &metrics)
        .replace("{api-ca}", &format!("{}/ca.crt", paths::API))
        .replace("{ca}", &ca);
    for machine in config.cluster.with_part(Part::ControlPlane) {
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "    server {} {}:6443 {LOST_AFTER}",
            machine.name,
            url_host(machine.address.first)
        );
    }
    out.text(Path::new(paths::HAPROXY).join("haproxy.cfg"), text);
    let probe = ["http", "http://127.0.0.1:8404/healthz"];
    virtual_address::render(config, "keepalived", Part::Lb, &probe, out);
}
