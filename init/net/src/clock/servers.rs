//! The time servers of a machine: addresses and DNS names.

use std::net::{IpAddr, ToSocketAddrs};
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::Duration;

use machine_config::machine::Network;
use machine_config::time_server;

use crate::links;

/// The C library tries each name server for longer, and services wait for the time.
const DNS_TIMEOUT: Duration = Duration::from_secs(1);
const PORT: u16 = 123;

/// The list for the clock agent. `found` are the addresses of the config, or else of the DHCP lease.
pub fn servers(network: &Network, found: &[IpAddr]) -> Vec<String> {
    let names = network.time_server_names.iter().cloned();
    // Configured names replace the servers of the lease.
    let found = if network.time_server_names.is_empty() { found } else { &network.time_servers };
    found.iter().map(ToString::to_string).chain(names).collect()
}

/// Reads the list. Without one, there is a default, about which no alarm is raised.
pub(super) fn parse(list: &str) -> Vec<String> {
    match list.lines().map(str::to_owned).collect::<Vec<_>>() {
        none if none.is_empty() => vec![time_server::DEFAULT.to_owned()],
        servers => servers,
    }
}

/// Finds the address of a server.
///
/// No DNSSEC: its signatures could not be checked before the time is known. A forged reply is limited like a forged time.
pub(super) fn resolve(server: &str) -> Result<IpAddr, String> {
    if let Ok(address) = server.parse() {
        return Ok(address);
    }
    let (sender, receiver) = sync_channel(1);
    let name = server.to_owned();
    // The thread ends by itself after the timeouts of the C library.
    thread::spawn(move || {
        let found = (name.as_str(), PORT).to_socket_addrs();
        let first = found.map(|found| found.map(|found| found.ip()).min_by_key(|it| links::preference(*it)));
        // A failure means that the receiver has stopped waiting.
        let _ = sender.send(first);
    });
    match receiver.recv_timeout(DNS_TIMEOUT) {
        Ok(Ok(Some(address))) => Ok(address),
        Ok(Ok(None)) => Err("the name has no address".to_owned()),
        Ok(Err(error)) => Err(format!("resolving the name: {error}")),
        Err(_) => Err("resolving the name: no answer in time".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use fixture::config;
    use machine_config::Part;

    use super::*;

    #[test]
    fn configured_names_replace_the_servers_of_the_lease() {
        let leased = [IpAddr::V4(Ipv4Addr::new(10, 77, 0, 9))];
        let mut network = config(Part::Worker).network;
        network.time_servers = Vec::new();
        assert_eq!(servers(&network, &leased), ["10.77.0.9"]);
        network.time_server_names = vec!["ntp.example".to_owned()];
        assert_eq!(servers(&network, &leased), ["ntp.example"]);
        network.time_servers = vec![[10, 77, 0, 1].into()];
        assert_eq!(servers(&network, &network.time_servers), ["10.77.0.1", "ntp.example"]);
    }

    #[test]
    fn a_machine_without_time_servers_has_a_default() {
        assert_eq!(parse(""), [time_server::DEFAULT]);
        assert_eq!(parse("10.77.0.1\nntp.example\n"), ["10.77.0.1", "ntp.example"]);
        assert_eq!(resolve("10.77.0.1"), Ok([10, 77, 0, 1].into()));
    }
}
