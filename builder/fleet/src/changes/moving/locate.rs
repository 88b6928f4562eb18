//! Finds machines in the middle of a move. Certificates have the names of machines, so a wrong address does no harm.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use cluster::create::write_inventory;
use cluster::node_api::{DIRECTORY, Inventory, MACHINES_FILE};
use machine_config::PlainConfig;
use node_api::Verb;
use node_api::reply::Config;

use super::super::Cluster;
use crate::node::{ApiRequest, Machine, Target, fan_out};

/// The list of machines before the last move.
const FORMER_FILE: &str = "machines-before-move.toml";

impl Cluster<'_> {
    fn list(&self, file: &str) -> PathBuf {
        self.directory.join(DIRECTORY).join(file)
    }

    fn read_list(&self, file: &str) -> Option<Inventory> {
        machine_config::nesting::from_str(&fs::read_to_string(self.list(file)).ok()?).ok()
    }

    /// Makes this command use the addresses at which machines answer. Returns the running config of each.
    pub(super) async fn locate(
        &mut self,
        at: &BTreeMap<String, SocketAddr>,
    ) -> Result<BTreeMap<String, PlainConfig>> {
        self.located = None;
        let mut target = self.target()?;
        let addresses = |list: Inventory| {
            let machines = list.machines.into_iter();
            machines.map(|it| (it.name.to_string(), (it.address, node_api::PORT).into())).collect()
        };
        let lists =
            [self.read_list(MACHINES_FILE), Some(Inventory::of(&self.plan)), self.read_list(FORMER_FILE)];
        let mut running = BTreeMap::new();
        for candidates in [at.clone()].into_iter().chain(lists.into_iter().flatten().map(addresses)) {
            let mut tried = Target { machines: Vec::new(), ..target.clone() };
            for machine in target.machines.iter().filter(|machine| !running.contains_key(&machine.name)) {
                let address =
                    candidates.get(&machine.name).map(|own| self.around.site.node_api(&machine.name, *own));
                tried.machines.extend(address.map(|address| Machine { address, ..machine.clone() }));
            }
            let replies = fan_out::send::<Config>(&tried, &ApiRequest::new(Verb::Config)).all().await;
            for (found, config) in
                replies.into_iter().filter_map(|(machine, reply)| Some((machine, reply.ok()?)))
            {
                let reading = || format!("reading the config of {}", found.name);
                running.insert(found.name.clone(), PlainConfig::parse(&config.text).with_context(reading)?);
                target
                    .machines
                    .iter_mut()
                    .filter(|it| it.name == found.name)
                    .for_each(|it| it.clone_from(&found));
            }
        }
        self.located = Some(target);
        Ok(running)
    }

    /// Makes other commands use the new addresses.
    pub(super) fn write_addresses(&self) -> Result<()> {
        let new = Inventory::of(&self.plan);
        if self.read_list(MACHINES_FILE).is_some_and(|old| old != new) {
            let former = self.list(FORMER_FILE);
            fs::copy(self.list(MACHINES_FILE), &former)
                .with_context(|| format!("writing {}", former.display()))?;
        }
        self.write_admin()?;
        write_inventory(&self.directory, &new)?;
        self.save_for_git()
    }
}
