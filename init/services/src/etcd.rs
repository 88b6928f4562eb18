//! An etcd member's arguments and certificates.
//!
//! Clients have certificates of the etcd-client CA (its key is on control planes), members of etcd's own CA.

use std::net::Ipv4Addr;

use machine_config::MachineConfig;
use machine_config::host::url_host;
use machine_config::link::Traffic;
use machine_config::machine::EtcdConfig;
use machine_config::service::Group;
use node_common::etcd::Destination;
use node_common::paths;
use serde_json::json;
use trust::pki::{Leaf, Usage};

use super::{CertificateSpec, Issuer, ORDINARY_LIFETIME, Rendered, pki};

/// The HTTP gateway.
pub(super) const HTTP_PORT: u16 = 2382;
/// Succeeds while the member can serve reads. An alarm for corrupt data would fail the check on all members at once.
pub(super) const READY_PATH: &str = "/readyz?exclude=data_corruption";
/// Health checks without TLS, which halves the CPU time of the proxies in front of etcd.
pub(super) const HEALTH_PORT: u16 = 2381;

pub(super) fn render(config: &MachineConfig, etcd: &EtcdConfig, out: &mut Rendered) {
    out.authorities.insert(Issuer::Etcd, etcd.ca.clone());
    out.text(pki("etcd-ca.crt"), etcd.ca.trusted().as_pem());
    // The member's own gateway has a certificate of etcd's CA.
    out.text(pki("etcd-clients-ca.crt"), etcd.client_ca.and(etcd.ca.trusted()).as_pem());
    out.certificates.extend(certificates(config));
    out.args("etcd", &flags(config, etcd));
    let store = etcd.snapshot_store.clone().map(|store| Destination {
        proxy: config.proxy.as_ref().filter(|proxy| !proxy.is_bypassed_for(&store.url)).cloned(),
        store,
    });
    // The agent reads it before each copy, so that a change restarts no service.
    out.secret_json(Group::EtcdKeys, paths::ETCD_SNAPSHOT_STORE, &json!(store));
}

fn certificates(config: &MachineConfig) -> [CertificateSpec; 2] {
    let name = config.header.machine.to_string();
    let address = config.address_for(Traffic::Etcd);
    let spec = |file, dns_names, addresses| CertificateSpec {
        name: file,
        issuer: Issuer::Etcd,
        leaf: Leaf {
            common_name: name.clone(),
            organization: None,
            dns_names,
            addresses,
            // The gateway connects to the member with the server certificate.
            usage: Usage::ClientAndServer,
        },
        lifetime: ORDINARY_LIFETIME,
        readers: Group::EtcdKeys,
    };
    let local = Ipv4Addr::LOCALHOST.into();
    [
        spec("etcd-server", vec![name.clone(), "localhost".to_owned()], vec![address, local]),
        spec("etcd-peer", vec![name.clone()], vec![address]),
    ]
}

fn flags(config: &MachineConfig, etcd: &EtcdConfig) -> Vec<String> {
    let (name, address) = (&config.header.machine, url_host(config.address_for(Traffic::Etcd)));
    vec![
        format!("--name={name}"),
        format!("--data-dir={}", paths::ETCD_DATA),
        format!("--initial-cluster-token={}", etcd.cluster_token),
        "--initial-cluster-state=new".to_owned(),
        format!("--listen-peer-urls=https://{address}:2380"),
        format!("--initial-advertise-peer-urls=https://{address}:2380"),
        format!("--listen-client-urls=https://{address}:2379,https://127.0.0.1:2379"),
        format!("--advertise-client-urls=https://{address}:2379"),
        // Separate from gRPC: on a shared TLS port, watches starve under load.
        format!("--listen-client-http-urls=https://{address}:{HTTP_PORT}"),
        format!("--listen-metrics-urls=http://127.0.0.1:{HEALTH_PORT},http://{address}:{HEALTH_PORT}"),
        format!("--cert-file={}", pki("etcd-server.crt")),
        format!("--key-file={}", pki("etcd-server.key")),
        "--client-cert-auth=true".to_owned(),
        format!("--trusted-ca-file={}", pki("etcd-clients-ca.crt")),
        format!("--peer-cert-file={}", pki("etcd-peer.crt")),
        format!("--peer-key-file={}", pki("etcd-peer.key")),
        "--peer-client-cert-auth=true".to_owned(),
        format!("--peer-trusted-ca-file={}", pki("etcd-ca.crt")),
        "--tls-min-version=TLS1.3".to_owned(),
        "--feature-gates=InitialCorruptCheck=true,CompactHashCheck=true".to_owned(),
        "--compact-hash-check-time=1m".to_owned(),
        "--watch-progress-notify-interval=5s".to_owned(),
        format!("--quota-backend-bytes={}", etcd.quota.unwrap_or_default().bytes()),
        "--logger=zap".to_owned(),
        "--log-level=warn".to_owned(),
    ]
}
