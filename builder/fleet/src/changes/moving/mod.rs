//! Gives machines other addresses. They keep their names, and so their members of etcd, their Nodes and their volumes.
//!
//! A machine stores a config with another address for its next boot. When all have done so, they go down, and the machines
//! that stay learn the new addresses. Each run begins by asking the machines, so it continues an interrupted one.

mod left_behind;
mod locate;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use cluster::directory;
use futures_util::{StreamExt as _, stream};
use jiff::Timestamp;
use machine_config::link::Traffic;
use machine_config::system::System;
use machine_config::{MachineConfig, Part, PlainConfig};
use node_api::Verb;
use node_api::health::{STEADY_FOR, Streak};
use node_api::reply::{ConfigChange, Etcd};
use node_api::request::EndRequest;
use progress::{Amount, Outcome};

use super::Cluster;
use crate::node::{ApiRequest, Connection, Machine, Target, fan_out};
use crate::recovery::snapshot;
use crate::rollout::configure::configure;
use crate::rollout::shutdown::Shutdown;
use crate::rollout::{Failure, Fleet, Goal, Report};
use crate::wait;
use left_behind::Left;

const MACHINES_AT_ONCE: usize = 16;
/// For slow firmware.
const HEALTHY_WITHIN: Duration = Duration::from_mins(20);

#[derive(Debug, Default)]
pub struct MoveOptions {
    /// Where machines answer now, besides their old and new addresses.
    pub at: BTreeMap<String, SocketAddr>,
    /// The new addresses work where the machines are.
    pub reboots: bool,
    /// Continues without a snapshot, and without machines that do not answer.
    pub is_forced: bool,
}

/// What a run will do.
#[derive(Debug)]
pub struct Move {
    configs: Vec<MachineConfig>,
    /// The machines that go down, with their change.
    pub moving: BTreeMap<String, String>,
    pub silent: Vec<String>,
    /// The cluster has no API or quorum meanwhile.
    pub is_cold: bool,
    pub left_behind: BTreeSet<String>,
    fleet: Fleet,
}

