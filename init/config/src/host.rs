//! Hosts in URLs, where IPv6 addresses have brackets.

use std::fmt::Display;
use std::net::Ipv6Addr;

/// A name or address, as it stands before a port.
pub fn url_host(host: impl Display) -> String {
    let host = host.to_string();
    if host.parse::<Ipv6Addr>().is_ok() { format!("[{host}]") } else { host }
}

/// Without the brackets of an IPv6 address.
pub fn bare_host(host: &str) -> &str {
    let inside = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    inside.filter(|inside| inside.parse::<Ipv6Addr>().is_ok()).unwrap_or(host)
}

/// The bare host and the port of `HOST[:PORT]`. An IPv6 address without brackets has no port.
pub fn split_port(text: &str) -> (&str, Option<&str>) {
    match text.rsplit_once(':').filter(|(host, _)| host.ends_with(']') || !host.contains(':')) {
        Some((host, port)) => (bare_host(host), Some(port)),
        None => (bare_host(text), None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_an_address_is_no_port() {
        assert_eq!(split_port("[fd00::1]:80"), ("fd00::1", Some("80")));
        assert_eq!(split_port("[fd00::1]"), ("fd00::1", None));
        assert_eq!(split_port("fd00::1:80"), ("fd00::1:80", None));
        assert_eq!(split_port("a.example:80"), ("a.example", Some("80")));
        assert_eq!(["::1", "10.0.0.1"].map(url_host), ["[::1]", "10.0.0.1"]);
    }
}
