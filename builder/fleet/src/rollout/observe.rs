//! Finds out what each machine of a cluster runs, and whether it is healthy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use futures_util::{StreamExt as _, stream};
use images::profile::Roles;
use kube::objects::Node;
use machine_config::{Arch, Part};
use node_api::Verb;
use node_api::reply::{Etcd, EtcdMember, Network, Stage, Status, TrialPhase, Upgrade, UpgradePhase};
use semver::Version;

use super::machine::{Machine, System};
use crate::node::fan_out::CONNECTIONS_MAX;
use crate::node::{self, ApiRequest, Connection, Target};

/// Observes machines at once: those in `names`, or all. `nodes` is the list of the Kubernetes API, if it answers.
pub async fn machines(
    target: &Target,
    roles: &Roles,
    nodes: Option<&[Node]>,
    names: Option<&BTreeSet<String>>,
) -> Result<Vec<Machine>> {
    let versions = nodes.map(kubelet_versions);
    let selected =
        target.machines.iter().filter(|machine| names.is_none_or(|names| names.contains(&machine.name)));
    let mut pending = Vec::new();
    for machine in selected {
        let role = roles.get(&machine.role);
        let role = role.with_context(|| format!("{} has the unknown role {}", machine.name, machine.role))?;
        pending.push(look(target, machine, &role.parts, versions.as_ref()));
    }
    let seen: Vec<_> = stream::iter(pending).buffered(CONNECTIONS_MAX).collect().await;
    let members: BTreeSet<String> = seen
        .iter()
        .filter_map(|(_, member)| member.as_ref())
        .flat_map(|member| member.members.clone())
        .collect();
    Ok(seen
        .into_iter()
        .map(|(mut machine, _)| {
            // Without an answer of any member, the others count as members.
            if machine.parts.contains(&Part::Etcd) && !members.is_empty() {
                machine.has_joined = members.contains(&machine.name);
            }
            machine
        })
        .collect())
}

/// Looks at one machine, and returns its member of etcd.
async fn look(
    target: &Target,
    machine: &node::Machine,
    parts: &BTreeSet<Part>,
    versions: Option<&BTreeMap<String, Version>>,
) -> (Machine, Option<EtcdMember>) {
    let is_node = parts.contains(&Part::ControlPlane) || parts.contains(&Part::Worker);
    let is_known = versions.is_none_or(|versions| versions.contains_key(&machine.name));
    let mut found = Machine {
        name: machine.name.clone(),
        image: machine.role.clone(),
        parts: parts.clone(),
        serving: BTreeSet::new(),
        is_leader: false,
        has_joined: !is_node || is_known,
        config: None,
        uptime: None,
        system: Err(String::new()),
        fixed: None,
    };
    let mut member = None;
    match ask(target, machine, &mut found, &mut member).await {
        Ok(mut system) => {
            system.kubernetes = versions.and_then(|versions| versions.get(&machine.name).cloned());
            found.system = Ok(system);
        }
        Err(error) => found.system = Err(format!("{error:#}")),
    }
    (found, member)
}

/// Whether a NIC has an address of this machine only, as VIPs are, besides an ordinary one. Pod
/// networks have NICs without an ordinary one.
fn has_virtual_address(addresses: &[String]) -> bool {
    [('.', "/32"), (':', "/128")].into_iter().any(|(separator, length)| {
        // Link-local addresses are on every NIC.
        let usual = addresses.iter().filter(|it| it.contains(separator) && !it.starts_with("fe80:"));
        let (single, others): (Vec<_>, Vec<_>) = usual.partition(|it| it.ends_with(length));
        !single.is_empty() && !others.is_empty()
    })
}

