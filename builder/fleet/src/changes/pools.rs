//! What changes of a cluster mean for its pools. All members get the config that is signed for their pool.

use std::collections::BTreeMap;

use anyhow::{Result, bail, ensure};
use machine_config::{MachineConfig, MachineName, pool};

use super::Cluster;
use crate::cluster::directory;
use crate::node::Target;

/// Gives each machine the value of its own name, or that of its pool.
pub(super) fn by_machine(target: &Target, values: &BTreeMap<String, u64>) -> BTreeMap<String, u64> {
    let value = |name: &String| Some((name.clone(), *values.get(target.signed_for(name)?.as_str())?));
    target.machines.iter().filter_map(|machine| value(&machine.name)).collect()
}

impl Cluster<'_> {
    /// The latest config of a machine, or of its pool.
    pub(super) fn config_of(&self, machine: &str) -> Option<&MachineConfig> {
        let named = |name: &str| self.current.get(&name.parse::<MachineName>().ok()?);
        named(machine).or_else(|| named(pool::split(machine)?.0))
    }

    /// Firewalls would cut such a member off.
    pub(super) fn refuse_stranded_members(&self) -> Result<()> {
        let Some(pools) = self.target()?.pools else { return Ok(()) };
        for member in pools.members() {
            let pool = pools.of(&member.name).and_then(|(name, _)| self.plan.pool(name.as_str()));
            if let Some((pool, address)) = pool.zip(member.address)
                && !pool.for_machines().has_address(address)
            {
                bail!(
                    "{} has {address}, which is outside the new `subnet` of its pool: run slipway pool remove first",
                    member.name
                );
            }
        }
        Ok(())
    }

    /// For a change that has to reach all machines.
    pub(super) fn refuse_absent_members(target: &Target) -> Result<()> {
        let Some(pools) = &target.pools else { return Ok(()) };
        ensure!(
            !pools.is_cached,
            "this has to reach all machines, and no control plane lists the members of pools"
        );
        let absent: Vec<&str> =
            pools.members().filter(|it| pools.running(it).is_none()).map(|it| it.name.as_str()).collect();
        ensure!(
            absent.is_empty(),
            "this has to reach all machines. Switch these on, or run slipway pool remove: {}",
            absent.join(" ")
        );
        Ok(())
    }

    pub(super) fn announce_pool(&self, name: &MachineName) {
        let path = directory::config_path(&self.directory, name);
        self.around.progress.note(&format!(
            "new members of pool {name} need the new {}: replace its copies, such as user data",
            path.display()
        ));
    }
}