impl Cluster<'_> {
    pub async fn plan_move(&mut self, options: &MoveOptions) -> Result<Move> {
        let configs = self.new_configs(false)?;
        self.refuse_other_changes(&configs)?;
        self.refuse_stranded_members()?;
        options.at.keys().try_for_each(|name| self.target()?.find(name).map(drop))?;
        let running = self.locate(&options.at).await?;
        self.refuse_if_behind().await?;
        let mut wanted: BTreeMap<String, &MachineConfig> = BTreeMap::new();
        wanted.extend(self.current.values().chain(&configs).map(|it| (it.header.machine.to_string(), it)));
        wanted.retain(|_, config| config.header.pool.is_none());
        let pairs = || running.iter().filter_map(|(name, old)| Some((old, *wanted.get(name)?)));
        let moves = || pairs().filter(|(old, new)| old.network.needs_reboot_for(&new.network).is_some());
        let change = |(old, new): (&PlainConfig, &MachineConfig)| {
            (
                new.header.machine.to_string(),
                format!("{} -> {}", old.network.address.joined(), new.network.address.joined()),
            )
        };
        let moving: BTreeMap<String, String> = moves().map(change).collect();
        let (mut fleet, mut left) = (self.fleet(&[])?, Left::of(moves()));
        left.note(directory::PLAN, &self.text);
        if !moving.is_empty() {
            fleet.check_api().await;
            match &fleet.api {
                Some(api) => left.note_objects(api).await?,
                None => drop(left.notes.insert("perhaps NFS volumes and LoadBalancer Services".to_owned())),
            }
        }
        let renumbered = moves().filter(|(old, new)| old.network.address != new.network.address);
        let members =
            renumbered.filter(|(_, new)| new.address_for(Traffic::Etcd) == new.network.address.first);
        let members = members.map(|(old, _)| old.header.machine.to_string()).collect();
        // In the middle of a move, members may have no quorum.
        refuse_unnamed(&fleet, &members, configs.is_empty() || options.is_forced).await?;
        let names: Vec<String> = moving.keys().cloned().collect();
        let stays = |part| fleet.with_parts(&[part]).machines.iter().any(|it| !moving.contains_key(&it.name));
        let is_cold =
            !stays(Part::ControlPlane) || !stays(Part::Etcd) || fleet.refuse_needed(&names).await.is_err();
        let silent = wanted.into_keys().filter(|name| !running.contains_key(name)).collect();
        Ok(Move { configs, moving, silent, is_cold, left_behind: left.notes, fleet })
    }

    /// Machines use these configs without a trial.
    fn refuse_other_changes(&self, configs: &[MachineConfig]) -> Result<()> {
        let is_only_moved = |new: &MachineConfig| {
            self.current.get(&new.header.machine).is_some_and(|old| {
                (&old.programs, &with_moved_tang(&old.system, &new.system), &old.cluster.kubernetes)
                    == (&new.programs, &new.system, &new.cluster.kubernetes)
            })
        };
        ensure!(
            self.removed().is_empty() && configs.iter().all(is_only_moved),
            "a move cannot add or remove machines, or change [system], [kubernetes] or the settings of programs: apply \
             these changes before or after it"
        );
        Ok(())
    }

    /// Returns true when all machines are healthy at their addresses, and false while they are off.
    pub async fn make_move(&mut self, plan: Move, options: &MoveOptions) -> Result<bool> {
        let Move { configs, moving, silent, is_cold, fleet, .. } = plan;
        ensure!(
            silent.is_empty() || options.is_forced,
            "no answer from {}. Switch them on, or say with --at where they are. With --force, the others move without them",
            silent.join(", ")
        );
        let with = |is_wanted: &dyn Fn(&String) -> bool| {
            let mut part = fleet.clone();
            part.target
                .machines
                .retain(|machine| is_wanted(&machine.name) && !silent.contains(&machine.name));
            part
        };
        let (leaving, staying) =
            (with(&|name| moving.contains_key(name)), with(&|name| !moving.contains_key(name)));
        let (names, is_new): (Vec<String>, _) = (moving.keys().cloned().collect(), !configs.is_empty());
        let send_off = async {
            if is_new && !moving.is_empty() {
                let name = snapshot::name_before("move", Timestamp::now());
                match fleet.save_snapshot(&self.directory, &name).await {
                    Ok(_) => {}
                    Err(error) if options.is_forced => fleet.progress.note(&format!("{error:#}")),
                    Err(error) => bail!("{error:#}. With --force, the machines move without one"),
                }
            }
            self.write_history(&configs)?;
            for config in configs {
                directory::write_config(&self.directory, &config, &self.key)?;
                config.header.pool.iter().for_each(|pool| self.announce_pool(pool));
                self.current.insert(config.header.machine.clone(), config);
            }
            self.save_for_git()?;
            self.for_each(&leaving.target, async |machine| self.stage(&leaving.target, machine).await)
                .await?;
            if !is_cold {
                fleet.make_way(&leaving.target.machines).await?;
            }
            self.write_addresses()?;
            let end = EndRequest { reason: Some("the cluster moves".to_owned()), ..EndRequest::default() };
            let verb = if options.reboots { Verb::Reboot } else { Verb::Shutdown };
            for (machine, reply) in Shutdown::new(&leaving, end, None).run(verb).await? {
                reply.with_context(|| format!("stopping {}: run the command again", machine.name))?;
            }
            Ok(())
        };
        match (moving.is_empty(), is_cold) {
            (true, _) => send_off.await?,
            (false, true) => {
                fleet.check_lock().await?;
                send_off.await?;
            }
            (false, false) => fleet.locked(&names, send_off).await?,
        }
        let configure = async |machine: &Machine| {
            let outcome = configure(&staying.target, machine, self.envelope(machine)?, &fleet.progress).await;
            outcome.map_err(|(Failure::NoAnswer(error) | Failure::Stop(error))| error)
        };
        self.for_each(&staying.target, configure).await?;
        ensure!(
            silent.is_empty(),
            "the others have their new configs, but not {}. Run this again when they are on, or boot each with the disk of \
             `slipway config disk NAME`",
            silent.join(", ")
        );
        let is_on = moving.is_empty() || options.reboots;
        if is_on {
            self.finish_move().await?;
        }
        Ok(is_on)
    }

    async fn for_each(
        &self,
        target: &Target,
        change: impl AsyncFn(&Machine) -> Result<String>,
    ) -> Result<()> {
        let changes = stream::iter(&target.machines).map(async |machine| (machine, change(machine).await));
        let mut failed = 0;
        for (machine, outcome) in changes.buffered(MACHINES_AT_ONCE).collect::<Vec<_>>().await {
            failed += usize::from(outcome.is_err());
            (self.around.report)(&machine.name, outcome);
        }
        ensure!(failed == 0, "the move is not finished: repair these {failed} machines, and run it again");
        Ok(())
    }

    async fn stage(&self, target: &Target, machine: &Machine) -> Result<String> {
        let request = ApiRequest::new(Verb::Configure).with_text(self.envelope(machine)?);
        let mut connection = Connection::open(target, machine).await?;
        let ConfigChange { serial, reboot_because, .. } = connection.document(&request).await?;
        ensure!(reboot_because.is_some(), "it has not kept config {serial} for its next boot");
        Ok(format!("has stored config {serial} for its next boot"))
    }

    async fn finish_move(&mut self) -> Result<()> {
        self.located = None;
        let mut fleet = self.fleet(&[])?;
        let api = fleet.api.take();
        let task = fleet.progress.task("wait", "for all machines at their addresses", Amount::Unknown);
        let (started, mut streak) = (Instant::now(), Streak::default());
        let is_healthy = async || {
            let to_unlock = fleet.target.machines.iter().filter(|_| fleet.recovery_key.is_some());
            let unlocking = stream::iter(to_unlock).map(async |machine| {
                let (state, is_stuck) = fleet.unlock(machine).await?;
                is_stuck.then(|| format!("{} is {state}", machine.name))
            });
            let stuck: Vec<_> = unlocking.buffered(MACHINES_AT_ONCE).collect().await;
            let machines = fleet.observe(None).await?.into_iter();
            let unhealthy =
                machines.filter_map(|it| Some(format!("{} is not healthy: {}", it.name, it.system.err()?)));
            let problem = stuck.into_iter().flatten().chain(unhealthy).next();
            let steady = streak.note(started.elapsed(), [(0, problem.is_none())]);
            let problem = problem.unwrap_or_else(|| "all have only just become healthy".to_owned());
            task.message(&problem);
            ensure!(steady >= Some(STEADY_FOR), problem);
            Ok(())
        };
        wait::until(HEALTHY_WITHIN, is_healthy).await?;
        task.finish(Outcome::Done(String::new()));
        fleet.api = api;
        fleet.check_api().await;
        ensure!(
            fleet.api.is_some(),
            "all machines are healthy, but the Kubernetes API does not answer at its endpoint"
        );
        // Each rollout begins with the Nodes that were left drained.
        fleet.roll_out(&Goal::Once(BTreeSet::new(), 1), async |_| Ok(()), &mut Report::default()).await
    }
}

