//! The failures to measure, and the commands that cause them.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use e2e::wait;
use jiff::Timestamp;
use serde_json::Value;

use super::endpoint::Endpoint;
use crate::bench::boot::json_of;
use crate::run::{quiet, slipway};

#[derive(Debug, Clone, Copy)]
pub struct Event {
    pub name: &'static str,
    pub title: &'static str,
    /// The longest acceptable outage in seconds.
    pub goal: Option<f64>,
    pub cause: fn(&Lab) -> Result<()>,
}

const fn event(
    name: &'static str,
    title: &'static str,
    goal: Option<f64>,
    cause: fn(&Lab) -> Result<()>,
) -> Event {
    Event { name, title, goal, cause }
}

pub static EVENTS: [Event; 25] = [
    event("nothing", "nothing happens", None, |_| Ok(())),
    event("cp-killed", "control plane loses power", Some(0.3), |lab| lab.machine("kill", "cp1")),
    event("cp-paused", "control plane hangs", Some(3.0), |lab| lab.fault(&["cp2", "pause"])),
    event("follower-killed", "etcd follower loses power", Some(2.0), |lab| {
        lab.machine("kill", &lab.etcd_member(false)?)
    }),
    event("leader-killed", "etcd leader loses power", Some(2.0), |lab| {
        lab.machine("kill", &lab.etcd_member(true)?)
    }),
    event("leader-partitioned", "etcd leader is cut off from the other members", Some(2.0), |lab| {
        let leader = lab.etcd_member(true)?;
        let others: Vec<String> = lab.machines("etcd")?.into_iter().filter(|name| *name != leader).collect();
        lab.partition(&format!("{leader}/{}", others.join(",")))
    }),
    event("haproxy-restarted", "haproxy is restarted on request", Some(0.0), |lab| {
        lab.service(&["restart", "haproxy"], &lab.balancer()?)
    }),
    event("haproxy-killed", "haproxy is killed", Some(3.0), |lab| {
        lab.service(&["signal", "haproxy", "kill"], &lab.balancer()?)
    }),
    event("keepalived-killed", "keepalived is killed", Some(3.0), |lab| {
        lab.service(&["signal", "keepalived", "kill"], &lab.balancer()?)
    }),
    event("lb-killed", "load balancer loses power", Some(3.0), |lab| lab.machine("kill", &lab.balancer()?)),
    event("lb-cut", "load balancer's cable is unplugged", Some(3.0), |lab| {
        lab.fault(&[&lab.balancer()?, "cut"])
    }),
    event("lb-paused", "load balancer hangs", Some(3.0), |lab| lab.fault(&[&lab.balancer()?, "pause"])),
    event("one-of-each", "one machine of each role loses power at once", Some(3.0), |lab| {
        let balancer = lab.balancer()?;
        [balancer.as_str(), "etcd1", "cp1", "w1"].iter().try_for_each(|name| lab.machine("kill", name))
    }),
    event("rolling-reboot", "all machines reboot, one after the other", Some(3.0), |lab| {
        lab.machines("")?.iter().try_for_each(|name| {
            lab.machine("reboot", name)?;
            lab.wait_until_up()
        })
    }),
    event("all-killed", "all machines lose power and start again", Some(30.0), |lab| {
        lab.machines("")?.iter().try_for_each(|name| lab.machine("power-cycle", name))
    }),
    event("worker-killed", "worker loses power", None, |lab| lab.machine("kill", "w1")),
    event("worker-paused", "worker hangs", None, |lab| lab.fault(&["w2", "pause"])),
    event("worker-rebooted", "worker reboots in order", None, |lab| lab.reboot("w1")),
    event("worker-drained", "worker is drained and reboots", None, |lab| {
        lab.touch("w2");
        lab.kubectl("drain w2 --ignore-daemonsets --delete-emptydir-data")?;
        lab.reboot("w2")?;
        sleep(Duration::from_secs(15));
        lab.kubectl("uncordon w2")
    }),
    event("worker-busy", "all CPUs of a worker are busy", None, |lab| {
        let node = r#"{"spec":{"nodeName":"w1","containers":[{"name":"spin","image":"slipway.local/http-echo:1","args":["spin"],"resources":{"requests":{"cpu":"500m"}}}]}}"#;
        lab.kubectl(&format!("run spin --image none --overrides {node}"))?;
        lab.kubectl("wait pod/spin --for condition=Ready --timeout 60s")?;
        sleep(LONG);
        lab.kubectl("delete pod spin")
    }),
    event("announcer-killed", "worker with an address of MetalLB loses power", None, |lab| {
        lab.machine("kill", &lab.announcer()?)
    }),
    event("leaders-killed", "leading controllers lose power", None, |lab| {
        lab.machine("kill", &lab.gather_leaders()?)
    }),
    event("leaders-stopped", "leading controllers stop in order", None, |lab| {
        let leader = lab.gather_leaders()?;
        lab.touch(&leader);
        LEADERS.iter().try_for_each(|service| lab.service(&["stop", service], &leader))?;
        sleep(Duration::from_secs(20));
        LEADERS.iter().try_for_each(|service| lab.service(&["start", service], &leader))
    }),
    event("cp-cut-off", "control plane reaches only etcd", None, |lab| {
        lab.touch("cp3");
        lab.partition("cp3/cp1,cp2,lb1,lb2,w1,w2").map(|()| sleep(LONG))
    }),
    event("api-away", "no load balancer serves for 70 s", None, |lab| {
        ["lb1", "lb2"].iter().try_for_each(|name| lab.fault(&[name, "cut"]))?;
        sleep(LONG);
        lab.repair()
    }),
];

