//! The configuration of the machine's services: flags, files, and the certificates that they need.
//!
//! `render` makes them from a machine config, without I/O. The pki agent writes them, and restarts services with
//! changed files.
//!
//! Where a program reads YAML, the file is JSON: every JSON document is valid YAML.

mod apply;
mod certificate_spec;
mod changes;
mod containerd;
mod control_plane;
mod etcd;
mod etcd_proxy;
mod kubeconfig;
mod kubelet_state;
mod lb;
mod node;
mod overrides;
pub mod pki;
mod reserved;
mod virtual_address;

use std::collections::BTreeMap;
use std::fmt;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

pub use apply::ApplyError;
pub(crate) use apply::{restart_affected, write, write_all};
pub use certificate_spec::Issuer;
pub(crate) use certificate_spec::{ADMIN_LIFETIME, CertificateSpec, ORDINARY_LIFETIME};
pub use control_plane::{encryption, pod_security};
pub use kubelet_state::{KubeletState, NodeIdentity, certificate_directory};
use machine_config::MachineConfig;
use machine_config::host::url_host;
use machine_config::kubernetes::TlsVersion;
use machine_config::link::Traffic;
use machine_config::machine::{Api, Machine, PartConfigs};
use machine_config::pem::Authority;
use machine_config::service::{Group, Overlay};
pub(crate) use node::KUBELET_KUBECONFIG;
use node_common::paths;
pub use overrides::merge;
use serde_json::Value;

/// Who may read a file besides the agent that writes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Readers {
    All,
    Group(Group),
    /// Privileged services.
    Root,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct File {
    pub path: PathBuf,
    pub readers: Readers,
    pub bytes: Vec<u8>,
}

impl fmt::Debug for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The contents may be secret.
        write!(f, "File({}, {:?}, {} bytes)", self.path.display(), self.readers, self.bytes.len())
    }
}

#[derive(Debug, Default)]
pub(crate) struct Rendered {
    pub files: Vec<File>,
    pub certificates: Vec<CertificateSpec>,
    /// The CAs that issue them.
    pub authorities: BTreeMap<Issuer, Authority>,
}

/// `memory_mib` is the machine's memory.
pub(crate) fn render(config: &MachineConfig, kubelet: impl Into<KubeletState>, memory_mib: u64) -> Rendered {
    let kubelet = kubelet.into();
    let mut out = Rendered::default();
    node_api(&config.api, &mut out);
    log_forward(config, &mut out);
    match config.system.debug_until {
        Some(day) => out.args("debug", &[day.to_string()]),
        None => out.off("debug"),
    }
    match config.system.kexec {
        true => out.args("kexec", &[]),
        false => out.off("kexec"),
    }
    let PartConfigs { lb, etcd, control_plane, worker } = &config.parts;
    if let Some(lb) = lb {
        lb::render(config, lb, &mut out);
    }
    if let Some(etcd) = etcd {
        etcd::render(config, etcd, &mut out);
    }
    if let Some(plane) = control_plane {
        control_plane::render(config, plane, &mut out);
        let node = node::Node {
            kubernetes_ca: plane.kubernetes_ca.trusted(),
            token: &plane.bootstrap_token,
            // Independent of the load balancer and of API servers of another version.
            api: control_plane::LOCAL_API.to_owned(),
            is_control_plane: true,
            is_worker: worker.is_some(),
            memory_mib,
        };
        node::render(config, &node, kubelet, &mut out);
    } else if let Some(worker) = worker {
        let node = node::Node {
            kubernetes_ca: &worker.kubernetes_ca,
            token: &worker.bootstrap_token,
            api: config.cluster.endpoint.url(),
            is_control_plane: false,
            is_worker: true,
            memory_mib,
        };
        node::render(config, &node, kubelet, &mut out);
    }
    out
}

fn node_api(api: &Api, out: &mut Rendered) {
    let directory = Path::new(paths::API);
    out.text(directory.join("ca.crt"), api.ca.as_pem());
    out.text(directory.join("tls.crt"), api.pair().0);
    out.secret(Group::ApiKeys, directory.join("tls.key"), api.pair().1);
}

/// Without arguments, log-forward is idle.
fn log_forward(config: &MachineConfig, out: &mut Rendered) {
    let mut arguments = Vec::new();
    if let Some(log) = &config.log {
        let to = String::from(log.forward.clone());
        arguments.extend(["--to".to_owned(), to, "--host".to_owned(), config.header.machine.to_string()]);
        if let Some(ca) = &log.ca {
            out.text(pki("syslog-ca.crt"), ca.as_pem());
            arguments.extend(["--ca".to_owned(), pki("syslog-ca.crt")]);
        }
    }
    out.args("log-forward", &arguments);
}

impl Rendered {
    fn text(&mut self, path: impl AsRef<Path>, text: impl Into<String>) {
        self.file(path, Readers::All, text.into().into_bytes());
    }

    fn secret(&mut self, readers: Group, path: impl AsRef<Path>, text: impl Into<String>) {
        self.file(path, Readers::Group(readers), text.into().into_bytes());
    }

    fn json(&mut self, path: impl AsRef<Path>, value: &Value) {
        self.text(path, format!("{value:#}\n"));
    }

    fn secret_json(&mut self, readers: Group, path: impl AsRef<Path>, value: &Value) {
        self.secret(readers, path, format!("{value:#}\n"));
    }

    fn args(&mut self, service: &str, arguments: &[String]) {
        self.overlay(service, &Overlay { arguments: arguments.to_vec(), ..Overlay::default() });
    }

    /// PID 1 does not start the service.
    fn off(&mut self, service: &str) {
        self.overlay(service, &Overlay { off: true, ..Overlay::default() });
    }

    fn overlay(&mut self, service: &str, overlay: &Overlay) {
        // Encoding a list of strings cannot fail.
        let bytes = overlay.encode().unwrap_or_default();
        // The environment may have the password of a proxy.
        let readers = if overlay.environment.is_empty() { Readers::All } else { Readers::Root };
        self.file(Path::new(paths::OVERLAYS).join(service), readers, bytes);
    }

    fn file(&mut self, path: impl AsRef<Path>, readers: Readers, bytes: Vec<u8>) {
        let file = File { path: path.as_ref().to_owned(), readers, bytes };
        // Parts of a machine have CA certificates in common.
        if !self.files.contains(&file) {
            debug_assert!(!self.files.iter().any(|other| other.path == file.path), "{file:?} differs");
            self.files.push(file);
        }
    }
}

/// The oldest TLS version that Kubernetes' servers accept, as their flags name it.
fn tls_min_version(config: &MachineConfig) -> &'static str {
    match config.cluster.kubernetes.tls_min_version {
        TlsVersion::V12 => "VersionTLS12",
        TlsVersion::V13 => "VersionTLS13",
    }
}

/// Where programs serve their metrics. The firewall keeps clients outside the cluster away.
fn metrics_address(config: &MachineConfig) -> Ipv4Addr {
    if config.cluster.kubernetes.expose_metrics { Ipv4Addr::UNSPECIFIED } else { Ipv4Addr::LOCALHOST }
}

fn pki(name: &str) -> String {
    format!("{}/{name}", paths::PKI)
}

fn kubernetes(name: &str) -> String {
    format!("{}/{name}", paths::KUBERNETES)
}

fn etcd_urls<'a>(machines: impl Iterator<Item = &'a Machine>, port: u16) -> Vec<String> {
    machines
        .map(|machine| format!("https://{}:{port}", url_host(machine.address_for(Traffic::Etcd))))
        .collect()
}

#[cfg(test)]
mod tests;
