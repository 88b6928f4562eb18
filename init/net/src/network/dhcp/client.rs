//! The DHCP client's decisions (RFC 2131, figure 5), without sockets and clocks.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use super::message::{Identity, Reply, ReplyKind, Request};
use crate::network::lease::Lease;

/// Servers often answer only seconds after a switch has enabled the port, so the first messages follow one another
/// quickly.
const FIRST_DELAY: Duration = Duration::from_secs(1);
const LONGEST_DELAY: Duration = Duration::from_secs(16);
/// Requests to a server that made an offer, before the client asks all servers again.
const REQUESTS_MAX: u32 = 4;
/// Between requests for a longer lease. RFC 2131 has a minute, but then one lost packet can end a short lease.
const EXTEND_DELAY_MIN: Duration = Duration::from_secs(10);
const LIFETIME_MIN: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A new or longer lease.
    Leased(Lease),
    /// A server offers another address than the wanted one.
    OtherAddress(Ipv4Addr),
    /// The server does not extend the lease.
    Refused { server: Ipv4Addr },
    /// No server has extended the lease in time.
    Expired,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum To {
    /// All servers, from a machine without an address.
    Broadcast,
    /// All servers, from the leased address.
    BroadcastFrom(Ipv4Addr),
    Server {
        from: Ipv4Addr,
        server: Ipv4Addr,
    },
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Send(Vec<u8>, To),
    /// Until a reply arrives or this time has come.
    Receive(Instant),
    /// No reply can arrive until then.
    Sleep(Instant),
    Report(Event),
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum State {
    Discovering,
    Requesting { address: Ipv4Addr, server: Ipv4Addr },
    Bound(Bound),
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Bound {
    address: Ipv4Addr,
    server: Ipv4Addr,
    renew: Instant,
    rebind: Instant,
    end: Instant,
}

#[derive(Debug)]
pub(super) struct Client {
    identity: Identity,
    /// Other offers are refused.
    wanted: Option<Ipv4Addr>,
    state: State,
    transaction: u32,
    /// Messages of this state.
    sent: u32,
    /// When the next message is due.
    due: Instant,
    /// When the machine began to ask. Servers in a pair answer for one another if a client has waited long.
    since: Instant,
    /// A request has the same number as the discovery before it.
    seconds: u16,
}

impl Client {
    /// Clients with different random numbers spread their messages over time.
    pub(super) fn new(identity: Identity, wanted: Option<Ipv4Addr>, random: u32, now: Instant) -> Self {
        Self {
            identity,
            wanted,
            state: State::Discovering,
            transaction: random,
            sent: 0,
            due: now,
            since: now,
            seconds: 0,
        }
    }

    pub(super) fn mac(&self) -> [u8; 6] {
        self.identity.mac
    }

    pub(super) fn step(&mut self, now: Instant) -> Step {
        if let State::Bound(bound) = &self.state
            && now >= bound.end
        {
            self.restart(now, now);
            return Step::Report(Event::Expired);
        }
        if now < self.due {
            return if self.sent == 0 { Step::Sleep(self.due) } else { Step::Receive(self.due) };
        }
        let (request, to) = match &self.state {
            State::Requesting { .. } if self.sent >= REQUESTS_MAX => {
                self.enter(State::Discovering, now);
                return self.step(now);
            }
            State::Discovering => (Request::Discover { wanted: self.wanted }, To::Broadcast),
            State::Requesting { address, server } => {
                (Request::Select { address: *address, server: *server }, To::Broadcast)
            }
            State::Bound(Bound { address, server, rebind, .. }) => {
                let to = match now < *rebind {
                    true => To::Server { from: *address, server: *server },
                    false => To::BroadcastFrom(*address),
                };
                (Request::Extend { address: *address }, to)
            }
        };
        if !matches!(self.state, State::Requesting { .. }) {
            if self.sent == 0 && matches!(self.state, State::Bound(_)) {
                self.since = now;
            }
            let waited = now.saturating_duration_since(self.since).as_secs();
            self.seconds = u16::try_from(waited).unwrap_or(u16::MAX);
        }
        self.due = now + self.delay(now);
        self.sent = self.sent.saturating_add(1);
        Step::Send(request.encode(&self.identity, self.transaction, self.seconds), to)
    }

    /// Until the next message, if there is no reply.
    fn delay(&self, now: Instant) -> Duration {
        match &self.state {
            State::Bound(bound) => {
                let phase = if now < bound.rebind { bound.rebind } else { bound.end };
                let left = phase.saturating_duration_since(now);
                (left / 2).max(EXTEND_DELAY_MIN).min(left)
            }
            _ => {
                let jitter = Duration::from_millis(u64::from(self.transaction % 500));
                (FIRST_DELAY * 2_u32.saturating_pow(self.sent.min(8))).min(LONGEST_DELAY) + jitter
            }
        }
    }

    fn enter(&mut self, state: State, due: Instant) {
        self.state = state;
        self.sent = 0;
        self.due = due;
        self.transaction = self.transaction.wrapping_add(1);
    }

    fn restart(&mut self, now: Instant, due: Instant) {
        self.enter(State::Discovering, due);
        self.since = now;
    }

    pub(super) fn receive(&mut self, message: &[u8], now: Instant) -> Option<Event> {
        let Reply { kind, transaction, mac, lease } = Reply::parse(message)?;
        if transaction != self.transaction || mac != self.identity.mac || self.sent == 0 {
            return None;
        }
        match (&self.state, kind) {
            (State::Discovering, ReplyKind::Offer) => {
                if self.wanted.is_some_and(|wanted| wanted != lease.address) {
                    return Some(Event::OtherAddress(lease.address));
                }
                let (transaction, seconds) = (self.transaction, self.seconds);
                self.enter(State::Requesting { address: lease.address, server: lease.server }, now);
                // The request belongs to the discovery.
                (self.transaction, self.seconds) = (transaction, seconds);
                None
            }
            (State::Requesting { .. } | State::Bound(_), ReplyKind::Ack) => {
                let bound = bound(&lease, now);
                let renew = bound.renew;
                self.enter(State::Bound(bound), renew);
                Some(Event::Leased(lease))
            }
            (State::Requesting { server, .. }, ReplyKind::Nak) if *server == lease.server => {
                let delay = self.delay(now);
                self.enter(State::Discovering, now + delay);
                Some(Event::Refused { server: lease.server })
            }
            // While rebinding, the client asks all servers.
            (State::Bound(bound), ReplyKind::Nak) if bound.server == lease.server || now >= bound.rebind => {
                self.restart(now, now);
                Some(Event::Refused { server: lease.server })
            }
            _ => None,
        }
    }

    /// The message that gives the lease back.
    pub(super) fn release(&mut self, now: Instant) -> Option<(Vec<u8>, To)> {
        let State::Bound(Bound { address, server, .. }) = self.state else { return None };
        self.restart(now, now);
        let request = Request::Release { address, server };
        Some((request.encode(&self.identity, self.transaction, 0), To::Server { from: address, server }))
    }
}

/// Times that are missing or in a wrong order are replaced by those of RFC 2131.
fn bound(lease: &Lease, now: Instant) -> Bound {
    let lifetime = lease.lifetime.max(LIFETIME_MIN);
    let (renew, rebind) = match (lease.renew_after, lease.rebind_after) {
        (Some(renew), Some(rebind)) if !renew.is_zero() && renew < rebind && rebind < lifetime => {
            (renew, rebind)
        }
        _ => (lifetime / 2, lifetime / 8 * 7),
    };
    Bound {
        address: lease.address,
        server: lease.server,
        renew: now + renew,
        rebind: now + rebind,
        end: now + lifetime,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 21);
    const SERVER: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);
    const PARTNER: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 2);
    const OFFER: u8 = 2;
    const ACK: u8 = 5;
    const NAK: u8 = 6;

    /// A client and its clock.
    struct Sim {
        client: Client,
        now: Instant,
    }

    impl Sim {
        fn new() -> Self {
            let now = Instant::now();
            let identity = Identity { mac: [2, 0, 0, 0, 0, 1], host_name: None };
            Self { client: Client::new(identity, Some(ADDRESS), 0, now), now }
        }

        fn bound() -> Self {
            let mut sim = Self::new();
            assert_eq!(sim.next(), Ok(To::Broadcast));
            assert_eq!(sim.reply(OFFER, ADDRESS, SERVER), None);
            assert_eq!(sim.next(), Ok(To::Broadcast));
            assert!(matches!(sim.reply(ACK, ADDRESS, SERVER), Some(Event::Leased(_))));
            sim
        }

        /// The receiver of the next message, or the next report. Waits as long as the client says.
        fn next(&mut self) -> Result<To, Box<Event>> {
            loop {
                match self.client.step(self.now) {
                    Step::Send(_, to) => return Ok(to),
                    Step::Report(event) => return Err(Box::new(event)),
                    Step::Receive(until) | Step::Sleep(until) => {
                        assert!(until > self.now);
                        self.now = until;
                    }
                }
            }
        }

        /// A lease of 80 s.
        fn reply(&mut self, kind: u8, address: Ipv4Addr, server: Ipv4Addr) -> Option<Event> {
            let mut message = vec![0; 236];
            message[..3].copy_from_slice(&[2, 1, 6]);
            message[4..8].copy_from_slice(&self.client.transaction.to_be_bytes());
            message[16..20].copy_from_slice(&address.octets());
            message[28..34].copy_from_slice(&self.client.mac());
            message.extend([99, 130, 83, 99, 53, 1, kind, 51, 4, 0, 0, 0, 80, 54, 4]);
            message.extend(server.octets());
            self.client.receive(&message, self.now)
        }
    }

    #[test]
    fn the_lease_is_renewed_at_its_server_and_then_at_all_servers() {
        let mut sim = Sim::bound();
        let begin = sim.now;
        assert_eq!(sim.next(), Ok(To::Server { from: ADDRESS, server: SERVER }));
        assert_eq!(sim.now - begin, Duration::from_secs(40));
        while let to @ (To::Server { .. } | To::BroadcastFrom(_)) = sim.next().unwrap() {
            if to == To::BroadcastFrom(ADDRESS) {
                break;
            }
        }
        assert_eq!(sim.now - begin, Duration::from_secs(70));
        assert!(matches!(sim.reply(ACK, ADDRESS, PARTNER), Some(Event::Leased(_))));
        assert_eq!(sim.next(), Ok(To::Server { from: ADDRESS, server: PARTNER }));
    }

    #[test]
    fn an_expired_lease_is_reported_and_asked_for_again() {
        let mut sim = Sim::bound();
        let begin = sim.now;
        let expired = loop {
            if let Err(event) = sim.next() {
                break event;
            }
        };
        assert_eq!((*expired, sim.now - begin), (Event::Expired, Duration::from_secs(80)));
        assert_eq!(sim.next(), Ok(To::Broadcast));
    }

    #[test]
    fn only_the_server_of_the_lease_can_refuse_its_renewal() {
        let mut sim = Sim::bound();
        assert_eq!(sim.reply(NAK, ADDRESS, SERVER), None, "nothing was asked");
        sim.next().unwrap();
        assert_eq!(sim.reply(NAK, ADDRESS, PARTNER), None);
        assert_eq!(sim.reply(NAK, ADDRESS, SERVER), Some(Event::Refused { server: SERVER }));
        assert_eq!(sim.next(), Ok(To::Broadcast));
    }

    #[test]
    fn an_offer_of_another_address_is_reported_and_not_accepted() {
        let mut sim = Sim::new();
        sim.next().unwrap();
        let other = Ipv4Addr::new(10, 77, 0, 99);
        assert_eq!(sim.reply(OFFER, other, PARTNER), Some(Event::OtherAddress(other)));
        assert_eq!(sim.client.state, State::Discovering);
        assert_eq!(sim.reply(OFFER, ADDRESS, SERVER), None);
        assert_eq!(sim.client.state, State::Requesting { address: ADDRESS, server: SERVER });
    }

    #[test]
    fn a_server_that_offers_and_then_disappears_does_not_keep_the_client() {
        let mut sim = Sim::new();
        sim.next().unwrap();
        sim.reply(OFFER, ADDRESS, SERVER);
        for _ in 0..=REQUESTS_MAX {
            sim.next().unwrap();
        }
        assert_eq!(sim.client.state, State::Discovering);
    }

    #[test]
    fn servers_learn_how_long_a_client_has_waited() {
        let mut sim = Sim::new();
        for _ in 0..5 {
            sim.next().unwrap();
        }
        assert_eq!(u64::from(sim.client.seconds), (1 + 2 + 4 + 8));
        let seconds = sim.client.seconds;
        sim.reply(OFFER, ADDRESS, SERVER);
        sim.now += Duration::from_secs(3);
        sim.next().unwrap();
        assert_eq!(sim.client.seconds, seconds, "a request has the number of its discovery");
    }
}