/// Completes `found`. Fails if the machine is not healthy.
async fn ask(
    target: &Target,
    machine: &node::Machine,
    found: &mut Machine,
    member: &mut Option<EtcdMember>,
) -> Result<System> {
    let mut connection = Connection::open(target, machine).await?;
    let status: Status = connection.document(&ApiRequest::new(Verb::Status)).await?;
    found.config = Some(status.config_serial.unwrap_or(0));
    found.uptime = Some(Duration::from_millis(status.uptime_ms));
    let mut etcd = None;
    if found.parts.contains(&Part::Etcd) {
        *member = connection.document::<Etcd>(&ApiRequest::new(Verb::Etcd)).await?.member;
        etcd = member.as_ref().filter(|member| member.has_leader && !member.is_learner);
        found.is_leader = etcd.is_some_and(|member| member.is_leader);
    }
    if found.parts.contains(&Part::Lb) || found.parts.contains(&Part::ControlPlane) {
        let network: Network = connection.document(&ApiRequest::new(Verb::Network)).await?;
        found.is_leader |= network.links.iter().any(|link| has_virtual_address(&link.addresses));
    }
    if matches!(status.stage, Stage::Booting | Stage::Up) {
        let runs = |service: &str| status.waiting_for.iter().all(|name| name != service);
        let serves = |part: &Part| match part {
            Part::Etcd => etcd.is_some(),
            Part::ControlPlane => runs("kube-apiserver"),
            Part::Lb => runs("haproxy") && runs("keepalived"),
            Part::Worker => true,
        };
        found.serving = found.parts.iter().copied().filter(serves).collect();
    }
    ensure!(status.waiting_for.is_empty(), "waiting for {}", status.waiting_for.join(", "));
    ensure!(status.stage == Stage::Up, "booting or shutting down");
    let is_decided = status.config_trial.is_none_or(|trial| trial.phase == TrialPhase::RolledBack);
    ensure!(is_decided, "its new config is on trial");
    let upgrade: Upgrade = connection.document(&ApiRequest::new(Verb::Upgrade)).await?;
    ensure!(upgrade.phase != UpgradePhase::Trial, "its new system is on trial");
    let image = image(machine, &upgrade)?;
    let Upgrade { version, generation, reason, .. } = upgrade;
    found.fixed = generation.is_none().then(|| reason.unwrap_or_default());
    let mut system = System { version, generation: generation.unwrap_or(0), kubernetes: None, etcd: None };
    if found.parts.contains(&Part::Etcd) {
        let Some(member) = etcd else { bail!("its etcd member is not in sync") };
        system.etcd = Some(member.version.parse().context("reading the version of etcd")?);
    }
    found.image = image;
    Ok(system)
}

/// The name of the image that a machine runs.
pub(super) fn image(machine: &node::Machine, upgrade: &Upgrade) -> Result<String> {
    let arch = upgrade.arch.as_deref().map_or(Ok(Arch::X86_64), str::parse).map_err(anyhow::Error::msg)?;
    Ok(arch.qualify(&machine.role))
}

/// The Kubernetes version of each Node's machine: all programs of an image have the same.
fn kubelet_versions(nodes: &[Node]) -> BTreeMap<String, Version> {
    let version = |node: &Node| {
        let version = node.status.node_info.kubelet_version.trim_start_matches('v');
        Some((node.metadata.name.clone(), version.parse().ok()?))
    };
    nodes.iter().filter_map(version).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn versions_of_kubelets_are_read_from_their_nodes() {
        let node = |name: &str, version: &str| json!({ "metadata": { "name": name }, "status": { "nodeInfo": { "kubeletVersion": version } } });
        let nodes = [node("cp1", "v1.36.8"), node("w1", "")].map(|node| crate::kubernetes::fake::of(&node));
        assert_eq!(kubelet_versions(&nodes), BTreeMap::from([("cp1".to_owned(), Version::new(1, 36, 8))]));
    }

    #[test]
    fn a_virtual_address_is_beside_an_ordinary_one_of_its_family() {
        let has = |addresses: [&str; 2]| has_virtual_address(&addresses.map(str::to_owned));
        assert!(has(["10.0.0.2/24", "10.0.0.9/32"]) && has(["fd00::2/64", "fd00::9/128"]));
        assert!(!has(["10.0.0.2/24", "fd00::9/128"]) && !has(["fe80::2/64", "fd00::9/128"]));
    }
}