/// A Tang server may move with the cluster. Machines know it by its thumbprint.
fn with_moved_tang(old: &System, new: &System) -> System {
    let mut moved = old.clone();
    let wanted = new.disk_encryption.iter().flat_map(|ways| &ways.tang);
    for (server, wanted) in moved.disk_encryption.iter_mut().flat_map(|ways| &mut ways.tang).zip(wanted) {
        server.url = wanted.url.clone();
    }
    moved
}

/// Without its name, a member at another address would be lost to the others.
async fn refuse_unnamed(fleet: &Fleet, moving: &BTreeSet<String>, accepts_doubt: bool) -> Result<()> {
    let mut members = fleet.with_parts(&[Part::Etcd]);
    if members.machines.len() < 2 {
        return Ok(());
    }
    members.machines.retain(|machine| moving.contains(&machine.name));
    for (machine, reply) in fan_out::send::<Etcd>(&members, &ApiRequest::new(Verb::Etcd)).all().await {
        let member = reply.with_context(|| format!("asking {} about etcd", machine.name))?.member;
        let member = member.filter(|member| !member.members.is_empty());
        ensure!(
            member.is_some() || accepts_doubt,
            "etcd on {} has no quorum, so it may know its members only by their addresses: repair it, or add --force",
            machine.name
        );
        ensure!(
            member.is_none_or(|member| member.is_named),
            "etcd knows {} only by its address: upgrade the machine, or wait a minute if it is new",
            machine.name
        );
    }
    Ok(())
}
