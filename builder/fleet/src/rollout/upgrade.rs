//! The upgrade of one machine. An interrupted one continues when it is repeated.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use images::bundle::Bundle;
use node_api::Verb;
use node_api::reply::{Accepted, Etcd, MissingBlocks, Status, UpdateName, Upgrade, UpgradePhase};
use progress::{Amount, Outcome};

use super::failed;
use super::fleet::{Fleet, ask};
use super::reboot::{is_node_ready, until_healthy};
use crate::node::client::is_unknown_verb;
use crate::node::{Connection, Machine, Upload};

/// An update for a machine.
#[derive(Debug, Clone, Copy)]
pub struct MachineUpgrade<'a> {
    pub fleet: &'a Fleet,
    pub machine: &'a Machine,
    pub bundle: &'a Bundle,
}

/// A machine that runs its new system.
#[derive(Debug, Clone, PartialEq)]
pub struct Upgraded {
    pub machine: String,
    pub from: String,
    pub to: String,
    pub took: Duration,
}

/// Selects the update by the machine's role and architecture.
pub async fn select<'a>(fleet: &Fleet, machine: &Machine, bundles: &'a [Bundle]) -> Result<&'a Bundle> {
    let Machine { name, role, .. } = machine;
    Ok(match Vec::from_iter(bundles.iter().filter(|it| it.header().role == *role))[..] {
        [] => anyhow::bail!("{name} has the role {role}: name its update"),
        // The machine refuses another architecture.
        [only] => only,
        _ => {
            let image = super::observe::image(machine, &ask(&fleet.target, machine, Verb::Upgrade).await?)?;
            bundles
                .iter()
                .find(|it| it.image() == image)
                .with_context(|| format!("{name} needs {image}.update"))?
        }
    })
}

impl MachineUpgrade<'_> {
    /// Asks the machine whether it accepts the update, and which blocks it lacks. The machine stays as it is. Returns `None` if the
    /// machine runs the update already, perhaps still on trial.
    pub async fn check(&self) -> Result<Option<MissingBlocks>> {
        self.offer(&self.running().await?).await
    }

    async fn running(&self) -> Result<String> {
        ask(&self.fleet.target, self.machine, Verb::Upgrade).await.map(|Upgrade { version, .. }| version)
    }

    async fn offer(&self, running: &str) -> Result<Option<MissingBlocks>> {
        if running == self.bundle.header().version {
            return Ok(None);
        }
        let (offer, length) = self.bundle.offer().context("reading the update")?;
        let task = self.fleet.progress.task("compare", &self.machine.name, Amount::Unknown);
        let mut connection = Connection::open(&self.fleet.target, self.machine).await?;
        let missing = connection.upload(Verb::UpgradeOffer, Upload::new(offer, length, None)).await?;
        task.finish(Outcome::Done(String::new()));
        Ok(Some(missing))
    }

    /// Writes the update, moves the machine's work to others, reboots, and waits until the machine is healthy.
    pub async fn run(&self) -> Result<Upgraded> {
        self.run_beside(async {}).await
    }

    /// Like [`Self::run`]. `other` begins when this machine has its update.
    pub(super) async fn run_beside(&self, other: impl Future) -> Result<Upgraded> {
        let Self { fleet, machine, bundle } = self;
        fleet.check_permission(Verb::UpgradeBoot)?;
        let (started, version) = (Instant::now(), &bundle.header().version);
        let from = self.stage().await?;
        let booted = || wait(fleet, machine, |found| outcome(found, version));
        let reboot = async {
            if from == *version {
                return fleet.resume(machine, booted().await).await;
            }
            let boot = async { ask::<Accepted>(&fleet.target, machine, Verb::UpgradeBoot).await.map(drop) };
            fleet.restart(machine, boot, booted).await
        };
        let (to, _) = tokio::join!(reboot, other);
        Ok(Upgraded { machine: machine.name.clone(), from, to: to?, took: started.elapsed() })
    }

    /// Writes the update, unless the machine has it already. Returns the running version.
    pub(super) async fn stage(&self) -> Result<String> {
        let before: Upgrade = ask(&self.fleet.target, self.machine, Verb::Upgrade).await?;
        // The machine forgets its last failure when it writes an update.
        failed::remember(self.fleet, &before).await;
        let header = self.bundle.header();
        let is_this = |it: &UpdateName| it.version == header.version && it.generation == header.generation;
        let is_written = before.phase == UpgradePhase::Written && before.update.as_ref().is_some_and(is_this);
        if !is_written && let Some(missing) = self.offer(&before.version).await? {
            self.write(missing).await?;
        }
        Ok(before.version)
    }

    /// Sends the missing blocks. The machine writes the update beside the running system, and checks it.
    async fn write(&self, missing: MissingBlocks) -> Result<()> {
        let length = missing.bytes();
        let task = (length > 0)
            .then(|| self.fleet.progress.task("upload", &self.machine.name, Amount::Bytes(length)));
        let blocks = self.bundle.blocks(missing.ranges).context("reading the update")?;
        let mut connection = Connection::open(&self.fleet.target, self.machine).await?;
        let writing = self.fleet.progress.task("write", &self.machine.name, Amount::Unknown);
        connection.upload::<Upgrade>(Verb::UpgradeWrite, Upload::new(blocks, length, task)).await?;
        writing.finish(Outcome::Done(String::new()));
        Ok(())
    }
}

