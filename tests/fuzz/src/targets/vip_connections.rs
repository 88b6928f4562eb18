//! The connections of the virtual address: datagrams of peers, and the kernel's table.

use std::net::{IpAddr, Ipv4Addr};

use net::keepalived::tickle::{Connection, established};

const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 77, 0, 100));

pub(super) fn run(input: &[u8]) {
    let table = String::from_utf8_lossy(input);
    let shared = input.chunks(8).chain(input.chunks(20)).filter_map(Connection::decode);
    for connection in shared.chain(established(&table, ADDRESS)) {
        let entry = connection.encode();
        assert_eq!(Connection::decode(&entry), Some(connection));
        assert!(
            connection.tickles(ADDRESS).iter().all(|packet| packet.len() == 20 && packet[..4] == entry[..4])
        );
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let table =
        "0: 64004D0A:192B 05004D0A:C000 01\n1: 0000000000000000FFFF000064004D0A:192B 06004D0A:C001 01";
    assert_eq!(established(table, ADDRESS).count(), 2);
    vec![table.into(), established(table, ADDRESS).flat_map(Connection::encode).collect()]
}
