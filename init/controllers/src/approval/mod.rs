//! Decides which kubelet certificates are approved. Pure.
//!
//! A request is approved only if the requester, the subject, all names and all addresses belong to one machine in the
//! config's inventory. Members of pools count by the roster. Others stay pending, and an administrator may approve them by hand. The approver in the
//! controller manager has no permission to approve: it lets any token claim any node name.

mod cloud_names;
mod objects;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use kube::objects::Lease;
use machine_config::MachineName;
use machine_config::machine::{BootstrapToken, Cluster, Machine};
pub(super) use objects::Table;
use objects::{Csr, CsrSpec};
use serde::Deserialize as _;
use serde_json::{Value, json};
use tokio::time::Instant;
use trust::pki::{Leaf, Request, Usage};

use super::pools::admission::Claim;
use super::pools::{Roster, SIGNER};

/// Lifetime of a node's certificates. The kubelet renews them.
const LIFETIME: Duration = Duration::from_secs(30 * 24 * 3600);
/// Of the certificate with which a member's kubelet requests its own.
const JOIN_LIFETIME: Duration = Duration::from_hours(48);
/// The group of nodes, which is also the organization in their certificates.
const NODES: &str = "system:nodes";
/// The group of clients with a bootstrap token.
const BOOTSTRAPPERS: &str = "system:bootstrappers:nodes";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// The kubelet's client certificate, which is the node's identity.
    Client,
    /// The kubelet's server certificate.
    Serving,
}

impl Kind {
    const ALL: [Kind; 2] = [Kind::Client, Kind::Serving];

