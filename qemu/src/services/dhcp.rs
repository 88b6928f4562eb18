//! A DHCPv4 server for the reserved addresses of `Network`. It has no pool and no lease database.

use std::net::{IpAddr, Ipv4Addr};

use dhcproto::v4::{DhcpOption, Flags, Message, MessageType, Opcode, OptionCode};
use dhcproto::{Decodable, Decoder, Encodable, Encoder};
use ipnet::Ipv4Net;

use crate::{Host, Mac, Network};

/// A type and at least one byte (RFC 2132, 9.14). ISC dhcpd and Kea ignore clients that send less.
const CLIENT_IDENTIFIER_MIN: usize = 2;
/// Short, so that long test runs include renewals.
const LEASE_SECONDS: u32 = 3600;

#[derive(Debug)]
pub(super) struct Answer {
    pub(super) payload: Vec<u8>,
    pub(super) broadcast: bool,
}

/// The reply to a client's message, if it gets one.
pub(super) fn answer(request: &[u8], network: &Network) -> Option<Answer> {
    let request = Message::decode(&mut Decoder::new(request)).ok()?;
    if request.opcode() != Opcode::BootRequest {
        return None;
    }
    let nic = Mac(request.chaddr().try_into().ok()?);
    let Some(host) = network.host(nic) else {
        tracing::debug!(%nic, "DHCP request of an unknown NIC");
        return None;
    };
    let kind = decide(&request, host, network)?;
    let IpAddr::V4(address) = host.address else { return None };
    let reply = build(&request, kind, (&host.name, address), network.gateway_v4()?);
    let mut payload = Vec::with_capacity(320);
    reply.encode(&mut Encoder::new(&mut payload)).ok()?;
    Some(Answer { payload, broadcast: request.flags().broadcast() })
}

fn decide(request: &Message, host: &Host, network: &Network) -> Option<MessageType> {
    let options = request.opts();
    if let Some(DhcpOption::ClientIdentifier(identifier)) = options.get(OptionCode::ClientIdentifier)
        && identifier.len() < CLIENT_IDENTIFIER_MIN
    {
        return None;
    }
    let addressed_to = match options.get(OptionCode::ServerIdentifier) {
        Some(DhcpOption::ServerIdentifier(server)) => Some(*server),
        _ => None,
    };
    if addressed_to.is_some_and(|server| server != network.gateway) {
        return None;
    }
    match options.msg_type()? {
        MessageType::Discover => Some(MessageType::Offer),
        // Kea drops these (RFC 2131, 4.3.2).
        MessageType::Request if !request.ciaddr().is_unspecified() && addressed_to.is_some() => None,
        MessageType::Request => {
            let wanted = match options.get(OptionCode::RequestedIpAddress) {
                Some(DhcpOption::RequestedIpAddress(address)) => *address,
                _ => request.ciaddr(),
            };
            Some(if wanted == host.address { MessageType::Ack } else { MessageType::Nak })
        }
        MessageType::Inform => Some(MessageType::Ack),
        _ => None,
    }
}

