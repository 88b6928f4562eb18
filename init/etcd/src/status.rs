//! The state of this machine's member, and what its alarms mean.

use std::time::Duration;

use node_api::reply::EtcdMember;
use serde::Deserialize;

use super::control::{ControlError, Etcdctl, Member, hex};

/// A quorum that is away for this time is lost. An election or a restart takes less time.
pub(super) const QUORUM_PATIENCE: Duration = Duration::from_secs(30);
/// The alarm for space is only cleared below this share of the quota.
const FULL_PERCENT: u64 = 90;

#[derive(Debug, Deserialize)]
struct Endpoint {
    #[serde(rename = "Status")]
    status: Status,
}

/// The reply of `etcdctl endpoint status`. Fields with the value 0 are left out.
#[derive(Debug, Default, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Status {
    header: Header,
    version: String,
    db_size: u64,
    db_size_in_use: u64,
    db_size_quota: u64,
    pub leader: u64,
    pub is_learner: bool,
    errors: Vec<String>,
}

#[derive(Debug, Default, Clone, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Header {
    member_id: u64,
    revision: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Alarm {
    Space,
    /// The data of the member with this ID differs from the others'. Without an ID, etcd cannot tell which data is right.
    Corrupt(Option<u64>),
}

/// The state of this machine's member.
pub(super) fn read() -> Result<Status, ControlError> {
    read_from(&Etcdctl::local())
}

pub(super) fn read_from(etcdctl: &Etcdctl) -> Result<Status, ControlError> {
    let command = ["endpoint", "status"];
    let endpoints: Vec<Endpoint> = etcdctl.ask(&command)?;
    endpoints
        .into_iter()
        .next()
        .map(|endpoint| endpoint.status)
        .ok_or_else(|| ControlError::Failed { command: command.join(" "), why: "empty reply".to_owned() })
}

impl Status {
    pub(super) fn id(&self) -> u64 {
        self.header.member_id
    }

    pub(super) fn revision(&self) -> u64 {
        self.header.revision
    }

    fn alarms(&self) -> impl Iterator<Item = Alarm> {
        // For example `memberID:10501334649042878790 alarm:NOSPACE `, or `alarm:CORRUPT ` without an ID.
        self.errors.iter().filter_map(|text| {
            let field = |name| text.split_whitespace().find_map(|word| word.strip_prefix(name));
            match field("alarm:")? {
                "NOSPACE" => Some(Alarm::Space),
                "CORRUPT" => Some(Alarm::Corrupt(field("memberID:").and_then(|id| id.parse().ok()))),
                _ => None,
            }
        })
    }

    /// Instructions for the operator, without duplicates.
    pub(super) fn problems(&self) -> Vec<String> {
        let mut problems: Vec<String> = self
            .alarms()
            .map(|alarm| match alarm {
                Alarm::Space => "etcd is full and refuses writes: run `slipway etcd defrag`. If etcd stays full, delete \
                                 objects or raise `quota` of [etcd] in cluster.toml and apply it, and run it again"
                    .to_owned(),
                Alarm::Corrupt(Some(id)) if id == self.id() => {
                    "etcd's data on this machine is corrupt: replace its disk by a blank one, and run \
                     `slipway etcd defrag` when it has rejoined"
                        .to_owned()
                }
                Alarm::Corrupt(Some(id)) => {
                    format!("etcd's data on another member is corrupt (ID {})", hex(id))
                }
                Alarm::Corrupt(None) => "etcd refuses writes: its members have different data, and it cannot tell \
                                         which is right. Restore a snapshot with `slipway etcd restore FILE`"
                    .to_owned(),
            })
            .collect();
        problems.dedup();
        problems
    }

    pub(super) fn lacks_space(&self) -> bool {
        self.alarms().any(|alarm| alarm == Alarm::Space)
    }

    pub(super) fn is_corrupt(&self) -> bool {
        self.alarms().any(|alarm| matches!(alarm, Alarm::Corrupt(_)))
    }

