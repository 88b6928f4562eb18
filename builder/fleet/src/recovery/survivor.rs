//! Makes the last member of etcd a cluster again, with its newest data.

use anyhow::{Context as _, Result, bail, ensure};
use machine_config::Part;
use node_api::Verb;
use node_api::reply::Etcd;
use progress::{Amount, Outcome};

use super::world::World;
use super::{READY_WITHIN, Recovery};
use crate::node::fan_out::Reply;
use crate::node::{ApiRequest, Machine, Target};
use crate::wait;

/// The member that stays, and the names of the others.
#[derive(Debug)]
pub struct Survivor {
    pub machine: Machine,
    pub lost: Vec<String>,
}

impl<W: World> Recovery<'_, W> {
    /// Chooses the member with this name, or the only one that answers.
    pub async fn survivor(&self, name: Option<&str>) -> Result<Survivor> {
        let members = self.fleet.with_parts(&[Part::Etcd]);
        choose(&self.world.send::<Etcd>(&members, &ApiRequest::new(Verb::Etcd)).await, name)
    }

    /// Returns when the API is ready, and its Secrets can be read.
    pub async fn recover(&self, Survivor { machine, .. }: &Survivor) -> Result<()> {
        let task = self.fleet.progress.task("recover", &machine.name, Amount::Unknown);
        let target = Target { machines: vec![machine.clone()], ..self.fleet.target.clone() };
        let ask = async |verb| {
            self.world.send::<Etcd>(&target, &ApiRequest::new(verb)).await.pop().context("no reply")?.1
        };
        task.message("checking for 30 s that the quorum does not return");
        ask(Verb::EtcdRecover).await.with_context(|| format!("asking {}", machine.name))?;
        task.message("waiting for a quorum");
        wait::until(READY_WITHIN, async || {
            let has_leader = ask(Verb::Etcd).await?.member.is_some_and(|member| member.has_leader);
            ensure!(has_leader, "etcd does not start: see slipway logs etcd --node {}", machine.name);
            Ok(())
        })
        .await?;
        self.restart_kubernetes(&task).await?;
        task.finish(Outcome::Done(String::new()));
        Ok(())
    }
}

fn choose(replies: &[Reply<Etcd>], name: Option<&str>) -> Result<Survivor> {
    let answering = || replies.iter().filter_map(|(machine, reply)| Some((machine, reply.as_ref().ok()?)));
    let running = || answering().filter_map(|(machine, etcd)| Some((machine, etcd.member.as_ref()?)));
    if let Some((machine, _)) = running().find(|(_, member)| member.has_leader) {
        bail!(
            "{} has a quorum, so nothing was changed: remove lost members from cluster.toml and apply",
            machine.name
        );
    }
    let candidates: Vec<&Machine> = match name {
        Some(name) => {
            answering().map(|(machine, _)| machine).filter(|machine| machine.name == name).collect()
        }
        None if running().next().is_some() => running().map(|(machine, _)| machine).collect(),
        // A member that has started without a quorum does not answer, though its machine does.
        None => answering().map(|(machine, _)| machine).collect(),
    };
    let machine = match candidates.as_slice() {
        [] => bail!(
            "no such member of etcd answers. Without one, boot blank machines and run slipway etcd restore"
        ),
        [only] => (*only).clone(),
        _ => bail!("several members answer: name the one with the newest data with --node"),
    };
    if let Some((other, member)) = running().find(|(other, member)| *other != &machine || member.is_learner) {
        ensure!(*other == machine, "{} still runs a member with data: switch it off first", other.name);
        ensure!(!member.is_learner, "{} was still joining, and lacks data: restore a snapshot", other.name);
    }
    let names = replies.iter().map(|(other, _)| other.name.clone());
    Ok(Survivor { lost: names.filter(|name| *name != machine.name).collect(), machine })
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;
    use serde_json::json;

    use super::*;

    /// A letter for each machine: off, blank, without a quorum, with a quorum.
    fn chosen(states: &str, name: Option<&str>) -> String {
        let reply = |(n, state): (u8, char)| {
            let member = json!({ "id": "", "version": "", "has_leader": state == 'q', "is_leader": false,
                "is_learner": false, "members": [], "size_bytes": 0, "used_bytes": 0, "quota_bytes": 0, "alarms": [] });
            let member = (state != 'b').then(|| serde_json::from_value(member).unwrap());
            let address = Ok("127.0.0.1:1".parse().unwrap());
            let etcd = (state != 'o').then_some(Etcd { member, snapshots: Vec::new(), copied: None });
            (
                Machine { name: format!("s{n}"), role: String::new(), address },
                etcd.ok_or_else(|| anyhow!("off")),
            )
        };
        let replies: Vec<_> = (1..).zip(states.chars()).map(reply).collect();
        choose(&replies, name).map_or_else(|error| error.to_string(), |survivor| survivor.machine.name)
    }

    #[test]
    fn a_member_goes_on_alone_only_if_no_other_one_runs() {
        assert_eq!([chosen("owo", None), chosen("bwo", None), chosen("obo", None)], ["s2"; 3]);
        assert_eq!(chosen("bbo", Some("s2")), "s2");
        for (states, name, reason) in [
            ("qqo", None, "has a quorum"),
            ("ooo", None, "etcd restore"),
            ("owo", Some("s1"), "etcd restore"),
            ("bbo", None, "--node"),
            ("wwooo", Some("s1"), "s2 still runs"),
            ("bwo", Some("s1"), "s2 still runs"),
        ] {
            assert!(chosen(states, name).contains(reason), "{states}: {}", chosen(states, name));
        }
    }
}
