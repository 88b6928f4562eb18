//! Shows the state of gateway, DNS and peers on the console, for a machine that operators may not reach.

use std::thread;
use std::time::Duration;

use machine_config::families::{Family, is_link_local};
use net::links;
use node_api::inspect::Check;
use node_common::notify::Notifier;
use runtime::machine;

use super::probe;

const INTERVAL: Duration = Duration::from_secs(30);
/// While nothing answers, so that the problem soon ends with its cause.
const RETRY: Duration = Duration::from_secs(2);
const PEERS: usize = 3;

/// Whether hosts answer, by their names.
#[derive(Debug)]
struct Answers {
    gateway: Option<(String, bool)>,
    peers: Vec<(String, bool)>,
}

impl Answers {
    fn all(&self) -> impl Iterator<Item = &(String, bool)> {
        self.gateway.iter().chain(&self.peers)
    }

    fn is_cut_off(&self) -> bool {
        self.all().next().is_some() && self.all().all(|(_, answers)| !answers)
    }

    /// A single peer that is off does not keep operators from this machine.
    fn is_suspect(&self) -> bool {
        let has_no_peer = !self.peers.is_empty() && self.peers.iter().all(|(_, answers)| !answers);
        has_no_peer || self.gateway.as_ref().is_some_and(|(_, answers)| !answers)
    }

    fn describe(&self, links: &str, dns: &str) -> String {
        let line = |(name, answers): &(String, bool)| {
            format!("{name} {}", if *answers { "answers" } else { "does not answer" })
        };
        let gateway = self.gateway.as_ref().map_or_else(|| "none".to_owned(), line);
        let peers = self.peers.iter().map(line).collect::<Vec<_>>().join(", ");
        format!("{links}; gateway: {gateway}; DNS: {dns}; peers: {peers}")
    }
}

pub(super) fn watch(mut notifier: Notifier) {
    let (mut pause, mut was_suspect) = (INTERVAL, false);
    loop {
        thread::sleep(pause);
        let answers = observe();
        pause = if answers.is_cut_off() { RETRY } else { INTERVAL };
        if answers.is_suspect() {
            let [links, dns] = [Check::Links {}, Check::Dns { name: None }].map(|it| probe::one(&it).text);
            match answers.is_cut_off() {
                true => notifier.problem(&format!("cut off: {}", answers.describe(&links, &dns))),
                false => notifier.status(&answers.describe(&links, &dns)),
            }
        } else if was_suspect {
            notifier.status("the network answers again");
        }
        was_suspect = answers.is_suspect();
    }
}

fn observe() -> Answers {
    // A ping to a link-local address would need its interface.
    let gateway = Family::BOTH.into_iter().find_map(links::gateway).filter(|it| !is_link_local(*it));
    let config = machine::load_plain().ok();
    let peers = config.iter().flat_map(|config| {
        config.cluster.machines.iter().filter(|peer| peer.name != config.header.machine).take(PEERS)
    });
    Answers {
        gateway: gateway.map(|address| (address.to_string(), probe::answers(address))),
        peers: peers
            .map(|peer| (format!("{} {}", peer.name, peer.address.first), probe::answers(peer.address.first)))
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_machine_that_hears_nothing_has_a_problem() {
        let judge = |gateway: Option<bool>, peers: &[bool]| {
            let named = |answers: bool| (String::new(), answers);
            let answers =
                Answers { gateway: gateway.map(named), peers: peers.iter().copied().map(named).collect() };
            (answers.is_suspect(), answers.is_cut_off())
        };
        assert_eq!(judge(Some(true), &[false, true]), (false, false));
        assert_eq!(judge(None, &[]), (false, false));
        assert_eq!(judge(Some(false), &[true]), (true, false));
        assert_eq!(judge(Some(true), &[false]), (true, false));
        assert_eq!(judge(Some(false), &[false]), (true, true));
    }
}