    fn is_full(&self) -> bool {
        self.db_size.saturating_mul(100) >= self.db_size_quota.saturating_mul(FULL_PERCENT)
    }

    /// Whether there are alarms, and the causes of all of them are gone. `states` are those of the members that answer:
    /// one that is full raises the alarm again with the next write.
    pub(super) fn has_only_old_alarms(&self, members: &[Member], states: &[Self]) -> bool {
        let is_old = |alarm| match alarm {
            Alarm::Space => !states.iter().any(Self::is_full),
            Alarm::Corrupt(Some(id)) => !members.iter().any(|member| member.id == id),
            Alarm::Corrupt(None) => false,
        };
        self.alarms().next().is_some() && self.alarms().all(is_old)
    }

    pub(super) fn reply(&self, members: Vec<Member>) -> EtcdMember {
        EtcdMember {
            is_named: members
                .iter()
                .any(|member| member.id == self.id() && super::peer_name::is_named(member)),
            id: hex(self.id()),
            version: self.version.clone(),
            has_leader: self.leader != 0,
            is_leader: self.leader == self.id(),
            is_learner: self.is_learner,
            members: members.into_iter().map(|member| member.name).collect(),
            size_bytes: self.db_size,
            used_bytes: self.db_size_in_use,
            quota_bytes: self.db_size_quota,
            alarms: self.problems(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(errors: &str) -> Status {
        let text = format!(
            r#"[{{"Endpoint":"https://127.0.0.1:2379","Status":{{"header":{{"cluster_id":1,"member_id":17,
            "revision":5}},"version":"3.6.17","dbSize":4096,"leader":17,"raftTerm":2,"dbSizeInUse":2048,
            "dbSizeQuota":8192,"errors":[{errors}]}}}}]"#
        );
        serde_json::from_str::<Vec<Endpoint>>(&text).unwrap().remove(0).status
    }

    #[test]
    fn the_status_is_read_from_etcdctl() {
        let reply = status("").reply(vec![]);
        assert_eq!((reply.id.as_str(), reply.is_leader, reply.is_learner), ("11", true, false));
        assert_eq!((reply.size_bytes, reply.used_bytes, reply.quota_bytes), (4096, 2048, 8192));
        assert!(reply.alarms.is_empty());
    }

    #[test]
    fn alarms_name_the_next_step() {
        let space = "\"memberID:17 alarm:NOSPACE \",\"memberID:18 alarm:NOSPACE \"";
        let problems = status(space).problems();
        assert!(problems.len() == 1 && problems[0].contains("etcd defrag"), "{problems:?}");
        let problems = status("\"memberID:17 alarm:CORRUPT \"").problems();
        assert!(problems[0].contains("replace its disk"), "{problems:?}");
        let problems = status("\"alarm:CORRUPT \"").problems();
        assert!(problems[0].contains("etcd restore"), "{problems:?}");
        assert!(status("\"etcdserver: no leader\"").problems().is_empty());
    }

    #[test]
    fn alarms_are_cleared_only_when_all_causes_are_gone() {
        let member = |id| Member {
            id,
            name: String::new(),
            peer_urls: vec![],
            client_urls: vec![],
            is_learner: false,
        };
        let (space, corrupt) = ("\"memberID:17 alarm:NOSPACE \"", "\"memberID:18 alarm:CORRUPT \"");
        let members = [member(17), member(18)];
        let is_solved = |alarms: &str, members: &[Member]| {
            status(alarms).has_only_old_alarms(members, &[status(alarms), status(alarms)])
        };
        assert!(is_solved(space, &members));
        assert!(!is_solved(corrupt, &members));
        assert!(is_solved(corrupt, &members[..1]));
        assert!(!is_solved("\"alarm:CORRUPT \"", &members));
        assert!(!is_solved(&format!("{space},{corrupt}"), &members));
        assert!(!is_solved("", &members));
        let full = Status { db_size: 8000, ..status(space) };
        assert!(
            !status(space).has_only_old_alarms(&members, &[status(space), full]),
            "another member is full"
        );
    }
}
