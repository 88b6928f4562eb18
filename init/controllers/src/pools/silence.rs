//! Finds the members that have vanished. Pure.
//!
//! Silence counts by this machine's monotonic clock. So neither a wrong date nor a cluster that was off removes a member.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use machine_config::machine::Cluster;
use machine_config::pool;
use node_api::reply::MemberState;

/// As long as Kubernetes waits for a node.
const SILENT_AFTER: Duration = Duration::from_secs(50);

/// A member at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Sighting {
    /// The version of its Lease.
    pub heartbeat: Option<String>,
    pub has_signed_off: bool,
}

#[derive(Debug, Default)]
pub(super) struct Silences {
    /// Since when each member is unchanged.
    members: BTreeMap<String, (Sighting, Instant)>,
    /// When most members of a pool were silent for the last time.
    outages: BTreeMap<String, Instant>,
}

impl Silences {
    pub(super) fn note(&mut self, seen: impl Iterator<Item = (String, Sighting)>, now: Instant) {
        let mut before = std::mem::take(&mut self.members);
        for (name, sighting) in seen {
            let since =
                before.remove(&name).filter(|(old, _)| *old == sighting).map_or(now, |(_, since)| since);
            self.members.insert(name, (sighting, since));
        }
        let mut silent_less_active: BTreeMap<&str, i64> = BTreeMap::new();
        for name in self.members.keys() {
            *silent_less_active.entry(pool_of(name)).or_default() += match self.state(name, now) {
                MemberState::Silent => 1,
                MemberState::Active => -1,
                MemberState::Off => 0,
            };
        }
        self.outages.retain(|pool, _| silent_less_active.contains_key(pool.as_str()));
        let mostly_silent = silent_less_active.into_iter().filter(|(_, count)| *count > 0);
        self.outages.extend(mostly_silent.map(|(pool, _)| (pool.to_owned(), now)));
    }

    pub(super) fn state(&self, member: &str, now: Instant) -> MemberState {
        match self.members.get(member) {
            Some((sighting, _)) if sighting.has_signed_off => MemberState::Off,
            Some((_, since)) if now - *since >= SILENT_AFTER => MemberState::Silent,
            _ => MemberState::Active,
        }
    }

    /// After an outage, each member has the whole time again: the first ones to return must not remove the last.
    pub(super) fn vanished(&self, cluster: &Cluster, now: Instant) -> Vec<String> {
        let has_vanished = |(name, (_, since)): &(&String, &(Sighting, Instant))| {
            let since = self.outages.get(pool_of(name)).map_or(*since, |outage| *since.max(outage));
            now - since
                >= cluster.pool_of(name).map_or(pool::remove_after(), |pool| pool.remove_after).duration()
        };
        self.members.iter().filter(has_vanished).map(|(name, _)| name.clone()).collect()
    }
}

fn pool_of(member: &str) -> &str {
    pool::split(member).unwrap_or_default().0
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A phase has its minutes, and a letter for each member: active, silent or off. Returns how many have vanished.
    fn after(phases: &[(u32, &str)]) -> usize {
        let (mut silences, mut now) = (Silences::default(), Instant::now());
        for members in phases.iter().flat_map(|(minutes, members)| (0..*minutes).map(move |_| members)) {
            now += Duration::from_mins(1);
            let see = |(n, letter)| {
                let heartbeat = (letter == 'a').then(|| format!("{now:?}"));
                (format!("web-{n:016}"), Sighting { heartbeat, has_signed_off: letter == 'o' })
            };
            silences.note(members.char_indices().map(see), now);
        }
        silences.vanished(&fixture::with_pool().cluster, now).len()
    }

    #[test]
    fn members_vanish_after_their_time_but_never_while_most_are_silent() {
        assert_eq!([30, 31].map(|minutes| after(&[(minutes, "aas")])), [0, 1]);
        assert_eq!(after(&[(29, "aas"), (1, "aaa"), (29, "aas")]), 0);
        assert_eq!(after(&[(600, "ass")]), 0);
        assert_eq!([29, 30].map(|minutes| after(&[(600, "sss"), (minutes, "aas")])), [0, 1]);
    }

    #[test]
    fn a_pool_can_shrink_to_nothing_in_order() {
        assert_eq!(after(&[(31, "ooooo")]), 5);
    }
}
