//! Decides whether a node is lost. Pure.
//!
//! A control plane votes with an annotation on the node's Lease. The vote has the time of the last renewal, so the kubelet's
//! next renewal cancels all votes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use jiff::Timestamp;
use machine_config::MachineName;
use serde::Deserialize;

use super::pings::{Peer, Peers};
use crate::cluster::replies::Metadata;

/// The check by TCP follows, and takes another second.
const SUSPECT_AFTER: Duration = Duration::from_secs(4);
/// For clocks that differ, and for the time between two pings.
const SLACK: Duration = Duration::from_secs(1);
/// Kubelets renew their Lease every 10 s.
const OVERDUE: Duration = Duration::from_secs(12);

#[derive(Debug, Deserialize)]
pub(super) struct Lease {
    pub metadata: Metadata,
    pub spec: LeaseSpec,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct LeaseSpec {
    pub holder_identity: Option<String>,
    pub renew_time: Option<Timestamp>,
}

impl Lease {
    pub(super) fn age(&self, now: Timestamp) -> Option<Duration> {
        Some(Duration::try_from(now.duration_since(self.spec.renew_time?)).unwrap_or_default())
    }

    /// Whether its holder has reached the API although it does not answer pings.
    pub(super) fn is_renewed_during(&self, silence: Duration, now: Timestamp) -> bool {
        self.age(now).is_none_or(|age| age.saturating_add(SLACK) < silence)
    }
}

/// A silent node, as one control plane sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Suspect {
    pub name: MachineName,
    pub address: IpAddr,
    pub silence: Duration,
    /// The other control planes that answer. All must agree.
    pub voters: Vec<MachineName>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Other evidence is missing, or says that the node runs.
    Open,
    /// This control plane adds these annotations.
    Vote(BTreeMap<String, String>),
    Lost,
}

/// Empty if this control plane may be the one that is cut off.
pub(super) fn suspects(peers: &Peers) -> Vec<Suspect> {
    let answers = |peer: &&Peer| peer.silence().is_some_and(|silence| silence < SUSPECT_AFTER / 2);
    let planes = || peers.values().filter(|peer| peer.is_control_plane);
    let voters: Vec<MachineName> = planes().filter(answers).map(|peer| peer.name.clone()).collect();
    // This machine counts, too.
    let is_majority = |answering: usize, all: usize| (answering + 1) * 2 > all + 1;
    let known = peers.values().filter(|peer| peer.missed.is_some()).count();
    if !is_majority(voters.len(), planes().count())
        || !is_majority(peers.values().filter(answers).count(), known)
    {
        return Vec::new();
    }
    let suspect = |(address, peer): (&IpAddr, &Peer)| {
        let silence = peer.silence().filter(|silence| *silence >= SUSPECT_AFTER)?;
        Some(Suspect { name: peer.name.clone(), address: *address, silence, voters: voters.clone() })
    };
    peers.iter().filter_map(suspect).collect()
}

