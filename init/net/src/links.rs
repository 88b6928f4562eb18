//! Links and routes, from /sys and /proc.

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use futures_util::TryStreamExt as _;
use ipnet::IpNet;
use machine_config::families::{Family, Ip as _};
use rtnetlink::packet_route::neighbour::{NeighbourAddress, NeighbourAttribute};

const LINKS: &str = "/sys/class/net";
const IFF_UP: u32 = 1;
/// Bytes of the kernel's `struct __fdb_entry`.
const BRIDGE_ENTRY: usize = 16;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    pub link: String,
    pub gateway: Option<IpAddr>,
}

pub fn names() -> Vec<String> {
    entries(Path::new(LINKS))
}

fn entries(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut names: Vec<String> = entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.sort();
    names
}

fn path(link: &str, file: &str) -> PathBuf {
    Path::new(LINKS).join(link).join(file)
}

pub fn number(link: &str, file: &str) -> Option<u32> {
    let text = fs::read_to_string(path(link, file)).ok()?;
    match text.trim().strip_prefix("0x") {
        Some(digits) => u32::from_str_radix(digits, 16).ok(),
        None => text.trim().parse().ok(),
    }
}

/// The NICs that the machine uses, and whether each has a carrier.
pub fn carriers() -> Vec<(String, bool)> {
    let is_used = |link: &String| {
        path(link, "device").exists() && number(link, "flags").is_some_and(|flags| flags & IFF_UP != 0)
    };
    let with_carrier = |link: String| {
        let has_carrier = number(&link, "carrier") == Some(1);
        (link, has_carrier)
    };
    names().into_iter().filter(is_used).map(with_carrier).collect()
}

pub fn route(to: IpAddr) -> Option<Route> {
    let table = if to.is_ipv4() { "/proc/net/route" } else { "/proc/net/ipv6_route" };
    best_route(&fs::read_to_string(table).ok()?, to)
}

/// The router of the default route.
pub fn gateway(family: Family) -> Option<IpAddr> {
    route(family.unspecified())?.gateway
}

/// Sorts the addresses of a name: those with a route come first, and then IPv4.
pub fn preference(address: IpAddr) -> impl Ord {
    (route(address).is_none(), address.family())
}

fn best_route(table: &str, to: IpAddr) -> Option<Route> {
    let hex = |digits: &str| u32::from_str_radix(digits, 16).ok();
    let v4 = |digits: &str| Some(IpAddr::from(hex(digits)?.to_ne_bytes()));
    let v6 = |digits: &str| Some(IpAddr::from(u128::from_str_radix(digits, 16).ok()?.to_be_bytes()));
    let parse = |line: &str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let (link, network, gateway, metric) = match words[..] {
            [link, network, gateway, _, _, _, metric, mask, ..] if to.is_ipv4() => {
                (link, IpNet::with_netmask(v4(network)?, v4(mask)?), v4(gateway), metric.parse().ok())
            }
            // The kernel lists "no route" as a default route on `lo`.
            [network, length, _, _, gateway, metric, _, _, _, link] if (link, length) != ("lo", "00") => {
                (link, IpNet::new(v6(network)?, hex(length)?.try_into().ok()?), v6(gateway), hex(metric))
            }
            _ => return None,
        };
        let (network, gateway) = (network.ok()?, gateway.filter(|gateway| !gateway.is_unspecified()));
        let rank = (network.prefix_len(), std::cmp::Reverse(metric?));
        network.contains(&to).then(|| (rank, Route { link: link.to_owned(), gateway }))
    };
    table.lines().filter_map(parse).max_by_key(|(rank, _)| *rank).map(|(_, route)| route)
}

/// The host's end of a pod's link. The pod must have answered a packet recently.
pub fn of_pod(pod: IpAddr) -> Option<String> {
    let Route { link, gateway: None } = route(pod)? else { return None };
    let Ok(table) = fs::read(path(&link, "brforward")) else {
        // Some network plugins have a route to each pod.
        return (number(&link, "iflink") != number(&link, "ifindex")).then_some(link);
    };
    let mac = neighbour(pod)?;
    let entry = table.as_chunks::<BRIDGE_ENTRY>().0.iter().find(|entry| entry.starts_with(&mac))?;
    let port = u32::from(u16::from_le_bytes([entry[6], entry[12]]));
    entries(&path(&link, "brif")).into_iter().find(|name| number(name, "brport/port_no") == Some(port))
}

/// The MAC address of a host. `/proc` has none for IPv6.
fn neighbour(host: IpAddr) -> Option<Vec<u8>> {
    let wanted = NeighbourAttribute::Destination(match host {
        IpAddr::V4(host) => NeighbourAddress::Inet(host),
        IpAddr::V6(host) => NeighbourAddress::Inet6(host),
    });
    let all: Vec<_> = node_http::block_on(async {
        let (connection, netlink, _) = rtnetlink::new_connection().ok()?;
        tokio::spawn(connection);
        netlink.neighbours().get().execute().try_collect().await.ok()
    })
    .ok()??;
    all.into_iter()
        .filter(|entry| entry.attributes.contains(&wanted))
        .flat_map(|entry| entry.attributes)
        .find_map(|attribute| match attribute {
            NeighbourAttribute::LinkLayerAddress(mac) => Some(mac),
            _ => None,
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_prefix_and_then_the_lowest_metric_wins() {
        let table = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT
eth1 00000000 02004D0A 0003 0 0 200 00000000 0 0 0
eth0 00000000 01004D0A 0003 0 0 100 00000000 0 0 0
cni0 0001F40A 00000000 0001 0 0 300 00FFFFFF 0 0 0";
        let route = |link: &str, gateway| Some(Route { link: link.to_owned(), gateway });
        assert_eq!(best_route(table, [10, 244, 1, 7].into()), route("cni0", None));
        assert_eq!(best_route(table, [10, 244, 2, 7].into()), route("eth0", Some([10, 77, 0, 1].into())));
    }
}
