//! The members of etcd while machines are removed. New members join by themselves.

use anyhow::{Context as _, Result, bail};
use machine_config::link::Traffic;
use machine_config::{MachineConfig, MachineName};
use node_api::Verb;
use node_api::reply::{Etcd, EtcdMember};
use node_api::request::EtcdRemoveRequest;

use super::Cluster;
use crate::node::{ApiRequest, Connection, Machine, Target, fan_out};

impl Cluster<'_> {
    /// Removes the members of `removed` machines. A machine without a member is no error.
    pub(super) async fn remove_members(&self, removed: &[MachineName]) -> Result<()> {
        let members: Vec<&MachineConfig> =
            self.current.values().filter(|config| config.parts.etcd.is_some()).collect();
        let mut leaving = members.clone();
        leaving.retain(|config| removed.contains(&config.header.machine));
        if leaving.is_empty() {
            return Ok(());
        }
        let target = self.target()?;
        let voters = voters(&target, &members).await;
        let stays = |machine: &Machine| removed.iter().all(|name| name.as_str() != machine.name);
        let Some((machine, _)) = voters.iter().find(|(machine, _)| stays(machine)) else {
            bail!("no etcd member that stays has a vote in a cluster with a quorum: see slipway etcd status");
        };
        // Members that work can leave only after the others.
        let can_vote = |name: &MachineName| voters.iter().any(|(machine, _)| machine.name == name.as_str());
        leaving.sort_by_key(|config| can_vote(&config.header.machine));
        for config in leaving {
            let name = &config.header.machine;
            let request =
                EtcdRemoveRequest { name: name.to_string(), address: config.address_for(Traffic::Etcd) };
            let request = ApiRequest::new(Verb::EtcdRemove).with_body(&request)?;
            let mut connection = Connection::open(&target, machine).await?;
            let reply = connection.document::<Etcd>(&request).await;
            reply.with_context(|| format!("removing {name} from etcd"))?;
        }
        Ok(())
    }
}

/// The members that have a vote in a cluster with a quorum.
async fn voters(target: &Target, members: &[&MachineConfig]) -> Vec<(Machine, EtcdMember)> {
    let mut target = target.clone();
    target.machines.retain(|machine| members.iter().any(|it| it.header.machine.as_str() == machine.name));
    let replies = fan_out::send::<Etcd>(&target, &ApiRequest::new(Verb::Etcd)).all().await;
    let members = replies.into_iter().filter_map(|(machine, reply)| Some((machine, reply.ok()?.member?)));
    members.filter(|(_, member)| member.has_leader && !member.is_learner).collect()
}
