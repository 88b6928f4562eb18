//! Restores on three simulated machines, with lost requests, lost replies and broken programs.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Result, ensure};
use node_api::Verb;
use node_api::reply::Etcd;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::world::World;
use super::{API_SERVER, Backup, Recovery};
use crate::node::fan_out::Reply;
use crate::node::{ApiRequest, Machine, Target};
use crate::rollout::Fleet;

const SEEDS: u64 = 300;

/// A reason why a restore must not end with success.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Defect {
    MissingKey,
    /// One member stays on its old data.
    OldData,
    NoQuorum,
    /// Each reading of an API server is good, but it starts again and again.
    CrashLoop,
    UnreadableSecrets,
    SilentPods,
}

const DEFECTS: [Defect; 6] = [
    Defect::MissingKey,
    Defect::OldData,
    Defect::NoQuorum,
    Defect::CrashLoop,
    Defect::UnreadableSecrets,
    Defect::SilentPods,
];

#[derive(Debug, Default)]
struct Member {
    has_snapshot: bool,
    restores: u32,
    api_starts: u32,
    /// Its API server has started after the last restore.
    has_new_cache: bool,
    stopped: BTreeSet<String>,
}

#[derive(Debug)]
struct Simulated {
    members: RefCell<[Member; 3]>,
    random: RefCell<fastrand::Rng>,
    loses_messages: bool,
    defect: Option<Defect>,
}

impl Simulated {
    fn exchange(&self, machine: &Machine, verb: Verb, service: &str) -> Result<Value> {
        let arrives = || !self.loses_messages || self.random.borrow_mut().u8(..30) > 0;
        ensure!(arrives(), "the request is lost");
        let reply = self.answer(machine.name.parse()?, verb, service);
        ensure!(arrives(), "the reply is lost");
        Ok(reply)
    }

    fn answer(&self, number: usize, verb: Verb, service: &str) -> Value {
        let has = |defect| self.defect == Some(defect);
        let mut members = self.members.borrow_mut();
        let all_have_snapshot = members.iter().all(|member| member.has_snapshot);
        let member = &mut members[number];
        match verb {
            Verb::Etcd | Verb::Version => {}
            Verb::Processes => return json!({ "processes": [] }),
            Verb::EtcdUpload => member.has_snapshot = true,
            Verb::EtcdRestore => {
                assert!(all_have_snapshot && !has(Defect::MissingKey), "data is replaced too early");
                member.restores += u32::from(!has(Defect::OldData) || number > 0);
                member.has_new_cache = false;
            }
            Verb::Config => {
                let key = if has(Defect::MissingKey) { 2 } else { 1 };
                let text =
                    format!("role.control-plane.encryption-key = [{{ number = {key}, secret = 'x' }}]");
                return json!({ "machine": "", "cluster": "", "role": "", "serial": 1, "source": "", "issued": "",
                    "expires": "", "text": text });
            }
            Verb::Restart | Verb::Start | Verb::Stop => {
                member.stopped.remove(service);
                member.stopped.extend((verb == Verb::Stop).then(|| service.to_owned()));
                member.has_new_cache |= service == API_SERVER;
                return json!({ "changes": true, "next_event": 0 });
            }
            Verb::Service => {
                member.api_starts += u32::from(has(Defect::CrashLoop));
                let state = if member.stopped.contains(service) { "off" } else { "ready" };
                return json!({ "name": service, "description": "", "wanted": true, "held": false, "milestone": true,
                    "state": state, "since_ms": 0, "starts": member.api_starts, "failures": 0, "could_not_ask": 0,
                    "stamps": {} });
            }
            other => panic!("{other:?}"),
        }
        let member = json!({ "id": format!("{number}-{}", member.restores), "version": "",
            "has_leader": !has(Defect::NoQuorum), "is_leader": false, "is_learner": false, "members": [],
            "size_bytes": 0, "used_bytes": 0, "quota_bytes": 0, "alarms": [] });
        json!({ "member": member, "snapshots": [] })
    }

    fn is_restored(&self) -> bool {
        let members = self.members.borrow();
        members.iter().all(|member| member.restores > 0 && member.stopped.is_empty())
            && members.iter().any(|member| member.has_new_cache)
    }
}

impl World for Simulated {
    async fn send<T: DeserializeOwned + Send + 'static>(
        &self,
        target: &Target,
        request: &ApiRequest,
    ) -> Vec<Reply<T>> {
        let reply = |machine: &Machine| {
            let reply = self.exchange(machine, request.verb, &request.service);
            (machine.clone(), reply.map(|reply| serde_json::from_value(reply).unwrap()))
        };
        target.machines.iter().map(reply).collect()
    }

    async fn upload(&self, _: &Path, machine: &Machine) -> Result<Etcd> {
        Ok(serde_json::from_value(self.exchange(machine, Verb::EtcdUpload, "")?)?)
    }

    async fn pods_answer(&self, _: &Target) -> Result<()> {
        ensure!(self.defect != Some(Defect::SilentPods), "no pod answers");
        Ok(())
    }

    async fn read_secrets(&self) -> Result<()> {
        ensure!(self.defect != Some(Defect::UnreadableSecrets), "no key fits");
        Ok(())
    }
}

fn fleet() -> Fleet {
    let address = "127.0.0.1:1".parse().unwrap();
    let machine = |n: u8| Machine { name: n.to_string(), role: "single".to_owned(), address: Ok(address) };
    Fleet::simulated((0..3).map(machine).collect())
}

#[tokio::test(start_paused = true)]
async fn a_restore_succeeds_only_if_the_cluster_works_and_can_always_be_repeated() {
    let fleet = fleet();
    let restore = async |recovery: &Recovery<'_, Simulated>| {
        let backup = Backup { secrets: [(1, Vec::new())].into(), ..Backup::default() };
        recovery.restore(&recovery.check(backup, None).await?).await
    };
    let mut successes = 0;
    for seed in 0..SEEDS {
        let mut random = fastrand::Rng::with_seed(seed);
        let defect = random.choice(DEFECTS).filter(|_| random.bool());
        let world =
            Simulated { members: RefCell::default(), random: random.into(), loses_messages: true, defect };
        let mut recovery = Recovery { fleet: &fleet, world };
        if restore(&recovery).await.is_ok() {
            assert!(defect.is_none() && recovery.world.is_restored(), "seed {seed}: {:?}", recovery.world);
            successes += 1;
        }
        (recovery.world.loses_messages, recovery.world.defect) = (false, None);
        restore(&recovery).await.unwrap_or_else(|error| panic!("seed {seed}: {error:#}"));
        assert!(recovery.world.is_restored(), "seed {seed}");
    }
    assert!((SEEDS / 10..SEEDS / 2).contains(&successes), "{successes}");
}