fn build(
    request: &Message,
    kind: MessageType,
    (name, address): (&str, Ipv4Addr),
    network: Ipv4Net,
) -> Message {
    let mut reply = Message::default();
    reply
        .set_opcode(Opcode::BootReply)
        .set_xid(request.xid())
        .set_flags(Flags::from(u16::from(request.flags())))
        .set_chaddr(request.chaddr());
    let informed = request.opts().msg_type() == Some(MessageType::Inform);
    if kind != MessageType::Nak {
        reply.set_siaddr(network.addr());
        reply.set_ciaddr(request.ciaddr());
        if !informed {
            reply.set_yiaddr(address);
        }
    }
    let options = reply.opts_mut();
    options.insert(DhcpOption::MessageType(kind));
    options.insert(DhcpOption::ServerIdentifier(network.addr()));
    if kind == MessageType::Nak {
        return reply;
    }
    if !informed {
        options.insert(DhcpOption::AddressLeaseTime(LEASE_SECONDS));
    }
    options.insert(DhcpOption::SubnetMask(network.netmask()));
    options.insert(DhcpOption::BroadcastAddr(network.broadcast()));
    options.insert(DhcpOption::Router(vec![network.addr()]));
    options.insert(DhcpOption::DomainNameServer(vec![network.addr()]));
    options.insert(DhcpOption::NtpServers(vec![network.addr()]));
    options.insert(DhcpOption::Hostname(name.to_owned()));
    reply
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::network::tests::example;

    fn request(kind: MessageType, mac: [u8; 6], wanted: Option<Ipv4Addr>) -> Vec<u8> {
        let mut message = Message::default();
        message.set_chaddr(&mac).set_flags(Flags::default().set_broadcast());
        message.opts_mut().insert(DhcpOption::MessageType(kind));
        if let Some(wanted) = wanted {
            message.opts_mut().insert(DhcpOption::RequestedIpAddress(wanted));
        }
        message.to_vec().unwrap()
    }

    fn reply(request: &[u8]) -> Option<Message> {
        let answer = answer(request, &example())?;
        Some(Message::decode(&mut Decoder::new(&answer.payload)).unwrap())
    }

    const W1: [u8; 6] = [0x52, 0x54, 0, 0x4d, 0, 2];
    const W1_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 21);

    #[test]
    fn a_known_nic_is_offered_its_own_address_with_router_names_and_time() {
        let offer = reply(&request(MessageType::Discover, W1, None)).unwrap();
        assert_eq!(offer.opts().msg_type(), Some(MessageType::Offer));
        assert_eq!(offer.yiaddr(), W1_ADDRESS);
        let gateway = vec![example().gateway_v4().unwrap().addr()];
        let option = |code| offer.opts().get(code).cloned();
        assert_eq!(option(OptionCode::Router), Some(DhcpOption::Router(gateway.clone())));
        assert_eq!(option(OptionCode::DomainNameServer), Some(DhcpOption::DomainNameServer(gateway.clone())));
        assert_eq!(option(OptionCode::NtpServers), Some(DhcpOption::NtpServers(gateway)));
        assert_eq!(
            option(OptionCode::SubnetMask),
            Some(DhcpOption::SubnetMask(Ipv4Addr::new(255, 255, 255, 0)))
        );
    }

    #[test]
    fn a_request_for_another_address_is_refused_and_for_its_own_granted() {
        let other = reply(&request(MessageType::Request, W1, Some(Ipv4Addr::new(10, 77, 0, 99)))).unwrap();
        assert_eq!(other.opts().msg_type(), Some(MessageType::Nak));
        let own = reply(&request(MessageType::Request, W1, Some(W1_ADDRESS))).unwrap();
        assert_eq!(own.opts().msg_type(), Some(MessageType::Ack));
    }

    #[test]
    fn an_empty_client_identifier_gets_no_reply() {
        let discover = |identifier: &[u8]| {
            let mut message = Message::default();
            message.set_chaddr(&W1);
            message.opts_mut().insert(DhcpOption::MessageType(MessageType::Discover));
            let mut request = message.to_vec().unwrap();
            // Behind the header. The crate writes no empty option.
            let length = u8::try_from(identifier.len()).unwrap();
            request.splice(240..240, [&[61, length], identifier].concat());
            reply(&request)
        };
        assert!(discover(&[]).is_none());
        assert!(discover(&[1]).is_none());
        assert!(discover(&[&[1], &W1[..]].concat()).is_some());
    }

    #[test]
    fn a_renewal_that_names_the_server_gets_no_reply() {
        let renew = |server: Option<Ipv4Addr>| {
            let mut message = Message::default();
            message.set_chaddr(&W1).set_ciaddr(W1_ADDRESS);
            message.opts_mut().insert(DhcpOption::MessageType(MessageType::Request));
            if let Some(server) = server {
                message.opts_mut().insert(DhcpOption::ServerIdentifier(server));
            }
            reply(&message.to_vec().unwrap())
        };
        assert!(renew(Some(example().gateway_v4().unwrap().addr())).is_none());
        assert_eq!(renew(None).unwrap().opts().msg_type(), Some(MessageType::Ack));
    }

    #[test]
    fn unknown_nics_releases_and_requests_to_other_servers_get_no_reply() {
        assert!(reply(&request(MessageType::Discover, [2; 6], None)).is_none());
        assert!(reply(&request(MessageType::Release, W1, None)).is_none());
        let mut message = Message::default();
        message.set_chaddr(&W1);
        message.opts_mut().insert(DhcpOption::MessageType(MessageType::Request));
        message.opts_mut().insert(DhcpOption::ServerIdentifier(Ipv4Addr::new(10, 77, 0, 2)));
        assert!(reply(&message.to_vec().unwrap()).is_none());
    }
}