/// Longer than Kubernetes waits for a node.
const LONG: Duration = Duration::from_secs(70);
pub const LEADERS: [&str; 2] = ["kube-controller-manager", "kube-scheduler"];

/// For three machines that share the address, where each one is control plane and etcd member.
pub static EVENTS_OF_THREE: [Event; 10] = [
    EVENTS[0],
    event("other-killed", "machine without the address loses power", Some(3.0), |lab| {
        lab.machine("kill", &lab.other()?)
    }),
    event("other-paused", "machine without the address hangs", Some(3.0), |lab| {
        lab.fault(&[&lab.other()?, "pause"])
    }),
    event("api-restarted", "API server with the address restarts", Some(3.0), |lab| {
        lab.service(&["restart", "kube-apiserver"], &lab.balancer()?)
    }),
    event("keepalived-killed", "keepalived is killed", Some(3.0), |lab| {
        lab.service(&["signal", "virtual-address", "kill"], &lab.balancer()?)
    }),
    event("owner-killed", "machine with the address loses power", Some(3.0), |lab| {
        lab.machine("kill", &lab.balancer()?)
    }),
    event("owner-cut", "its cable is unplugged", Some(3.0), |lab| lab.fault(&[&lab.balancer()?, "cut"])),
    event("owner-paused", "it hangs", Some(3.0), |lab| lab.fault(&[&lab.balancer()?, "pause"])),
    EVENTS[13],
    EVENTS[14],
];

/// A running lab with machine names as in the topology `ha` or `three`.
#[derive(Debug)]
pub struct Lab {
    pub name: String,
    /// The machines that an event has broken, and when it broke the first.
    broken: RefCell<(BTreeSet<String>, Option<Timestamp>)>,
}

impl Lab {
    pub fn new(name: &str) -> Self {
        Self { name: name.to_owned(), broken: RefCell::default() }
    }

    fn touch(&self, machine: &str) {
        let (machines, since) = &mut *self.broken.borrow_mut();
        machines.insert(machine.to_owned());
        since.get_or_insert_with(Timestamp::now);
    }

    pub fn take_broken(&self) -> (BTreeSet<String>, Option<Timestamp>) {
        self.broken.take()
    }

    pub fn kubectl(&self, words: &str) -> Result<()> {
        let words: Vec<&str> = words.split(' ').collect();
        quiet(&mut slipway(&[&["lab", "kubectl", &self.name, "--"], &words[..]].concat())?)
    }

    fn reboot(&self, machine: &str) -> Result<()> {
        self.touch(machine);
        quiet(&mut slipway(&["reboot", "--node", &format!("{}/{machine}", self.name)])?)
    }

    /// The machine that leads, and since when.
    pub fn leader(&self, service: &str) -> Result<(String, Timestamp)> {
        let lease = self
            .endpoint()?
            .get(&format!("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/{service}"))?;
        let text = |field: &str| lease["spec"][field].as_str().unwrap_or_default();
        let (machine, _) =
            text("holderIdentity").split_once('_').with_context(|| format!("{service} has no leader"))?;
        Ok((machine.to_owned(), text("acquireTime").parse()?))
    }

    /// Restarts schedulers until the machine of the leading controller manager also has the leading scheduler.
    fn gather_leaders(&self) -> Result<String> {
        wait::until("one machine has both leaders", super::RECOVERY_TIMEOUT, || {
            let ((wanted, _), (other, _)) = (self.leader(LEADERS[0])?, self.leader(LEADERS[1])?);
            if wanted != other {
                self.service(&["restart", LEADERS[1]], &other)?;
                sleep(Duration::from_secs(10));
                bail!("{other} has the scheduler");
            }
            Ok(wanted)
        })
    }

    /// The worker that answers for the application's address.
    pub fn announcer(&self) -> Result<String> {
        let status = self.status()?;
        let mut forwards = status["forwards"].as_array().into_iter().flatten();
        let forward = forwards.find(|forward| forward.to_string().contains(super::application::ADDRESS));
        let machine = forward.and_then(|forward| forward["machine"].as_str()).map(str::to_owned);
        machine.context("no machine has the application's address")
    }

    pub fn status(&self) -> Result<Value> {
        json_of(&["lab", "status", &self.name])
    }