pub(super) fn verdict(own: &MachineName, suspect: &Suspect, lease: &Lease, now: Timestamp) -> Verdict {
    let Some(renewed) = lease.spec.renew_time.filter(|_| !lease.is_renewed_during(suspect.silence, now))
    else {
        return Verdict::Open;
    };
    if suspect.voters.is_empty() {
        // The only control plane has no second opinion, except the Lease.
        let is_overdue = lease.age(now).is_some_and(|age| age >= OVERDUE);
        return if is_overdue { Verdict::Lost } else { Verdict::Open };
    }
    let (key, value) = (|voter: &MachineName| format!("{voter}.slipway/silent-since"), renewed.to_string());
    let has_voted = |voter: &MachineName| lease.metadata.annotations.get(&key(voter)) == Some(&value);
    match (has_voted(own), suspect.voters.iter().all(has_voted)) {
        (false, _) => Verdict::Vote([(key(own), value)].into()),
        (true, true) => Verdict::Lost,
        (true, false) => Verdict::Open,
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use serde_json::json;

    use super::*;

    /// Words like `cp2:0` or `w1:9` with the seconds of silence, or `w1:-` for a node that has never answered.
    fn seen(nodes: &str) -> Vec<Suspect> {
        let peer = |(number, word): (u32, &str)| {
            let (name, seconds) = word.split_once(':').unwrap();
            let missed = seconds.parse().ok().map(|seconds: u32| seconds * 2);
            (
                Ipv4Addr::from_bits(number).into(),
                Peer { name: name.parse().unwrap(), is_control_plane: name.starts_with("cp"), missed },
            )
        };
        suspects(&(1..).zip(nodes.split(' ')).map(peer).collect())
    }

    #[test]
    fn only_a_control_plane_that_hears_the_majority_has_suspects() {
        for (nodes, expected) in [
            ("cp2:0 cp3:0 w1:3 w2:0", ""),
            ("cp2:0 cp3:0 w1:4 w2:0", "w1"),
            ("cp2:9 cp3:0 w1:9 w2:0", "cp2 w1"),
            ("cp2:9 cp3:0", "cp2"),
            ("w1:9 w2:0 w3:- w4:-", "w1"),
            ("cp2:9 cp3:9 w1:0 w2:0 w3:0", ""),
            ("cp2:9 cp3:3 w1:0 w2:0 w3:0", ""),
            ("cp2:0 cp3:0 w1:9 w2:9 w3:9", ""),
            ("cp2:- cp3:- w1:9 w2:0", ""),
            ("cp2:9 w1:0 w2:0", ""),
            ("w1:9", ""),
        ] {
            let names: Vec<String> = seen(nodes).iter().map(|suspect| suspect.name.to_string()).collect();
            assert_eq!(names.join(" "), expected, "{nodes}");
        }
    }

    const RENEWED: &str = "2027-01-01T00:00:00Z";

    fn judge(nodes: &str, age: u64, votes: &[(&str, &str)]) -> Verdict {
        let votes: BTreeMap<String, &str> =
            votes.iter().map(|(voter, time)| (format!("{voter}.slipway/silent-since"), *time)).collect();
        let lease = json!({ "metadata": { "annotations": votes }, "spec": { "renewTime": RENEWED } });
        let now = RENEWED.parse::<Timestamp>().unwrap() + Duration::from_secs(age);
        verdict(&"cp1".parse().unwrap(), &seen(nodes)[0], &serde_json::from_value(lease).unwrap(), now)
    }

    #[test]
    fn a_node_is_lost_when_all_answering_control_planes_have_voted_since_its_last_renewal() {
        let (nodes, old) = ("cp2:0 cp3:0 w1:5 w2:0", "2026-01-01T00:00:00Z");
        let all = ["cp1", "cp2", "cp3"].map(|voter| (voter, RENEWED));
        assert!(matches!(judge(nodes, 6, &[("cp1", old)]), Verdict::Vote(_)));
        assert_eq!(judge(nodes, 6, &all), Verdict::Lost);
        assert_eq!(judge(nodes, 60, &all[..2]), Verdict::Open);
        assert_eq!(judge(nodes, 6, &[all[0], all[1], ("cp3", old)]), Verdict::Open);
        assert_eq!(judge(nodes, 3, &all), Verdict::Open, "the kubelet has renewed it during the silence");
        assert_eq!(judge("cp2:0 cp3:5", 6, &all[..2]), Verdict::Lost);
    }

    #[test]
    fn the_only_control_plane_also_waits_for_a_missed_renewal() {
        assert_eq!(judge("w1:5 w2:0", 11, &[]), Verdict::Open);
        assert_eq!(judge("w1:5 w2:0", 12, &[]), Verdict::Lost);
        assert_eq!(judge("w1:30 w2:0", 12, &[]), Verdict::Open);
    }
}
