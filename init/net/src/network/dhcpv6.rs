//! A DHCPv6 client for one address (RFC 8415). Routes come from router advertisements.

use std::io;
use std::net::{Ipv6Addr, SocketAddrV6};
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use super::nic::Nic;

const SERVERS: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 1, 2);
const CLIENT_PORT: u16 = 546;
const SERVER_PORT: u16 = 547;
const RETRY: Duration = Duration::from_secs(30);

const SOLICIT: u8 = 1;
const ADVERTISE: u8 = 2;
const REQUEST: u8 = 3;
const RENEW: u8 = 5;
const REPLY: u8 = 7;

const CLIENT_ID: u16 = 1;
const SERVER_ID: u16 = 2;
const IA_NA: u16 = 3;
const IA_ADDRESS: u16 = 5;
const OPTION_REQUEST: u16 = 6;
const ELAPSED_TIME: u16 = 8;
/// Each client must request it.
const SOL_MAX_RT: u16 = 82;
/// The ID 1, and no wishes for the times of renewal.
const ASSOCIATION: [u8; 12] = [0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0];

#[derive(Debug, PartialEq, Eq)]
pub struct Lease {
    pub address: Ipv6Addr,
    server: Vec<u8>,
    pub renew_after: Duration,
}

pub(super) struct Dhcpv6 {
    index: u32,
    /// A DUID of the MAC address, so that a reset machine keeps its reservation.
    id: Vec<u8>,
}

impl Dhcpv6 {
    pub(super) fn on(nic: &Nic) -> Self {
        Self { index: nic.index, id: [&[0, 3, 0, 1][..], &nic.mac.0].concat() }
    }

    pub(super) async fn lease(&self, wanted: Option<Ipv6Addr>) -> io::Result<Lease> {
        let offer = self.exchange(SOLICIT, wanted, None).await?;
        self.exchange(REQUEST, Some(offer.address), Some(&offer.server)).await
    }

    /// Extends the lease of `address` as long as the result exists. It has the present problem.
    pub(super) fn keep(self, address: Ipv6Addr) -> watch::Receiver<Option<String>> {
        let (sender, problem) = watch::channel(None);
        tokio::spawn(async move {
            let mut lease = None;
            while !sender.is_closed() {
                let outcome = match self.extend(address, lease).await {
                    Ok(new) if new.address == address => Ok(new),
                    Ok(new) => Err(format!("DHCPv6 assigned {} in place of {address}: reboot", new.address)),
                    Err(error) => Err(format!("extending the DHCPv6 lease of {address}: {error}")),
                };
                sender.send_replace(outcome.as_ref().err().cloned());
                lease = outcome.ok();
                sleep(lease.as_ref().map_or(RETRY, |lease| lease.renew_after)).await;
            }
        });
        problem
    }

    async fn extend(&self, address: Ipv6Addr, old: Option<Lease>) -> io::Result<Lease> {
        if let Some(old) = old
            && let Ok(new) = self.exchange(RENEW, Some(address), Some(&old.server)).await
        {
            return Ok(new);
        }
        // The server may have lost its data, or another one has replaced it.
        self.lease(Some(address)).await
    }

    async fn exchange(
        &self,
        kind: u8,
        address: Option<Ipv6Addr>,
        server: Option<&[u8]>,
    ) -> io::Result<Lease> {
        let socket = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, CLIENT_PORT)).await?;
        let [a, b, c, ..] = node_sys::host::random()?;
        let expected = [if kind == SOLICIT { ADVERTISE } else { REPLY }, a, b, c];
        let address =
            address.map(|address| option(IA_ADDRESS, &[&address.octets(), &[0; 8]])).unwrap_or_default();
        let (mut buffer, mut sent) = ([0; 1500], Ok(0));
        for seconds in [1_u16, 2, 4] {
            let message = [
                vec![kind, a, b, c],
                option(CLIENT_ID, &[&self.id]),
                server.map(|server| option(SERVER_ID, &[server])).unwrap_or_default(),
                option(IA_NA, &[&ASSOCIATION, &address]),
                option(OPTION_REQUEST, &[&SOL_MAX_RT.to_be_bytes()]),
                option(ELAPSED_TIME, &[&((seconds - 1) * 100).to_be_bytes()]),
            ];
            // Fails until the NIC has its link-local address.
            sent = socket
                .send_to(&message.concat(), SocketAddrV6::new(SERVERS, SERVER_PORT, 0, self.index))
                .await;
            let end = Instant::now() + Duration::from_secs(seconds.into());
            while let Ok(length) = timeout_at(end, socket.recv(&mut buffer)).await {
                let reply = buffer.get(..length?).and_then(|reply| reply.strip_prefix(&expected));
                if let Some(lease) = reply.and_then(|reply| parse(reply, &self.id)) {
                    return Ok(lease);
                }
            }
        }
        sent.and(Err(io::Error::other("no server gives an address")))
    }
}

fn option(code: u16, parts: &[&[u8]]) -> Vec<u8> {
    let value = parts.concat();
    [&code.to_be_bytes()[..], &u16::try_from(value.len()).unwrap_or(0).to_be_bytes(), &value].concat()
}

fn values(mut options: &[u8], code: u16) -> impl Iterator<Item = &[u8]> {
    let all = std::iter::from_fn(move || {
        let (&[a, b, c, d], rest) = options.split_first_chunk()?;
        let (value, rest) = rest.split_at_checked(u16::from_be_bytes([c, d]).into())?;
        options = rest;
        Some((u16::from_be_bytes([a, b]) == code).then_some(value))
    });
    all.flatten()
}

pub fn parse(options: &[u8], client: &[u8]) -> Option<Lease> {
    let seconds = |bytes: &[u8], at: usize| {
        Some(u32::from_be_bytes(*bytes.get(at..)?.first_chunk()?)).filter(|it| *it > 0)
    };
    values(options, CLIENT_ID).find(|id| *id == client)?;
    let association = values(options, IA_NA).next()?;
    // A server withdraws an address by the lifetime 0.
    let (address, lifetime) = values(association.get(ASSOCIATION.len()..)?, IA_ADDRESS)
        .find_map(|entry| Some((Ipv6Addr::from(*entry.first_chunk::<16>()?), seconds(entry, 20)?)))?;
    let renew_after = seconds(association, 4).unwrap_or(u32::MAX).min(lifetime / 2).clamp(1, 24 * 3600);
    Some(Lease {
        address,
        server: values(options, SERVER_ID).next()?.to_vec(),
        renew_after: Duration::from_secs(renew_after.into()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn withdrawn_addresses_and_foreign_or_cut_replies_give_no_lease() {
        let entry = |byte, lifetime: u64| option(IA_ADDRESS, &[&[byte; 16], &lifetime.to_be_bytes()]);
        let association = option(IA_NA, &[&ASSOCIATION, &entry(1, 0), &entry(2, 120)]);
        let reply = [option(CLIENT_ID, &[b"me"]), option(SERVER_ID, &[b"it"]), association].concat();
        let lease = Lease {
            address: [2_u8; 16].into(),
            server: b"it".to_vec(),
            renew_after: Duration::from_secs(60),
        };
        assert_eq!(parse(&reply, b"me"), Some(lease));
        assert_eq!(parse(&reply, b"other"), None);
        assert!((0..reply.len()).all(|length| parse(&reply[..length], b"me").is_none()));
    }
}
