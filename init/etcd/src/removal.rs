//! Removes the member of a machine that leaves the cluster.

use std::net::IpAddr;
use std::thread;
use std::time::Duration;

use super::control::{ControlError, Etcdctl, Member, hex, peer_url};
use super::outcome::{Outcome, text};
use super::server::lead;
use super::status;

/// etcd counts a member only after five seconds of connection, and refuses to remove others until then.
const ATTEMPTS: usize = 10;
const RETRY: Duration = Duration::from_secs(1);

/// A machine without a member stays as it is.
pub(super) fn remove(name: &str, address: IpAddr) -> Outcome<()> {
    let etcdctl = Etcdctl::local();
    let members = etcdctl.members().map_err(text)?;
    let Some(leaving) = find(&members, name, &peer_url(address)) else { return Ok(()) };
    // Without a URL, etcdctl succeeds without a check.
    let is_healthy =
        |member: &Member| member.has_started() && Etcdctl::of(member).run(&["endpoint", "health"]).is_ok();
    if let Some(other) = obstacle(&members, leaving, is_healthy) {
        return Err(format!("{other} is not healthy, and without {name} the quorum is at risk"));
    }
    // A leader that is removed would leave the others without one for an election.
    if status::read().map_err(text)?.leader == leaving.id {
        lead()?;
    }
    let remove = || etcdctl.run(&["member", "remove", &hex(leaving.id)]).map(drop);
    repeat(remove, || thread::sleep(RETRY)).map_err(text)
}

/// Repeats a removal while etcd calls the cluster unhealthy.
fn repeat(remove: impl Fn() -> Result<(), ControlError>, pause: impl Fn()) -> Result<(), ControlError> {
    for _ in 1..ATTEMPTS {
        match remove() {
            Err(ControlError::Failed { why, .. }) if why.contains("unhealthy cluster") => pause(),
            outcome => return outcome,
        }
    }
    remove()
}

/// Another machine may have got the address. A member without a name has never started.
fn find<'a>(members: &'a [Member], name: &str, peer_url: &str) -> Option<&'a Member> {
    let is_at_address = |member: &Member| member.peer_urls.iter().any(|url| url == peer_url);
    members.iter().find(|member| member.name == name || (member.name.is_empty() && is_at_address(member)))
}

/// The member that must be repaired or removed first. A member that does not work can always leave: that only lowers the
/// number of members that a quorum needs.
fn obstacle<'a>(
    members: &'a [Member],
    leaving: &Member,
    is_healthy: impl Fn(&Member) -> bool,
) -> Option<&'a str> {
    if leaving.is_learner || !is_healthy(leaving) {
        return None;
    }
    let mut others = members.iter().filter(|member| !member.is_learner && member.id != leaving.id);
    others.find(|member| !is_healthy(member)).map(|member| member.name.as_str())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    fn member(id: u64, name: &str) -> Member {
        Member {
            id,
            name: name.to_owned(),
            peer_urls: vec![format!("https://10.0.0.{id}:2380")],
            client_urls: vec![],
            is_learner: false,
        }
    }

    #[test]
    fn a_member_is_found_by_its_name_or_before_its_first_start_by_its_address() {
        let members = [member(1, "e1"), member(2, "")];
        let find = |name: &str, address: &str| find(&members, name, address).map(|member| member.id);
        assert_eq!(find("e1", "https://10.0.0.1:2380"), Some(1));
        assert_eq!(find("e2", "https://10.0.0.2:2380"), Some(2));
        assert_eq!(find("old", "https://10.0.0.1:2380"), None, "e1 has got the address of another machine");
    }

    #[test]
    fn a_healthy_member_leaves_only_while_all_others_are_healthy() {
        let mut members = [member(1, "e1"), member(2, "e2"), member(3, "e3")];
        let is_healthy = |member: &Member| member.id != 2;
        assert_eq!(obstacle(&members, &members[0], is_healthy), Some("e2"));
        assert_eq!(obstacle(&members, &members[1], is_healthy), None, "e2 itself leaves");
        assert_eq!(obstacle(&members, &members[0], |_| true), None);
        members[1].is_learner = true;
        assert_eq!(obstacle(&members, &members[0], is_healthy), None, "a learner has no vote");
    }

    #[test]
    fn a_removal_is_repeated_until_a_new_member_counts() {
        let attempts = Cell::new(0);
        let remove_after = |refusals: usize, why: &str| {
            attempts.set(0);
            let remove = || {
                attempts.set(attempts.get() + 1);
                let failed =
                    ControlError::Failed { command: "member remove".to_owned(), why: why.to_owned() };
                if attempts.get() > refusals { Ok(()) } else { Err(failed) }
            };
            repeat(remove, || ()).is_ok()
        };
        assert!(remove_after(5, "etcdserver: unhealthy cluster"));
        assert!(!remove_after(100, "etcdserver: unhealthy cluster"));
        assert_eq!(attempts.get(), ATTEMPTS);
        assert!(!remove_after(1, "etcdserver: member not found"));
    }
}
