//! The bond or VLAN for enrolment.
//!
//! Some sites boot machines in the VLAN that they use later, others in a network without tags. So the machine tries
//! the link of its description and a plain NIC in turns, until the server answers.

use std::path::Path;
use std::time::{Duration, Instant};

use machine_config::link::Link;
use net::network::apply::Links;
use net::network::layout::{Networks, Step};
use net::network::nic::{Hints, candidates};
use net::network::search::Search;
use net::network::{NET_CLASS, observe};

use super::arguments::Arguments;

/// Longer than the 30 s for which spanning tree blocks a port.
const TURN: Duration = Duration::from_secs(45);

pub(super) struct Turns {
    described: Option<Link>,
    hints: Hints,
    /// Empty in the turn of the plain NIC.
    steps: Vec<Step>,
    since: Instant,
}

impl Turns {
    pub(super) fn new(arguments: &Arguments) -> Self {
        // Outside a bond, no other NIC is used than the one that the machine booted from.
        let hints = Hints { configured: arguments.nic, ..Hints::default() };
        Self { described: arguments.link.clone(), hints, steps: Vec::new(), since: Instant::now() }
    }

    pub(super) fn is_over(&self) -> bool {
        self.described.is_some() && self.since.elapsed() > TURN
    }

    /// The server has answered.
    pub(super) fn extend(&mut self) {
        self.since = Instant::now();
    }

    /// Changes to the other link, and returns the search for an address there.
    pub(super) async fn next(&mut self, links: &Links) -> Search {
        let described = self.described.as_ref().filter(|_| self.steps.is_empty()).map(Networks::only);
        self.end(links).await;
        self.since = Instant::now();
        let search = Search::new(self.hints, None, None);
        let nics = observe::nics(Path::new(NET_CLASS));
        let nic = candidates(&nics, self.hints).ok().and_then(|found| found.into_iter().next());
        let (Some(networks), Some(nic)) = (described, nic) else { return search };
        let layout = networks.layout(&nic, &nics, self.hints);
        for error in links.arrange(&layout.steps).await {
            tracing::warn!(%error, "preparing the link for enrolment");
        }
        let interface = layout.main().unwrap_or_default();
        self.steps = layout.steps;
        search.on(interface)
    }

    pub(super) async fn end(&mut self, links: &Links) {
        links.undo(&std::mem::take(&mut self.steps), &[]).await;
    }
}