    fn signer(self) -> &'static str {
        match self {
            Kind::Client => "kubernetes.io/kube-apiserver-client-kubelet",
            Kind::Serving => "kubernetes.io/kubelet-serving",
        }
    }

    /// The required usage, then the optional ones. Only RSA keys need the last one.
    fn usages(self) -> [&'static str; 3] {
        match self {
            Kind::Client => ["client auth", "digital signature", "key encipherment"],
            Kind::Serving => ["server auth", "digital signature", "key encipherment"],
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Decision {
    /// The request has been decided before, or is for another signer.
    Ignore,
    Approve(Box<Approval>),
    /// A machine asks to join a pool.
    Join {
        claim: Claim,
        user: String,
        approval: Box<Approval>,
    },
    LeavePending(DenialReason),
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Approval {
    /// The CertificateSigningRequest with the condition `Approved`.
    pub object: Value,
    /// The PEM request.
    pub request: String,
    /// The certificate to issue.
    pub leaf: Leaf,
    pub lifetime: Duration,
    /// Set if the machine authenticated with its bootstrap token.
    pub joining: Option<MachineName>,
}

/// Why a request is left pending.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum DenialReason {
    #[error("{0:?} is not a node")]
    NotANode(String),
    #[error("{0:?} is not a machine of this cluster that runs pods")]
    UnknownMachine(String),
    #[error("{0} is not a member of its pool with this address")]
    NoMember(String),
    #[error("it needs one address, and the name of its own key")]
    FalseClaim,
    #[error("the bootstrap token of {user:?} does not belong to {machine}")]
    ForeignToken { user: String, machine: MachineName },
    #[error("{0} is still running with a certificate of its own")]
    StillRunning(MachineName),
    #[error("the request is too long")]
    TooLong,
    #[error("the request is unreadable: {0}")]
    Unreadable(String),
    #[error("the request cannot be signed: {0}")]
    Unsignable(String),
    #[error("the subject CN={common_names:?} O={organizations:?} is not the requester's own")]
    Subject { common_names: Vec<String>, organizations: Vec<String> },
    #[error("the usages {0:?} are not those of a kubelet")]
    Usages(Vec<String>),
    #[error("a serving certificate needs a name or an address")]
    NoNames,
    #[error("it has names that a kubelet does not use")]
    UnusedNames,
    #[error("the name {0:?} belongs to another machine")]
    ForeignName(String),
    #[error("the address {0} belongs to another machine")]
    ForeignAddress(IpAddr),
}

/// Decides about a CertificateSigningRequest.
pub(super) fn decide(
    cluster: &Cluster,
    tokens: &BTreeMap<MachineName, BootstrapToken>,
    roster: &Roster,
    object: &Value,
) -> Decision {
    let csr = match Csr::deserialize(object) {
        Ok(csr) => csr,
        Err(error) => return Decision::LeavePending(DenialReason::Unreadable(error.to_string())),
    };
    match Kind::ALL.into_iter().find(|kind| kind.signer() == csr.spec.signer_name) {
        Some(kind) if !csr.is_decided() => match approve(cluster, tokens, roster, object, &csr.spec, kind) {
            Ok(approval) => Decision::Approve(Box::new(approval)),
            Err(reason) => Decision::LeavePending(reason),
        },
        None if csr.spec.signer_name == SIGNER && !csr.is_decided() => {
            join(object, csr.spec).unwrap_or_else(Decision::LeavePending)
        }
        _ => Decision::Ignore,
    }
}

fn approve(
    cluster: &Cluster,
    tokens: &BTreeMap<MachineName, BootstrapToken>,
    roster: &Roster,
    object: &Value,
    spec: &CsrSpec,
    kind: Kind,
) -> Result<Approval, DenialReason> {
    check_usages(&spec.usages, kind)?;
    let (pem, request) = read(spec)?;
    let name = node_of(&request)?;
    let unknown = || DenialReason::UnknownMachine(name.to_owned());
    let machine = name.parse().ok().and_then(|name| cluster.machine_or_member(&name));
    let machine = &mut machine.filter(Machine::is_node).ok_or_else(unknown)?;
    let is_joining = check_requester(&spec.username, &spec.groups, machine, tokens, kind)?;
    let mut checked = request.clone();
    if kind == Kind::Serving && cluster.kubernetes.cloud_controller {
        cloud_names::remove_harmless(cluster, &mut checked);
    }
    if cluster.pool_of(name).is_some() {
        let address =
            roster.address(name).filter(|own| checked.addresses.iter().all(|asked| own.includes(*asked)));
        machine.address = address.ok_or_else(|| DenialReason::NoMember(name.to_owned()))?;
    }
    check_names(&checked, machine, kind)?;
    let asked = spec.expiration_seconds.map(Duration::from_secs);
    Ok(Approval {
        object: with_approval(object),
        request: pem,
        leaf: Leaf {
            common_name: node_user(machine),
            organization: Some(NODES.to_owned()),
            dns_names: request.dns_names,
            addresses: request.addresses,
            usage: match kind {
                Kind::Client => Usage::Client,
                Kind::Serving => Usage::Server,
            },
        },
        lifetime: asked.map_or(LIFETIME, |asked| asked.min(LIFETIME)),
        joining: is_joining.then(|| machine.name.clone()),
    })
}

fn join(object: &Value, spec: CsrSpec) -> Result<Decision, DenialReason> {
    let (pem, request) = read(&spec)?;
    let claim = Claim::of(&request).ok_or(DenialReason::FalseClaim)?;
    let leaf = Leaf {
        common_name: format!("system:node:{}", claim.name),
        organization: Some(NODES.to_owned()),
        dns_names: Vec::new(),
        addresses: Vec::new(),
        usage: Usage::Client,
    };
    let approval = Approval {
        object: with_approval(object),
        request: pem,
        leaf,
        lifetime: JOIN_LIFETIME,
        joining: None,
    };
    Ok(Decision::Join { claim, user: spec.username, approval: Box::new(approval) })
}

fn read(spec: &CsrSpec) -> Result<(String, Request), DenialReason> {
    let unreadable = |why: String| DenialReason::Unreadable(why);
    let pem = STANDARD.decode(&spec.request).map_err(|error| unreadable(error.to_string()))?;
    let request = Request::from_pem(&pem).map_err(|error| unreadable(error.to_string()))?;
    Ok((String::from_utf8(pem).map_err(|error| unreadable(error.to_string()))?, request))
}

fn node_user(machine: &Machine) -> String {
    format!("system:node:{}", machine.name)
}

fn check_usages(usages: &[String], kind: Kind) -> Result<(), DenialReason> {
    let allowed = kind.usages();
    let only_allowed = usages.iter().all(|usage| allowed.contains(&usage.as_str()));
    let has_required = usages.iter().any(|usage| *usage == allowed[0]);
    if only_allowed && has_required { Ok(()) } else { Err(DenialReason::Usages(usages.to_vec())) }
}

/// The node name in the subject of a request.
fn node_of(request: &Request) -> Result<&str, DenialReason> {
    let subject = || DenialReason::Subject {
        common_names: request.common_names.clone(),
        organizations: request.organizations.clone(),
    };
    match (request.common_names.as_slice(), request.organizations.as_slice()) {
        ([name], [group]) if group == NODES => name.strip_prefix("system:node:").ok_or_else(subject),
        _ => Err(subject()),
    }
}

/// Checks that the requester is `machine`, by its certificate or its bootstrap token. Returns whether it used the
/// token, which is good for a client certificate only.
fn check_requester(
    user: &str,
    groups: &[String],
    machine: &Machine,
    tokens: &BTreeMap<MachineName, BootstrapToken>,
    kind: Kind,
) -> Result<bool, DenialReason> {
    let is_in = |group: &str| groups.iter().any(|own| own == group);
    if let Some(id) = user.strip_prefix("system:bootstrap:")
        && kind == Kind::Client
        && is_in(BOOTSTRAPPERS)
    {
        if tokens.get(&machine.name).is_some_and(|token| token.id == id) {
            return Ok(true);
        }
        return Err(DenialReason::ForeignToken { user: user.to_owned(), machine: machine.name.clone() });
    }
    if !user.starts_with("system:node:") || !is_in(NODES) {
        return Err(DenialReason::NotANode(user.to_owned()));
    }
    if user != node_user(machine) {
        return Err(DenialReason::Subject {
            common_names: vec![node_user(machine)],
            organizations: vec![NODES.to_owned()],
        });
    }
    Ok(false)
}

fn check_names(request: &Request, machine: &Machine, kind: Kind) -> Result<(), DenialReason> {
    let has_names = !request.dns_names.is_empty() || !request.addresses.is_empty();
    if request.other_names > 0 || (kind == Kind::Client && has_names) {
        return Err(DenialReason::UnusedNames);
    }
    if kind == Kind::Serving && !has_names {
        return Err(DenialReason::NoNames);
    }
    if let Some(foreign) = request.dns_names.iter().find(|name| *name != machine.name.as_str()) {
        return Err(DenialReason::ForeignName(foreign.clone()));
    }
    match request.addresses.iter().find(|address| !machine.address.includes(**address)) {
        Some(foreign) => Err(DenialReason::ForeignAddress(*foreign)),
        None => Ok(()),
    }
}

/// The last renewal of each node's lease, and when it was seen first. The node's clock may have been wrong.
#[derive(Debug, Default)]
pub(super) struct Heartbeats(BTreeMap<MachineName, (Timestamp, Instant)>);

impl Heartbeats {
    /// Whether a kubelet may still renew its node's lease. A bootstrap token cannot replace a running node.
    pub(super) fn show_life(
        &mut self,
        machine: &MachineName,
        lease: &Lease,
        now: Timestamp,
        seen: Instant,
    ) -> bool {
        let Some(renewed) = lease.spec.renew_time else { return false };
        let lifetime =
            Duration::from_secs(Some(lease.spec.lease_duration_seconds).filter(|it| *it > 0).unwrap_or(40));
        let last = self.0.entry(machine.clone()).or_insert((renewed, seen));
        if last.0 != renewed {
            *last = (renewed, seen);
        }
        let is_unchanged = seen.duration_since(last.1) >= lifetime;
        let is_old = Duration::try_from(now.duration_since(renewed)).is_ok_and(|age| age >= lifetime);
        !is_unchanged && !is_old
    }
}

fn with_approval(csr: &Value) -> Value {
    let mut csr = csr.clone();
    let condition = json!({
        "type": "Approved",
        "status": "True",
        "reason": "InventoryMatch",
        "message": "the requester, all names and all addresses belong to one machine of the cluster",
    });
    if let Some(object) = csr.as_object_mut() {
        object.insert("status".to_owned(), json!({ "conditions": [condition] }));
    }
    csr
}

/// Adds the certificate to an approved CertificateSigningRequest.
pub(super) fn with_certificate(approved: &Value, certificate: &str) -> Value {
    let mut csr = approved.clone();
    if let Some(status) = csr.get_mut("status").and_then(Value::as_object_mut) {
        status.insert("certificate".to_owned(), json!(STANDARD.encode(certificate)));
    }
    csr
}

#[cfg(test)]
mod tests;
