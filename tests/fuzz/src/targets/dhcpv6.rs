//! Options in the reply of a DHCPv6 server.

use net::network::dhcpv6::parse;

pub(super) fn run(input: &[u8]) {
    assert!(parse(input, b"me").is_none_or(|lease| (1..=86_400).contains(&lease.renew_after.as_secs())));
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let reply =
        [&b"\0\x01\0\x02me\0\x02\0\x02it\0\x03\0\x28"[..], &[0; 12], b"\0\x05\0\x18", &[1; 24]].concat();
    assert!(parse(&reply, b"me").is_some());
    vec![reply]
}
