//! A pool's member without IPv4, with dnsmasq as its router.

use crate::site::{Host, Running, Site};
use crate::{agent_with, config, plain_dnsmasq};

pub fn slaac(site: &mut Site) {
    let _running = start(site, "fd00:99::/64", &["--dhcp-range=fd00:99::,ra-only"]);
    is_connected(site, "fd00:99::5054:ff:fe4d:21/64");
}

pub fn dhcpv6(site: &mut Site) {
    let _running = start(site, "fd00:99::100/120", &["--dhcp-range=fd00:99::121,fd00:99::121,2m"]);
    is_connected(site, "fd00:99::121/64");
    site.wait("a renewal", |site| {
        site.log("dnsmasq").split_once("DHCPRENEW").is_some_and(|(_, rest)| rest.contains("DHCPREPLY"))
    });
}

fn is_connected(site: &mut Site, address: &str) {
    assert!(site.log("agent").contains(&format!("address={address}")), "{}", site.log("agent"));
    assert!(site.run(Host::Machine, "ip -6 address show eth1").contains(address));
    site.wait("a default route", |site| {
        site.run(Host::Machine, "ip -6 route").contains("default via fe80::")
    });
}

fn start(site: &mut Site, subnet: &str, range: &[&str]) -> [Running; 2] {
    // As PID 1 sets them.
    site.run(Host::Machine, "cd /proc/sys/net/ipv6/conf; echo 1 > all/forwarding; echo 0 > eth1/accept_ra");
    site.run(Host::Server, "ip address add fd00:99::1/64 dev srv0 nodad");
    let router = plain_dnsmasq(site, &[range, &["--enable-ra"]].concat());
    let pool = format!("pools = [{{ name = 'web', subnets = ['{subnet}'], max = 1, remove-after = '30m' }}]");
    let member = config("{ mode = 'none' }\nipv6.prefix-length = 64")
        .replace("10.99.0.21", "::")
        .replace("[header]", "[header]\npool = 'web'");
    [router, agent_with(site, &(member + &pool))]
}
