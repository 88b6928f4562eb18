//! Machine configs for tests: a cluster with one machine per role.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use machine_config::machine::{Api, BootstrapToken, PartConfigs, SCHEMA, WorkerConfig};
use machine_config::pem::{Authority, Certificate, Secret};
use machine_config::{MachineConfig, Part};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use trust::pki::{IssuedCert, Validity};

/// What machines of each release have stored at `path`.
pub(crate) fn stored_by_releases(path: &str) -> Vec<PathBuf> {
    let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/releases");
    let samples = fs::read_dir(releases).unwrap().map(|release| release.unwrap().path().join(path));
    let samples: Vec<PathBuf> = samples.filter(|sample| sample.exists()).collect();
    assert!(!samples.is_empty(), "there is no sample of {path}");
    samples
}

/// When the cluster was created.
pub(crate) fn made() -> Timestamp {
    "2026-11-21T12:00:00Z".parse().unwrap()
}

pub(crate) fn authority(name: &str) -> Authority {
    let IssuedCert { certificate, key } = generate(name);
    Authority {
        certificate: certificate.try_into().unwrap(),
        key: key.try_into().unwrap(),
        trust_bundle: None,
    }
}

fn certificate(name: &str) -> Certificate {
    generate(name).certificate.try_into().unwrap()
}

fn generate(name: &str) -> IssuedCert {
    let ten_years = Duration::from_secs(10 * 365 * 24 * 3600);
    trust::pki::Authority::generate(name, Validity::starting(made(), ten_years).unwrap()).unwrap()
}

/// Leaves the optional fields out, so that a new one needs no change here.
fn parse<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn token(id: &str) -> BootstrapToken {
    BootstrapToken { id: id.to_owned(), secret: Secret::new("0123456789abcdef".to_owned()) }
}

/// A cluster with one machine that has all parts except the load balancer.
pub(crate) fn single() -> MachineConfig {
    let mut config = config(Part::ControlPlane);
    let (mut plane, mut etcd) = (config.parts.control_plane.unwrap(), sections(Part::Etcd).etcd.unwrap());
    plane.etcd_ca = etcd.ca.certificate.clone();
    etcd.client_ca = plane.etcd_client_ca.certificate.clone();
    let worker = WorkerConfig {
        kubernetes_ca: plane.kubernetes_ca.certificate.clone(),
        bootstrap_token: plane.bootstrap_token.clone(),
    };
    config.parts =
        PartConfigs { lb: None, etcd: Some(etcd), control_plane: Some(plane), worker: Some(worker) };
    config.cluster.machines.retain(|machine| machine.name == config.header.machine);
    config.cluster.machines[0].parts = [Part::Etcd, Part::ControlPlane, Part::Worker].into();
    config.cluster.endpoint.host = config.network.address.joined();
    config.header.role = "single".parse().unwrap();
    config
}

/// The machine with `part`: lb1, e1, cp1 or w1.
pub(crate) fn config(part: Part) -> MachineConfig {
    let machines = json!([
        { "name": "lb1", "parts": ["lb"], "address": "10.77.0.10" },
        { "name": "e1", "parts": ["etcd"], "address": "10.77.0.11" },
        { "name": "cp1", "parts": ["control-plane"], "address": "10.77.0.12" },
        { "name": "w1", "parts": ["worker"], "address": "10.77.0.21" },
    ]);
    let own = &machines[part as usize];
    let address = own["address"].as_str().unwrap();
    parse(json!({
        "schema": SCHEMA,
        "header": {
            "cluster": "demo",
            "cluster-id": "abcdefgh",
            "machine": own["name"],
            "role": own["parts"][0],
            "serial": 1,
            "issued": made(),
            "expires": made() + SignedDuration::from_hours(24 * 365),
        },
        "network": {
            "addressing": { "mode": "static", "subnet": format!("{address}/24"), "gateway": "10.77.0.1" },
            "address": address,
            "resolvers": ["10.77.0.1"],
            "time-servers": ["10.77.0.1"],
        },
        "cluster": {
            "endpoint": { "host": "10.77.0.10", "port": 6443 },
            "pod-subnet": "10.244.0.0/16",
            "service-subnet": "10.96.0.0/16",
            "domain": "cluster.local",
            "machines": machines,
        },
        "api": api(),
        "role": sections(part),
    }))
}

fn api() -> Api {
    let IssuedCert { certificate, key } = generate("node-api");
    Api {
        ca: certificate.clone().try_into().unwrap(),
        certificate: Some(certificate.try_into().unwrap()),
        key: Some(key.try_into().unwrap()),
    }
}

/// The control plane of a cluster with the pool `web`, for two members.
pub(crate) fn with_pool() -> MachineConfig {
    let mut config = config(Part::ControlPlane);
    config.cluster.workers = parse(json!(["10.77.0.0/25"]));
    config.cluster.pools =
        parse(json!([{ "name": "web", "subnets": ["10.77.0.0/25"], "max": 2, "remove-after": "30m" }]));
    config.parts.control_plane.as_mut().unwrap().node_tokens.insert("web".parse().unwrap(), token("webaaa"));
    config
}

fn sections(part: Part) -> PartConfigs {
    match part {
        Part::Lb => parse(json!({ "lb": { "kubernetes-ca": certificate("kubernetes") } })),
        Part::Etcd => parse(json!({ "etcd": {
            "ca": authority("etcd"),
            "client-ca": certificate("etcd-client"),
            "cluster-token": "demo-1",
            "member-since": 1,
        } })),
        Part::ControlPlane => {
            let (public, private) = trust::pki::key_pair().unwrap();
            parse(json!({ "control-plane": {
                "kubernetes-ca": authority("kubernetes"),
                "front-proxy-ca": authority("front-proxy"),
                "etcd-ca": certificate("etcd"),
                "etcd-client-ca": authority("etcd-client"),
                "service-account-key": private,
                "service-account-public-key": public,
                "encryption-key": "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=",
                "bootstrap-token": token("cp1aaa"),
                "node-tokens": { "cp1": token("cp1aaa"), "w1": token("w1aaaa") },
            } }))
        }
        Part::Worker => parse(json!({ "worker": {
            "kubernetes-ca": certificate("kubernetes"),
            "bootstrap-token": token("w1aaaa"),
        } })),
    }
}
