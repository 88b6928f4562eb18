//! Asks a cluster for its machines. No `apply` updates the list in a directory of `slipway cluster client --output`.

use std::path::Path;
use std::sync::Once;
use std::thread;

use anyhow::{Context as _, Result, anyhow};
use cluster::create::write_inventory;
use cluster::node_api::{DIRECTORY, Inventory, InventoryMachine};
use images::profile::Catalog;
use machine_config::link::Traffic;
use machine_config::machine::Cluster;
use machine_config::{Part, PlainConfig, RoleName};
use node_api::Verb;
use node_api::reply::{Config, Version};

use super::{ApiRequest, Pools, Site, Target, fan_out};

const WORKER: &str = "worker";

pub(super) struct Discovery<'a> {
    pub directory: &'a Path,
    pub site: &'a Site,
    /// Makes a client of the machines in a list.
    pub client: &'a (dyn Fn(&Inventory) -> Result<Target> + Sync),
}

impl Discovery<'_> {
    /// Keeps the `known` list if no control plane answers, because backups and diagnosis must work then, too.
    pub(super) fn refresh(&self, known: Inventory) -> Inventory {
        static WARNING: Once = Once::new();
        // The caller may be in a runtime.
        let ask =
            || tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(self.ask(&known));
        let found =
            thread::scope(|scope| scope.spawn(ask).join().map_err(|_| anyhow!("the request panicked"))?);
        found.unwrap_or_else(|error| {
            WARNING.call_once(|| tracing::warn!("using the last known list of machines: {error:#}"));
            known
        })
    }

    async fn ask(&self, known: &Inventory) -> Result<Inventory> {
        let mut config = self.best_config(known).await?;
        if !is_complete(&config) {
            // The control planes may have been replaced. Other servers know the new ones.
            config = self.best_config(&inventory(&config.cluster, known)?).await?;
        }
        anyhow::ensure!(is_complete(&config), "no control plane answers");
        let mut found = inventory(&config.cluster, known)?;
        if found != *known && self.ask_roles(&mut found, known).await? {
            // For the day when all first machines are gone. Credentials may be on a read-only mount.
            let _ = write_inventory(self.directory, &found);
        }
        Ok(found)
    }

    /// The newest config of the control planes that answer first, or else of the other servers.
    async fn best_config(&self, inventory: &Inventory) -> Result<PlainConfig> {
        let mut servers = (self.client)(inventory)?;
        servers.machines.retain(|machine| machine.role != WORKER);
        let mut replies = fan_out::send::<Config>(&servers, &ApiRequest::new(Verb::Config));
        let rank =
            |config: &Result<PlainConfig>| config.as_ref().ok().map(|it| (is_complete(it), it.header.serial));
        let mut best = Err(anyhow!("it has no server"));
        while !best.as_ref().is_ok_and(is_complete) {
            let configs = replies.batch().await.into_iter().map(|(machine, reply)| {
                reply
                    .and_then(|it| Ok(PlainConfig::parse(&it.text)?))
                    .with_context(|| format!("asking {}", machine.name))
            });
            let Some(next) = configs.max_by_key(rank) else { break };
            best = std::cmp::max_by_key(best, next, rank);
        }
        best
    }

    /// Configs list the parts of machines, which several roles can share. Returns false if a role remains a guess.
    async fn ask_roles(&self, found: &mut Inventory, known: &Inventory) -> Result<bool> {
        let mut new = found.clone();
        new.machines.retain(|machine| !known.machines.contains(machine));
        new.pools.retain(|name, _| !known.pools.contains_key(name));
        let mut target = (self.client)(&new)?;
        if !new.pools.is_empty() {
            let mut planes = (self.client)(found)?;
            planes.machines.retain(|it| found.control_planes.iter().any(|name| name.as_str() == it.name));
            let pools = Pools::load(new.pools.clone(), planes, self.site, &self.directory.join(DIRECTORY));
            target.machines.extend(pools.members().filter_map(|it| pools.running(it)));
            target.pools = Some(pools.into());
        }
        let replies = fan_out::send::<Version>(&target, &ApiRequest::new(Verb::Version));
        for (machine, reply) in replies.all().await {
            let (Ok(version), Some(name)) = (reply, target.signed_for(&machine.name)) else { continue };
            let of_machine = found.machines.iter_mut().find(|it| it.name == name).map(|it| &mut it.role);
            if let Some(role) = of_machine.or(found.pools.get_mut(&name)) {
                *role = version.role.parse()?;
            }
            new.machines.retain(|it| it.name != name);
            new.pools.remove(&name);
        }
        Ok(new.machines.is_empty() && new.pools.is_empty())
    }
}

/// Only control planes know all workers and pools.
fn is_complete(config: &PlainConfig) -> bool {
    config.cluster.with_part(Part::ControlPlane).any(|plane| plane.name == config.header.machine)
}

/// New machines get the shipped role with their parts, so that commands also report those that are down.
fn inventory(cluster: &Cluster, known: &Inventory) -> Result<Inventory> {
    let (roles, worker) = (Catalog::shipped()?.roles, WORKER.parse::<RoleName>()?);
    let machines = cluster.machines.iter().map(|machine| {
        let fits = |role: &RoleName| roles.get(role.as_str()).is_none_or(|role| role.parts == machine.parts);
        let before = known.machines.iter().find(|it| it.name == machine.name).map(|it| it.role.clone());
        let shipped = roles.keys().filter_map(|name| name.parse().ok());
        InventoryMachine {
            name: machine.name.clone(),
            role: before.into_iter().chain(shipped).find(fits).unwrap_or_else(|| worker.clone()),
            address: machine.address_for(Traffic::NodeApi),
        }
    });
    let pools = cluster
        .pools
        .iter()
        .map(|it| (it.name.clone(), known.pools.get(&it.name).unwrap_or(&worker).clone()));
    let planes = cluster.with_part(Part::ControlPlane).filter(|_| !cluster.pools.is_empty());
    Ok(Inventory {
        cluster: known.cluster.clone(),
        machines: machines.collect(),
        pools: pools.collect(),
        control_planes: planes.map(|plane| plane.name.clone()).collect(),
    })
}
