//! Upgrades a whole cluster, with an update for each role.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use images::bundle::Bundle;
use jiff::Timestamp;

use super::engine::{Failure, Report};
use super::fleet::{Fleet, Preview};
use super::last_upgrade::{LastUpgrade, Snapshot};
use super::machine::{Machine, System};
use super::plan::Goal;
use super::systems::{self, Systems};
use super::unattended;
use super::upgrade::{MachineUpgrade, Upgraded, select};
use crate::recovery::snapshot;

#[derive(Debug)]
pub struct Updates {
    bundles: Vec<Bundle>,
    systems: Systems,
}

impl Updates {
    pub fn new(bundles: Vec<Bundle>) -> Result<Self> {
        let mut systems = Systems::new();
        for bundle in &bundles {
            let header = bundle.header();
            let role = bundle.image();
            let version = |text: &Option<String>| {
                let version = text.as_ref().map(|text| text.parse()).transpose();
                version.with_context(|| format!("reading the versions in the update for {role}"))
            };
            let system = System {
                version: header.version.clone(),
                generation: header.generation,
                kubernetes: version(&header.kubernetes)?,
                etcd: version(&header.etcd)?,
            };
            ensure!(systems.insert(role.clone(), system).is_none(), "two updates have the role {role}");
        }
        Ok(Self { bundles, systems })
    }

    /// Says what [`Self::roll_out`] would do. Asks a machine of each role whether it accepts the update.
    pub async fn preview(&self, fleet: &Fleet, parallel: usize) -> Result<Preview> {
        self.preview_for(fleet, &fleet.observe(None).await?, parallel).await
    }

    async fn preview_for(&self, fleet: &Fleet, machines: &[Machine], parallel: usize) -> Result<Preview> {
        let preview = Preview::of(machines, &Goal::Systems(self.systems.clone(), parallel))?;
        for bundle in &self.bundles {
            let image = bundle.image();
            if let Some(found) =
                machines.iter().find(|it| it.image == image && systems::is_pending(it, &self.systems))
            {
                let machine = fleet.target.find(&found.name)?;
                let checking = || format!("offering the update to {}", machine.name);
                MachineUpgrade { fleet, machine, bundle }.check().await.with_context(checking)?;
            }
        }
        Ok(preview)
    }

    /// Upgrades all machines, workers in groups of `parallel`. `directory` gets a snapshot before a new minor version.
    ///
    /// With `until`, the upgrade is unattended: risky ones are refused, and no machine begins after that time. Returns the machines
    /// that have to wait for the next window.
    pub async fn roll_out(
        &self,
        (fleet, directory): (&Fleet, &Path),
        parallel: usize,
        until: Option<Timestamp>,
        report: &mut Report<Upgraded>,
    ) -> Result<Vec<String>> {
        let later = RefCell::new(VecDeque::new());
        let first = async {
            if until.is_some() {
                self.check_unattended(fleet).await?;
            }
            let machines = fleet.observe(None).await?;
            // A machine takes one offer at a time, so these would disturb another operator's upgrade.
            let preview = self.preview_for(fleet, &machines, parallel).await?;
            later.replace(preview.steps.into_iter().flatten().collect());
            self.record(fleet, &machines, directory).await
        };
        let upgrade = async |machine: &_| {
            let machine: &crate::node::Machine = machine;
            if until.is_some_and(|until| Timestamp::now() >= until) {
                return Err(Failure::Stop(WindowEnded.into()));
            }
            let bundle = select(fleet, machine, &self.bundles).await?;
            later.borrow_mut().retain(|name| *name != machine.name);
            let next = async {
                let name = later.borrow_mut().pop_front()?;
                let machine = fleet.target.find(&name).ok()?;
                // After an error, the machine gets the update in its own turn.
                let bundle = select(fleet, machine, &self.bundles).await.ok()?;
                MachineUpgrade { fleet, machine, bundle }.stage().await.ok()
            };
            let outcome = MachineUpgrade { fleet, machine, bundle }.run_beside(next).await;
            outcome.with_context(|| format!("upgrading {}", machine.name)).map_err(Failure::Stop)
        };
        fleet.roll_out_after(first, &Goal::Systems(self.systems.clone(), parallel), upgrade, report).await?;
        report.failed.retain(|(_, error)| !error.is::<WindowEnded>());
        let state = || systems::state(&report.machines, &self.systems);
        let failures: Vec<String> = report.failed.iter().map(|(_, error)| format!("{error:#}")).collect();
        ensure!(failures.is_empty(), "{}\n{}", failures.join("\n"), state());
        let left_out = systems::left_out(&report.machines, &self.systems);
        ensure!(left_out.is_empty(), "some machines were left out:\n  {}", left_out.join("\n  "));
        let waiting = report.machines.iter().filter(|machine| systems::is_pending(machine, &self.systems));
        Ok(waiting.map(|machine| machine.name.clone()).collect())
    }

    async fn record(&self, fleet: &Fleet, machines: &[Machine], directory: &Path) -> Result<()> {
        let Some(api) = &fleet.api else { return Ok(()) };
        let (mut next, needs_snapshot) = LastUpgrade::read(api).await?.next(machines, &self.systems);
        if needs_snapshot {
            // The snapshot contains this record. So after its restore, a repeated rollback has nothing to do.
            next.restored().write(api).await?;
            let time = Timestamp::now();
            let path = fleet.save_snapshot(directory, &Snapshot::name(time)).await?;
            let fingerprint = snapshot::fingerprint(&path)?;
            next.snapshot = Some(Snapshot { time, operator: fleet.operator.clone(), fingerprint });
        }
        // The credentials of an unattended job may be on a read-only mount.
        if let Err(error) = next.write_copy(directory) {
            tracing::warn!("a rollback of all machines will need the Kubernetes API: {error:#}");
        }
        next.write(api).await
    }

    /// Fails if the upgrade needs an operator.
    pub async fn check_unattended(&self, fleet: &Fleet) -> Result<()> {
        unattended::check(fleet, &self.systems).await
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the window has ended")]
struct WindowEnded;
