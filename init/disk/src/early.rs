//! What the storage agent shows and asks while it cannot read STATE. Two services without root do the work on the network.

use std::time::Instant;

use node_common::notify::Notifier;
use trust::disk_secret::Greeting;

use crate::record::Record;
use crate::unlock::{self, Request, network};
use crate::{Host, early_config};

pub(super) const OPENING: &str = "opening its disks";

pub(super) struct Early {
    pub host: &'static Host,
    pub notifier: Notifier,
    pub waits_for_mirror_since: Option<Instant>,
    greeting: Greeting,
    is_online: bool,
}

impl Early {
    pub(super) fn new(host: &'static Host) -> Self {
        let greeting = Greeting { state: OPENING.to_owned(), ..Greeting::default() };
        Self {
            host,
            notifier: Notifier::from_environment(),
            waits_for_mirror_since: None,
            greeting,
            is_online: false,
        }
    }

    pub(super) fn go_online(&mut self, record: &Record) {
        if std::mem::replace(&mut self.is_online, true) {
            return;
        }
        // A config disk repairs the network of a machine that has moved while it was off.
        let configs = [
            (self.host.new_config)().map(|config| (config.header.serial, early_config::text(&config))),
            record.config().map(|config| (config.header.serial, record.config.clone())),
        ];
        let Some((_, config)) = configs.into_iter().flatten().max_by_key(|(serial, _)| *serial) else {
            return tracing::error!("the disk has no readable network settings: attach a config disk");
        };
        if let Err(error) = network::request(config, record.nic.clone()) {
            tracing::error!(%error, "starting the network");
        }
        self.greet(self.greeting.clone());
    }

    /// `state` continues "the machine is".
    pub(super) fn status(&mut self, state: &str) {
        self.notifier.status(state);
        self.greet(Greeting { state: state.to_owned(), ..Greeting::default() });
    }

    pub(super) fn problem(&mut self, state: &str, challenge: Option<String>) {
        self.notifier.problem(state);
        self.greet(Greeting { state: state.to_owned(), is_stuck: true, challenge });
    }

    fn greet(&mut self, greeting: Greeting) {
        self.greeting = greeting;
        if self.is_online
            && let Err(error) = unlock::ask::<()>(&Request::Greet(self.greeting.clone()))
        {
            tracing::warn!(error, "showing the machine's state on the network");
        }
    }
}
