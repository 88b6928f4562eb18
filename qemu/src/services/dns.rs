//! A DNS server for the names of `Network` (RFC 1035).
//!
//! The lab has no uplink, so every other name gets NXDOMAIN: resolvers then fail at once instead of retrying.

use std::net::IpAddr;

use crate::Network;

const HEADER: usize = 12;
const TYPE_A: u16 = 1;
const TYPE_AAAA: u16 = 28;
const TYPE_ANY: u16 = 255;
const CLASS_IN: u16 = 1;
/// Addresses do not change while a lab runs.
const TTL_SECONDS: u32 = 60;

const NO_ERROR: u8 = 0;
const FORMAT_ERROR: u8 = 1;
const NAME_ERROR: u8 = 3;
const NOT_IMPLEMENTED: u8 = 4;

struct Question {
    name: String,
    kind: u16,
    class: u16,
    /// The end of the question section.
    end: usize,
}

/// The reply to a query. Other messages get none.
pub(super) fn answer(query: &[u8], network: &Network) -> Option<Vec<u8>> {
    let (header, _) = query.split_first_chunk::<HEADER>()?;
    let [_, _, flags, _, questions_high, questions_low, ..] = *header;
    if flags & 0x80 != 0 {
        return None; // a response
    }
    if flags & 0x78 != 0 {
        return Some(reply(header, &[], NOT_IMPLEMENTED, None));
    }
    if (questions_high, questions_low) != (0, 1) {
        return Some(reply(header, &[], FORMAT_ERROR, None));
    }
    let Some(question) = parse_question(query) else {
        return Some(reply(header, &[], FORMAT_ERROR, None));
    };
    let asked = query.get(HEADER..question.end)?;
    let address = network.resolve(&question.name).filter(|_| question.class == CLASS_IN);
    let record = address.map(|address| match address {
        IpAddr::V4(address) => (TYPE_A, address.octets().to_vec()),
        IpAddr::V6(address) => (TYPE_AAAA, address.octets().to_vec()),
    });
    Some(match record {
        // A known name without a record of this type has an empty answer.
        Some((kind, _)) if question.kind != kind && question.kind != TYPE_ANY => {
            reply(header, asked, NO_ERROR, None)
        }
        Some(_) => reply(header, asked, NO_ERROR, record),
        None => reply(header, asked, NAME_ERROR, None),
    })
}

fn parse_question(query: &[u8]) -> Option<Question> {
    let mut at = HEADER;
    let mut name = String::new();
    loop {
        let length = usize::from(*query.get(at)?);
        at += 1;
        if length == 0 {
            break;
        }
        // A compression pointer is an error too: no name comes before the question.
        if length > 63 || name.len() + length > 253 {
            return None;
        }
        let label = std::str::from_utf8(query.get(at..at + length)?).ok()?;
        if !name.is_empty() {
            name.push('.');
        }
        name.push_str(label);
        at += length;
    }
    let [kind_high, kind_low, class_high, class_low] = *query.get(at..at + 4)?.first_chunk()?;
    Some(Question {
        name,
        kind: u16::from_be_bytes([kind_high, kind_low]),
        class: u16::from_be_bytes([class_high, class_low]),
        end: at + 4,
    })
}

fn reply(header: &[u8; HEADER], asked: &[u8], code: u8, record: Option<(u16, Vec<u8>)>) -> Vec<u8> {
    let [id_high, id_low, flags, ..] = *header;
    let recursion_desired = flags & 1;
    let questions = u8::from(!asked.is_empty());
    let answers = u8::from(record.is_some());
    let mut bytes = vec![id_high, id_low];
    // An authoritative response. It offers recursion, because resolvers distrust servers without it.
    bytes.extend([0x84 | recursion_desired, 0x80 | code]);
    bytes.extend([0, questions, 0, answers, 0, 0, 0, 0]);
    bytes.extend(asked);
    if let Some((kind, address)) = record {
        bytes.extend([0xc0, 0x0c]); // the name of the question
        bytes.extend(kind.to_be_bytes());
        bytes.extend(CLASS_IN.to_be_bytes());
        bytes.extend(TTL_SECONDS.to_be_bytes());
        bytes.extend([0, if kind == TYPE_A { 4 } else { 16 }]);
        bytes.extend(address);
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::tests::example;

    fn query(name: &str, kind: u16) -> Vec<u8> {
        let mut bytes = vec![0x12, 0x34, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        for label in name.split('.') {
            bytes.push(u8::try_from(label.len()).unwrap());
            bytes.extend(label.as_bytes());
        }
        bytes.push(0);
        bytes.extend(kind.to_be_bytes());
        bytes.extend([0, 1]);
        bytes
    }

    #[test]
    fn a_machines_name_has_its_address() {
        let reply = answer(&query("w1", TYPE_A), &example()).unwrap();
        assert_eq!(reply[..2], [0x12, 0x34]);
        assert_eq!((reply[3] & 15, reply[7]), (NO_ERROR, 1));
        assert_eq!(reply[reply.len() - 4..], [10, 77, 0, 21]);
    }

    #[test]
    fn a_known_name_has_no_ipv6_address_but_exists() {
        let reply = answer(&query("api.demo.internal", 28), &example()).unwrap();
        assert_eq!((reply[3] & 15, reply[7]), (NO_ERROR, 0));
    }

    #[test]
    fn any_other_name_does_not_exist() {
        let reply = answer(&query("example.org", TYPE_A), &example()).unwrap();
        assert_eq!((reply[3] & 15, reply[7]), (NAME_ERROR, 0));
    }

    #[test]
    fn malformed_questions_are_format_errors_and_responses_get_no_reply() {
        let full = query("w1", TYPE_A);
        assert_eq!(answer(&full[..full.len() - 1], &example()).unwrap()[3] & 15, FORMAT_ERROR);
        let mut pointer = full[..HEADER].to_vec();
        pointer.extend([0xc0, 0x0c, 0, 1, 0, 1]);
        assert_eq!(answer(&pointer, &example()).unwrap()[3] & 15, FORMAT_ERROR);
        let mut response = full;
        response[2] |= 0x80;
        assert_eq!(answer(&response, &example()), None);
    }
}