/// Fails if the machine would refuse a rollback.
pub async fn check_rollback(fleet: &Fleet, machine: &Machine) -> Result<()> {
    match ask::<Upgrade>(&fleet.target, machine, Verb::UpgradePrevious).await {
        Err(error) if is_unknown_verb(&error) => {
            let Upgrade { phase, .. } = ask(&fleet.target, machine, Verb::Upgrade).await?;
            ensure!(
                matches!(phase, UpgradePhase::Good | UpgradePhase::Trial),
                "there is no earlier version on the disk"
            );
            Ok(())
        }
        outcome => outcome.map(drop),
    }
}

/// Like [`roll_back`] without a drain, for a cluster in which machines cannot get healthy. Waits only for the boot, and
/// for a member of etcd that had a quorum.
pub(super) async fn force_back(fleet: &Fleet, machine: &Machine) -> Result<String> {
    let has_quorum = async || {
        let etcd = ask::<Etcd>(&fleet.target, machine, Verb::Etcd).await;
        etcd.is_ok_and(|etcd| etcd.member.is_some_and(|member| member.has_leader))
    };
    let before: Upgrade = ask(&fleet.target, machine, Verb::Upgrade).await?;
    let had_quorum = has_quorum().await;
    ask::<Accepted>(&fleet.target, machine, Verb::UpgradeRollback).await?;
    let look = async || match ask::<Upgrade>(&fleet.target, machine, Verb::Upgrade).await {
        Ok(now) if now.generation != before.generation => match !had_quorum || has_quorum().await {
            true => ControlFlow::Break(Ok(now.version)),
            false => ControlFlow::Continue("waiting for etcd".to_owned()),
        },
        _ => ControlFlow::Continue("rebooting".to_owned()),
    };
    fleet.watch_boot(machine, look).await
}

/// Moves the machine's work to others, and reboots into the system before the last upgrade. Returns its version.
pub async fn roll_back(fleet: &Fleet, machine: &Machine) -> Result<String> {
    let before: Upgrade = ask(&fleet.target, machine, Verb::Upgrade).await?;
    let boot = async { ask::<Accepted>(&fleet.target, machine, Verb::UpgradeRollback).await.map(drop) };
    let needs_node = is_node_ready(fleet, machine).await;
    // The Node may still be Ready, but a drain would wait in vain for a broken kubelet.
    let Status { waiting_for, .. } = ask(&fleet.target, machine, Verb::Status).await?;
    let is_broken = waiting_for.iter().any(|service| service == "kubelet" || service == "containerd");
    let draining = Fleet { api: fleet.api.clone().filter(|_| !is_broken), ..fleet.clone() };
    let running = async || ask::<Upgrade>(&fleet.target, machine, Verb::Upgrade).await;
    let has_booted = async |_: &Status| running().await.is_ok_and(|now| now.generation != before.generation);
    draining
        .restart(machine, boot, async || until_healthy(fleet, machine, needs_node, has_booted).await)
        .await?;
    let after = running().await?;
    failed::remember(fleet, &after).await;
    Ok(after.version)
}

/// Waits after a reboot until there is an outcome.
async fn wait(
    fleet: &Fleet,
    machine: &Machine,
    outcome: impl Fn(&Upgrade) -> Option<Result<String>>,
) -> Result<String> {
    let look = async || {
        let found = ask::<Upgrade>(&fleet.target, machine, Verb::Upgrade).await.ok();
        if let Some(found) = &found
            && let Some(outcome) = outcome(found)
        {
            failed::remember(fleet, found).await;
            return ControlFlow::Break(outcome);
        }
        let status = match found {
            Some(Upgrade { phase: UpgradePhase::Trial, .. }) => {
                ask(&fleet.target, machine, Verb::Status).await.ok()
            }
            _ => None,
        };
        ControlFlow::Continue(stage(status.map(|status: Status| status.waiting_for)))
    };
    fleet.watch_boot(machine, look).await
}

/// Describes a machine after its reboot. On trial, it has a list of services that are not ready.
fn stage(waiting_for: Option<Vec<String>>) -> String {
    match waiting_for {
        None => "rebooting".to_owned(),
        Some(services) if services.is_empty() => "on trial: all services are ready".to_owned(),
        Some(services) => format!("on trial: waits for {}", services.join(", ")),
    }
}

/// Returns the version of an update that the machine keeps, or why the machine went back.
fn outcome(upgrade: &Upgrade, version: &str) -> Option<Result<String>> {
    let is_this = upgrade.update.as_ref().is_some_and(|update| update.version == version);
    match upgrade.phase {
        // Without a phase, the machine was installed with this version.
        UpgradePhase::Good | UpgradePhase::None if upgrade.version == version => {
            Some(Ok(upgrade.version.clone()))
        }
        UpgradePhase::Failed if is_this => {
            // The machine looks for the reason first.
            let reason = upgrade.reason.as_ref()?;
            Some(Err(anyhow!("the machine went back to version {}: {reason}", upgrade.version)))
        }
        _ => None,
    }
}
