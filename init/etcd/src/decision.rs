//! Decides how an etcd member without data starts, so that it never founds a second cluster.
//!
//! Only other members know whether a cluster exists: this machine may have a new disk. So a cluster is founded only after
//! every other member has answered that it has no data either.

use std::fmt;

use super::control::Member;

/// The state of another member, by its answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Peer {
    /// Also a machine without data if its config names other members.
    Silent,
    /// Has no data, and has never had any.
    Blank,
    /// Has been a member, but its data is gone.
    DataLost,
    /// Runs etcd to found this cluster, which has never had a quorum.
    Founding,
    /// Knows these members. Without a quorum, the list may be old.
    HasData(Vec<Member>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Situation<'a> {
    pub name: &'a str,
    pub peer_url: &'a str,
    /// Whether this machine has been a member.
    pub was_member: bool,
    /// The other machines that the config names as members.
    pub peers: Vec<(&'a str, Peer)>,
    /// The cluster's members, if it has a quorum.
    pub members: Option<Vec<Member>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// Start a new cluster together with the other members.
    Found,
    /// Remove this machine's lost member. Its ID must not be used again, because it may have voted.
    Remove(u64),
    AddLearner,
    /// Start with the cluster's present members.
    Join,
    Wait(Reason),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Reason {
    /// These members may have data.
    NewCluster(Vec<String>),
    /// A quorum is possible with these members.
    Quorum(Vec<String>),
    QuorumLost,
    /// Removing this machine's member could cost the quorum.
    Risk {
        healthy: usize,
        needed: usize,
    },
    /// etcd adds a member only while all of these are healthy.
    Unhealthy(Vec<String>),
    /// etcd adds only one learner at a time.
    Learner(String),
}

pub(super) fn decide(situation: &Situation<'_>) -> Step {
    if let Some(members) = &situation.members {
        return join(situation, members);
    }
    let peers = || situation.peers.iter().map(|(_, peer)| peer);
    let silent = situation.names(|peer| *peer == Peer::Silent);
    let is_without_data = |peer| matches!(peer, &Peer::Silent | &Peer::Blank | &Peer::Founding);
    if !situation.was_member && peers().all(is_without_data) {
        return if silent.is_empty() { Step::Found } else { Step::Wait(Reason::NewCluster(silent)) };
    }
    let lists: Vec<&[Member]> = peers()
        .filter_map(|peer| if let Peer::HasData(members) = peer { Some(members.as_slice()) } else { None })
        .collect();
    let can_return = match lists.as_slice() {
        [] => !silent.is_empty(),
        lists => lists.iter().any(|members| situation.may_have_quorum(members)),
    };
    Step::Wait(if can_return { Reason::Quorum(silent) } else { Reason::QuorumLost })
}

/// The cluster has a quorum without this machine.
fn join(situation: &Situation<'_>, members: &[Member]) -> Step {
    let is_own = |member: &&Member| {
        member.name == situation.name || member.peer_urls.iter().any(|url| url == situation.peer_url)
    };
    let own = members.iter().find(is_own);
    let voters: Vec<&Member> =
        members.iter().filter(|member| !member.is_learner && !is_own(member)).collect();
    let unhealthy: Vec<String> = situation
        .names(|peer| !matches!(peer, Peer::HasData(_)))
        .into_iter()
        .filter(|name| voters.iter().any(|voter| voter.name == *name))
        .collect();
    let Some(own) = own else {
        return match members.iter().find(|member| member.is_learner) {
            Some(learner) => Step::Wait(Reason::Learner(learner.name.clone())),
            None if unhealthy.is_empty() => Step::AddLearner,
            None => Step::Wait(Reason::Unhealthy(unhealthy)),
        };
    };
    if !own.has_started() {
        return Step::Join;
    }
    let (healthy, needed) = (voters.len().saturating_sub(unhealthy.len()), quorum(voters.len()));
    if !own.is_learner && healthy < needed {
        return Step::Wait(Reason::Risk { healthy, needed });
    }
    Step::Remove(own.id)
}

fn quorum(voters: usize) -> usize {
    (voters / 2).saturating_add(1)
}

impl Situation<'_> {
    fn names(&self, is_wanted: impl Fn(&Peer) -> bool) -> Vec<String> {
        let wanted = self.peers.iter().filter(|(_, peer)| is_wanted(peer));
        wanted.map(|(name, _)| (*name).to_owned()).collect()
    }

    /// Whether enough of a cluster's members have data, or are silent and may have some.
    fn may_have_quorum(&self, members: &[Member]) -> bool {
        let without_data = self.names(|peer| !matches!(peer, Peer::Silent | Peer::HasData(_)));
        let voters = || members.iter().filter(|member| !member.is_learner);
        let may_vote =
            voters().filter(|voter| voter.name != self.name && !without_data.contains(&voter.name));
        may_vote.count() >= quorum(voters().count())
    }
}

impl Reason {
    /// Machines that are still booting are no problem.
    pub(super) fn is_problem(&self) -> bool {
        !matches!(self, Self::NewCluster(_) | Self::Learner(_))
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NewCluster(silent) => {
                write!(f, "etcd waits for {}: a new cluster needs all of its members", silent.join(", "))
            }
            Self::Quorum(silent) if silent.is_empty() => {
                f.write_str("etcd has no data here and waits until the other members have a quorum")
            }
            Self::Quorum(silent) => write!(
                f,
                "etcd has no data here and waits for a quorum of the other members: no answer from {}",
                silent.join(", ")
            ),
            Self::QuorumLost => f.write_str(
                "etcd has lost its quorum, because too few members have data: \
                 run `slipway etcd recover` for a member that has data, or `slipway etcd restore FILE`",
            ),
            Self::Risk { healthy, needed } => write!(
                f,
                "this machine's lost etcd member is not replaced yet, because the cluster could lose its quorum: \
                 {healthy} other members are healthy, {needed} are needed"
            ),
            Self::Unhealthy(names) => write!(
                f,
                "this machine joins etcd when all members are healthy: repair or remove {}",
                names.join(", ")
            ),
            Self::Learner(name) if name.is_empty() => {
                f.write_str("etcd waits until another new member has been promoted")
            }
            Self::Learner(name) => write!(f, "etcd waits until the new member {name} has been promoted"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// A machine's disk when it is switched on.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    enum Disk {
        Blank,
        /// Only etcd's data is gone.
        DataLost,
        Data,
    }

    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
    enum ClusterKind {
        Old,
        New,
    }

    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    enum Machine {
        Off,
        Waiting,
        /// Runs etcd as the member with this ID.
        Member(ClusterKind, u64),
    }

    /// Machines that start etcd by [`decide`], with a simple model of etcd's membership.
    struct World {
        disks: Vec<Disk>,
        /// How many machines each machine's config names. They are the first ones.
        named: Vec<usize>,
        machines: Vec<Machine>,
        clusters: BTreeMap<ClusterKind, Vec<Member>>,
        next_id: u64,
    }

    fn name(machine: usize) -> String {
        format!("etcd{machine}")
    }

    fn member(machine: usize, has_started: bool) -> Member {
        Member {
            id: machine as u64,
            name: name(machine),
            peer_urls: vec![name(machine)],
            client_urls: if has_started { vec![name(machine)] } else { vec![] },
            is_learner: false,
        }
    }

    impl World {
        /// The first machines are the `members` of the old cluster. Only `updated` of them have a config that also
        /// names the new machines.
        fn new(disks: &[Disk], members: usize, updated: usize) -> Self {
            let old = (0..members).map(|machine| member(machine, true)).collect();
            let named = |machine| if (updated..members).contains(&machine) { members } else { disks.len() };
            Self {
                disks: disks.to_vec(),
                named: (0..disks.len()).map(named).collect(),
                machines: vec![Machine::Off; disks.len()],
                clusters: [(ClusterKind::Old, old)].into(),
                next_id: 100,
            }
        }

        fn has_quorum(&self, kind: ClusterKind) -> bool {
            let Some(members) = self.clusters.get(&kind) else { return false };
            let is_up = |member: &&Member| self.machines.contains(&Machine::Member(kind, member.id));
            let voters: Vec<&Member> = members.iter().filter(|member| !member.is_learner).collect();
            voters.iter().copied().filter(is_up).count() >= quorum(voters.len())
        }

        /// The answer of `machine` to one with `named` members in its config.
        fn peer(&self, machine: usize, named: usize) -> Peer {
            let kind = match (self.machines[machine], self.disks[machine]) {
                (Machine::Off, _) => return Peer::Silent,
                (Machine::Waiting, Disk::DataLost) => return Peer::DataLost,
                (Machine::Waiting, _) if self.named[machine] != named => return Peer::Silent,
                (Machine::Waiting, _) => return Peer::Blank,
                (Machine::Member(kind, _), _) => kind,
            };
            let members = &self.clusters[&kind];
            if members.len() == named && !members.iter().any(Member::has_started) {
                return Peer::Founding;
            }
            // Copying the list only when it counts makes the test faster.
            Peer::HasData(if self.has_quorum(kind) { vec![] } else { members.clone() })
        }

        fn switch_on(&mut self, machine: usize) {
            self.machines[machine] = match self.disks[machine] {
                Disk::Data => Machine::Member(ClusterKind::Old, machine as u64),
                Disk::Blank | Disk::DataLost => Machine::Waiting,
            };
        }

        /// Lets every waiting machine decide until all wait for good reasons. Returns the last reasons to wait.
        fn settle(&mut self) -> Vec<Reason> {
            loop {
                let (mut reasons, mut changed) = (Vec::new(), false);
                for machine in 0..self.machines.len() {
                    if self.machines[machine] == Machine::Waiting {
                        match self.step(machine) {
                            Step::Wait(reason) => reasons.push(reason),
                            step => {
                                self.perform(machine, &step);
                                changed = true;
                            }
                        }
                    }
                    self.publish();
                }
                if !changed {
                    return reasons;
                }
            }
        }

        fn step(&self, machine: usize) -> Step {
            let named = self.named[machine];
            let names: Vec<String> = (0..named).map(name).collect();
            let running =
                [ClusterKind::Old, ClusterKind::New].into_iter().find(|kind| self.has_quorum(*kind));
            decide(&Situation {
                name: &names[machine],
                peer_url: &names[machine],
                was_member: self.disks[machine] == Disk::DataLost,
                peers: (0..named)
                    .filter(|other| *other != machine)
                    .map(|other| (names[other].as_str(), self.peer(other, named)))
                    .collect(),
                members: running.map(|kind| self.clusters[&kind].clone()),
            })
        }

        fn perform(&mut self, machine: usize, step: &Step) {
            let named = self.named[machine];
            let running = if self.has_quorum(ClusterKind::Old) { ClusterKind::Old } else { ClusterKind::New };
            let members = self
                .clusters
                .entry(running)
                .or_insert_with(|| (0..named).map(|machine| member(machine, false)).collect());
            let own = members.iter().position(|member| member.peer_urls == [name(machine)]);
            match step {
                Step::Found => self.machines[machine] = Machine::Member(ClusterKind::New, machine as u64),
                Step::Remove(id) => members.retain(|member| member.id != *id),
                Step::AddLearner => {
                    assert_eq!(own, None);
                    let is_up =
                        |member: &Member| self.machines.contains(&Machine::Member(running, member.id));
                    assert!(members.iter().all(|member| is_up(member) && !member.is_learner), "etcd refuses");
                    self.next_id += 1;
                    let (id, name) = (self.next_id, String::new());
                    members.push(Member { id, name, is_learner: true, ..member(machine, false) });
                }
                Step::Join => {
                    let own = &mut members[own.unwrap()];
                    // The agent promotes it.
                    *own = Member { id: own.id, ..member(machine, true) };
                    self.machines[machine] = Machine::Member(running, own.id);
                }
                Step::Wait(_) => {}
            }
        }

        /// Members of a cluster with a quorum publish their client URLs.
        fn publish(&mut self) {
            if self.has_quorum(ClusterKind::New) {
                let up = self.machines.clone();
                for member in self.clusters.get_mut(&ClusterKind::New).unwrap() {
                    if up.contains(&Machine::Member(ClusterKind::New, member.id)) {
                        member.client_urls = member.peer_urls.clone();
                    }
                }
            }
        }

        fn in_cluster(&self, kind: ClusterKind) -> usize {
            self.machines.iter().filter(|is| matches!(is, Machine::Member(of, _) if *of == kind)).count()
        }
    }

    fn orders(machines: usize) -> Vec<Vec<usize>> {
        if machines == 0 {
            return vec![vec![]];
        }
        let insert = |order: &Vec<usize>, at: usize| {
            let mut order = order.clone();
            order.insert(at, machines - 1);
            order
        };
        orders(machines - 1)
            .iter()
            .flat_map(|order| (0..machines).map(|at| insert(order, at)).collect::<Vec<_>>())
            .collect()
    }

    /// New machines may have been members before, but have no data.
    fn all_disks(machines: usize, members: usize) -> Vec<Vec<Disk>> {
        let with_one_more = |disks: &Vec<Disk>| {
            let possible = [Disk::Blank, Disk::DataLost, Disk::Data];
            let possible = if disks.len() < members { &possible[..] } else { &possible[..2] };
            possible.iter().map(|disk| [disks.as_slice(), &[*disk]].concat()).collect::<Vec<_>>()
        };
        (0..machines).fold(vec![vec![]], |all, _| all.iter().flat_map(with_one_more).collect())
    }

    #[test]
    fn no_power_on_order_founds_a_second_cluster() {
        for (machines, members, updated) in [
            (1, 1, 1),
            (3, 3, 3),
            (5, 5, 5),
            // Machines are added to a cluster, and perhaps not all members have their new config yet.
            (3, 1, 1),
            (3, 1, 0),
            (4, 3, 3),
            (4, 3, 1),
            (4, 3, 0),
            (5, 3, 3),
        ] {
            // Members that do not know the new machines found a cluster without them.
            let founders = if updated == 0 { members } else { machines };
            for disks in all_disks(machines, members) {
                let with_data = disks.iter().filter(|disk| **disk == Disk::Data).count();
                let all_agree = updated == 0 || updated == members;
                let is_new = all_agree && disks[..founders].iter().all(|disk| *disk == Disk::Blank);
                for order in orders(machines) {
                    let mut world = World::new(&disks, members, updated);
                    let mut reasons = Vec::new();
                    for machine in &order {
                        world.switch_on(*machine);
                        reasons = world.settle();
                        assert!(is_new || world.in_cluster(ClusterKind::New) == 0, "{disks:?} {order:?}");
                    }
                    let case =
                        format!("{members} members, {updated} updated, {disks:?} {order:?}: {reasons:?}");
                    if is_new {
                        assert_eq!(world.in_cluster(ClusterKind::New), machines, "{case}");
                    } else if with_data >= quorum(members) {
                        assert_eq!(world.in_cluster(ClusterKind::Old), machines, "{case}");
                    } else {
                        assert_eq!(reasons.len(), machines - with_data, "{case}");
                        let is_lost = |reason: &Reason| *reason == Reason::QuorumLost;
                        assert!(updated != members || reasons.iter().all(is_lost), "{case}");
                    }
                }
            }
        }
    }

    /// The step of etcd0. The others are etcd1 and so on.
    fn step(members: Option<Vec<Member>>, peers: &[Peer]) -> Step {
        let names: Vec<String> = (1..=peers.len()).map(name).collect();
        decide(&Situation {
            name: "etcd0",
            peer_url: "etcd0",
            was_member: false,
            peers: names.iter().map(String::as_str).zip(peers.iter().cloned()).collect(),
            members,
        })
    }

    fn started(machines: std::ops::Range<usize>) -> Vec<Member> {
        machines.map(|machine| member(machine, true)).collect()
    }

    #[test]
    fn a_member_is_not_replaced_while_the_quorum_is_at_risk() {
        let members = started(0..5);
        let (up, down) = (Peer::HasData(members.clone()), Peer::Silent);
        let peers = [up.clone(), up.clone(), up.clone(), down.clone()];
        assert_eq!(step(Some(members.clone()), &peers), Step::Remove(0));
        let risk = step(Some(members), &[up.clone(), up, down.clone(), down]);
        assert_eq!(risk, Step::Wait(Reason::Risk { healthy: 2, needed: 3 }));
    }

    #[test]
    fn members_are_added_one_at_a_time_while_all_others_are_healthy() {
        let mut members = started(1..4);
        let up = Peer::HasData(members.clone());
        let all = [up.clone(), up.clone(), up.clone(), Peer::Blank];
        assert_eq!(step(Some(members.clone()), &all), Step::AddLearner, "etcd4 is new, too");
        let unhealthy = Step::Wait(Reason::Unhealthy(vec!["etcd3".to_owned()]));
        assert_eq!(step(Some(members.clone()), &[up.clone(), up, Peer::Silent, Peer::Blank]), unhealthy);
        members.push(Member { is_learner: true, ..member(4, true) });
        assert_eq!(step(Some(members), &all), Step::Wait(Reason::Learner("etcd4".to_owned())));
    }

    #[test]
    fn new_machines_do_not_count_for_the_quorum_of_the_present_members() {
        let only = Peer::HasData(started(1..2));
        let wait = Step::Wait(Reason::Quorum(vec![]));
        assert_eq!(step(None, &[only, Peer::Blank, Peer::Blank]), wait, "etcd1 elects itself soon");
        let one_of_three = Peer::HasData(started(1..4));
        let lost = Step::Wait(Reason::QuorumLost);
        assert_eq!(step(None, &[one_of_three, Peer::Blank, Peer::Blank, Peer::Silent]), lost);
    }
}
