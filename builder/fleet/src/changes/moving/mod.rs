//! Gives machines other addresses. They keep their names, and so their members of etcd, their Nodes and their volumes.
//!
//! A machine stores a config with another address for its next boot. When all have done so, they go down, and the machines
//! that stay learn the new addresses. Each run begins by asking the machines, so it continues an interrupted one.

mod left_behind;
mod locate;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use futures_util::{StreamExt as _, stream};
use machine_config::link::Traffic;
use machine_config::machine::Network;
use machine_config::{MachineConfig, Part, PlainConfig};
use node_api::Verb;
use node_api::reply::{ConfigChange, Etcd};
use node_api::request::EndRequest;
use progress::{Amount, Outcome};

use super::Cluster;
use crate::cluster::directory;
use crate::node::{ApiRequest, CONNECT_TIMEOUT, Connection, Machine, Target, fan_out};
use crate::rollout::configure::configure;
use crate::rollout::shutdown::Shutdown;
use crate::rollout::{Failure, Fleet, Goal, Report};
use crate::wait;
use left_behind::Left;

const MACHINES_AT_ONCE: usize = 16;
const SNAPSHOT: &str = "before-move.db";
/// For slow firmware.
const HEALTHY_WITHIN: Duration = Duration::from_mins(20);

#[derive(Debug, Default)]
pub struct MoveOptions {
    /// Where machines answer now, besides their old and new addresses.
    pub at: BTreeMap<String, SocketAddr>,
    /// The new addresses work where the machines are.
    pub reboots: bool,
    /// Goes on without machines that do not answer.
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
        options.at.keys().try_for_each(|name| self.target()?.find(name).map(drop))?;
        let running = self.locate(&options.at).await?;
        self.refuse_if_behind().await?;
        let mut wanted: BTreeMap<String, &MachineConfig> = BTreeMap::new();
        wanted.extend(self.current.values().chain(&configs).map(|it| (it.header.machine.to_string(), it)));
        let pairs = || running.iter().filter_map(|(name, old)| Some((old, *wanted.get(name)?)));
        let moves = || pairs().filter(|(old, new)| !is_same_place(&old.network, &new.network));
        let change = |(old, new): (&PlainConfig, &MachineConfig)| {
            (new.header.machine.to_string(), format!("{} -> {}", old.network.address, new.network.address))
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
        let members = renumbered.filter(|(_, new)| new.address_for(Traffic::Etcd) == new.network.address);
        refuse_unnamed(&fleet, &members.map(|(old, _)| old.header.machine.to_string()).collect()).await?;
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
                (&old.programs, &old.system, &old.cluster.kubernetes)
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
        let end = EndRequest { reason: Some("the cluster moves".to_owned()), ..EndRequest::default() };
        if !moving.is_empty() {
            Shutdown::new(&fleet, end.clone(), None).prepare(&self.directory, SNAPSHOT).await?;
        }
        self.write_history(&configs)?;
        for config in configs {
            directory::write_config(&self.directory, &config, &self.key)?;
            self.current.insert(config.header.machine.clone(), config);
        }
        self.save_for_git()?;
        self.for_each(&leaving.target, async |machine| self.stage(&leaving.target, machine).await).await?;
        if !is_cold {
            fleet.make_way(&leaving.target.machines).await?;
        }
        self.write_addresses()?;
        let verb = if options.reboots { Verb::Reboot } else { Verb::Shutdown };
        for (machine, reply) in Shutdown::new(&leaving, end, None).run(verb).await? {
            reply.with_context(|| format!("stopping {}: run the command again", machine.name))?;
        }
        let configure = async |machine: &Machine| {
            let outcome = configure(&staying.target, machine, self.envelope(machine)?, &fleet.progress).await;
            outcome.map_err(|(Failure::NoAnswer(error) | Failure::Stop(error))| error)
        };
        self.for_each(&staying.target, configure).await?;
        for name in &silent {
            let disk = format!(
                "has its old address: run this again when it is on, or boot it with `slipway config disk {name}`"
            );
            (self.around.report)(name, Ok(disk));
        }
        let is_on = moving.is_empty() || options.reboots;
        if is_on && silent.is_empty() {
            self.finish_move().await?;
        }
        Ok(is_on && silent.is_empty())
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
            (self.around.report)(&machine.name, outcome.map_err(|error| format!("{error:#}")));
        }
        ensure!(failed == 0, "the move is not finished: repair these {failed} machines, and run it again");
        Ok(())
    }

    async fn stage(&self, target: &Target, machine: &Machine) -> Result<String> {
        let request = ApiRequest::new(Verb::Configure).with_text(self.envelope(machine)?);
        let mut connection = Connection::open(target, machine, CONNECT_TIMEOUT).await?;
        let ConfigChange { serial, .. } = connection.document(&request).await?;
        Ok(format!("has stored config {serial} for its next boot"))
    }

    async fn finish_move(&mut self) -> Result<()> {
        self.located = None;
        let mut fleet = self.fleet(&[])?;
        let api = fleet.api.take();
        let task = fleet.progress.task("wait", "for all machines at their addresses", Amount::Unknown);
        let is_healthy = async || {
            let mut machines = fleet.observe(None).await?.into_iter();
            let problem =
                machines.find_map(|it| Some(format!("{} is not healthy: {}", it.name, it.system.err()?)));
            problem.inspect(|problem| task.message(problem)).map_or(Ok(()), |problem| bail!(problem))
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

/// The settings for which a machine needs a reboot.
fn is_same_place(old: &Network, new: &Network) -> bool {
    (old.address, &old.addressing, &old.link, &old.routes, &old.extra)
        == (new.address, &new.addressing, &new.link, &new.routes, &new.extra)
}

/// Without its name, a member at another address would be lost to the others.
async fn refuse_unnamed(fleet: &Fleet, moving: &BTreeSet<String>) -> Result<()> {
    let mut members = fleet.with_parts(&[Part::Etcd]);
    if members.machines.len() < 2 {
        return Ok(());
    }
    members.machines.retain(|machine| moving.contains(&machine.name));
    for (machine, reply) in
        fan_out::send::<Etcd>(&members, &ApiRequest::new(Verb::Etcd), CONNECT_TIMEOUT).all().await
    {
        // A member that is left behind has no quorum, and so cannot tell.
        let member = reply.with_context(|| format!("asking {} about etcd", machine.name))?.member;
        ensure!(
            member.is_none_or(|member| member.is_named || member.members.is_empty()),
            "etcd knows {} only by its address: upgrade the machine, or wait a minute if it is new",
            machine.name
        );
    }
    Ok(())
}
