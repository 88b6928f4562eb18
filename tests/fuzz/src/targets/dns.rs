//! Replies of a name server.

use std::net::IpAddr;

use diagnose::inspect::dns::{Answer, parse};
use memchr::memmem;

const QUERY: &[u8] = b"\x01\x02\x01\0\0\x01\0\0\0\0\0\0\x01a\0\0\x01\0\x01";

pub(super) fn run(input: &[u8]) {
    let Some(Answer::Addresses(found)) = parse(QUERY, input) else { return };
    assert!(input[..2] == QUERY[..2] && input[3] & 0x0f == 0, "a foreign or failed reply has addresses");
    assert!(found.iter().all(|address| match address {
        IpAddr::V4(address) => memmem::find(input, &address.octets()).is_some(),
        IpAddr::V6(address) => memmem::find(input, &address.octets()).is_some(),
    }));
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let mut reply = [
        QUERY,
        b"\xc0\x0c\0\x01\0\x01\0\0\0\x09\0\x04\x0a\0\0\x05\x01a\0\0\x1c\0\x01\0\0\0\x09\0\x10",
        &[0xfd; 16],
    ]
    .concat();
    reply[7] = 2;
    assert!(matches!(parse(QUERY, &reply), Some(Answer::Addresses(found)) if found.len() == 2));
    vec![reply]
}