    pub fn endpoint(&self) -> Result<Endpoint> {
        let status = self.status()?;
        Endpoint::from_kubeconfig(Path::new(
            status["kubeconfig"].as_str().context("the lab has no kubeconfig")?,
        ))
    }

    /// Machines by name prefix.
    fn machines(&self, prefix: &str) -> Result<Vec<String>> {
        let status = self.status()?;
        let names = status["machines"].as_array().into_iter().flatten().filter_map(|m| m["name"].as_str());
        Ok(names.filter(|name| name.starts_with(prefix)).map(str::to_owned).collect())
    }

    /// The machine that has the endpoint's address.
    fn balancer(&self) -> Result<String> {
        let status = self.status()?;
        let api =
            status["forwards"].as_array().into_iter().flatten().find(|forward| forward["name"] == "api");
        let machine = api.and_then(|api| api["machine"].as_str()).map(str::to_owned);
        machine.context("no machine has the endpoint's address")
    }

    /// A machine without the endpoint's address.
    fn other(&self) -> Result<String> {
        let owner = self.balancer()?;
        self.machines("")?.into_iter().find(|name| *name != owner).context("the lab has one machine")
    }

    /// The leader of etcd, or one of its followers.
    fn etcd_member(&self, leader: bool) -> Result<String> {
        let members = self.machines("etcd")?;
        let nodes: Vec<String> = members.iter().map(|name| format!("{}/{name}", self.name)).collect();
        let is_leader = |reply: &&Value| reply["reply"]["member"]["is_leader"] == leader;
        let deadline = Instant::now() + super::RECOVERY_TIMEOUT;
        loop {
            // Busy members may not answer in time.
            let replies = json_of(&["etcd", "status", "--node", &nodes.join(",")])?;
            let found = replies.as_array().into_iter().flatten().find(is_leader);
            match found.and_then(|reply| reply["machine"].as_str()) {
                Some(name) => return Ok(name.to_owned()),
                None if Instant::now() > deadline => bail!("finding etcd's leader in {replies}"),
                None => sleep(Duration::from_secs(1)),
            }
        }
    }

    pub fn machine(&self, order: &str, machine: &str) -> Result<()> {
        self.touch(machine);
        quiet(&mut slipway(&["lab", "machine", order, &format!("{}/{machine}", self.name)])?)
    }

    /// `args` are a machine and its fault.
    fn fault(&self, args: &[&str]) -> Result<()> {
        let (machine, fault) = args.split_first().context("no machine")?;
        self.touch(machine);
        let machine = format!("{}/{machine}", self.name);
        quiet(&mut slipway(&[&["lab", "fault", &machine], fault].concat())?)
    }

    fn partition(&self, groups: &str) -> Result<()> {
        quiet(&mut slipway(&["lab", "fault", &self.name, "--partition", groups])?)
    }

    fn service(&self, order: &[&str], machine: &str) -> Result<()> {
        let machine = format!("{}/{machine}", self.name);
        quiet(&mut slipway(&[&["services"], order, &["--node", &machine]].concat())?)
    }

    /// Clears all faults and starts the machines that are off.
    pub fn repair(&self) -> Result<()> {
        quiet(&mut slipway(&["lab", "fault", &self.name, "--clear"])?)?;
        let status = self.status()?;
        for machine in status["machines"].as_array().into_iter().flatten() {
            if machine["power"]["power"] == "off" {
                self.machine("start", machine["name"].as_str().unwrap_or_default())?;
            }
        }
        Ok(())
    }

    /// After a cut link, a member needs some seconds to join. Until then, the next event would cost the quorum.
    pub fn wait_for_etcd(&self) -> Result<()> {
        let machines: Vec<String> =
            self.machines("")?.iter().map(|name| format!("{}/{name}", self.name)).collect();
        wait::until("three members of etcd have a leader", super::RECOVERY_TIMEOUT, || {
            let replies = json_of(&["etcd", "status", "--node", &machines.join(",")])?;
            let members = replies.as_array().into_iter().flatten();
            ensure!(
                members.filter(|member| member["reply"]["member"]["has_leader"] == true).count() == 3,
                "{replies}"
            );
            Ok(())
        })
    }

    /// Waits until all machines have booted.
    pub fn wait_until_up(&self) -> Result<()> {
        let deadline = Instant::now() + super::RECOVERY_TIMEOUT;
        loop {
            let status = self.status()?;
            let machines = status["machines"].as_array().into_iter().flatten();
            let down: Vec<&str> = machines
                .filter(|machine| machine["power"]["power"] != "on" || machine["boot"]["up"].is_null())
                .filter_map(|machine| machine["name"].as_str())
                .collect();
            if down.is_empty() {
                return Ok(());
            }
            if Instant::now() > deadline {
                bail!("{} did not come up", down.join(", "));
            }
            sleep(Duration::from_millis(500));
        }
    }
}
