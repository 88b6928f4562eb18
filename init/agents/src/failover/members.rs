//! Adds the members of pools to the nodes that get pings.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use machine_config::MachineName;
use machine_config::machine::Cluster;
use node_api::reply::{Member, MemberState, Members};
use node_common::{files, paths};
use tokio::time::sleep;

use super::pings::{Peer, Peers};

const POLL: Duration = Duration::from_secs(5);
const SIZE_MAX: u64 = 2 << 20;

/// Returns at once in a cluster without pools.
pub(super) async fn follow(cluster: &Cluster, peers: &RefCell<Peers>) {
    if cluster.pools.is_empty() {
        return;
    }
    loop {
        // The cluster agent writes the file when the API answers.
        let bytes = files::read(Path::new(paths::MEMBERS), SIZE_MAX).unwrap_or_default();
        if let Ok(Members { members, .. }) = serde_json::from_slice(&bytes) {
            update(cluster, &members, &mut peers.borrow_mut());
        }
        sleep(POLL).await;
    }
}

/// Members that have shut down would count against the majority that has to answer.
fn update(cluster: &Cluster, members: &[Member], peers: &mut Peers) {
    let on = members.iter().filter(|member| member.state != MemberState::Off);
    let on: BTreeMap<_, MachineName> =
        on.filter_map(|it| Some((it.address?, it.name.parse().ok()?))).collect();
    peers
        .retain(|address, peer| on.get(address) == Some(&peer.name) || cluster.machine(&peer.name).is_some());
    for (address, name) in on {
        peers.entry(address).or_insert(Peer { name, is_control_plane: false, missed: None });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_member_at_an_address_does_not_inherit_the_silence() {
        let (cluster, address) = (crate::fixture::with_pool().cluster, [10, 77, 0, 50].into());
        let peer =
            |name: &str| Peer { name: name.parse().unwrap(), is_control_plane: false, missed: Some(9) };
        let mut peers = [(address, peer("old")), ([10, 77, 0, 21].into(), peer("w1"))].into();
        let mut after = |name: &str, state| {
            update(&cluster, &[Member { name: name.to_owned(), address: Some(address), state }], &mut peers);
            peers.values().map(|peer| peer.missed).collect::<Vec<_>>()
        };
        assert_eq!(after("old", MemberState::Silent), [Some(9), Some(9)]);
        assert_eq!(after("new", MemberState::Active), [Some(9), None]);
        assert_eq!(after("new", MemberState::Off), [Some(9)]);
    }
}
