//! Contents of hostname, hosts and resolv.conf.

use std::fmt::Write;
use std::net::IpAddr;

use machine_config::PlainConfig;
use machine_config::system::HostName;

/// The limit of glibc and musl.
const RESOLVERS_MAX: usize = 3;

pub(super) fn files(config: &PlainConfig, resolvers: &[IpAddr]) -> [(&'static str, String); 3] {
    [
        ("hostname", format!("{}\n", config.header.machine)),
        ("hosts", hosts(config)),
        ("resolv.conf", resolv_conf(resolvers)),
    ]
}

/// Lists the machines of the config, so that they resolve each other without DNS.
fn hosts(config: &PlainConfig) -> String {
    let mut text = "127.0.0.1 localhost\n::1 localhost\n".to_owned();
    for machine in &config.cluster.machines {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "{} {}", machine.address.first, machine.name);
    }
    for (address, names) in &config.system.hosts {
        let names: Vec<&str> = names.iter().map(HostName::as_str).collect();
        let _ = writeln!(text, "{address} {}", names.join(" "));
    }
    text
}

/// Without loopback addresses, because the kubelet passes this file to pods.
fn resolv_conf(resolvers: &[IpAddr]) -> String {
    let mut text = String::new();
    for resolver in resolvers.iter().filter(|resolver| !resolver.is_loopback()).take(RESOLVERS_MAX) {
        let _ = writeln!(text, "nameserver {resolver}");
    }
    text
}

#[cfg(test)]
mod tests {
    use fixture::config;
    use machine_config::Part;

    use super::*;

    #[test]
    fn hosts_lists_the_clusters_machines() {
        let mut config = config(Part::Worker).plain();
        config.system = toml::from_str("hosts = { '10.0.0.5' = ['NAS', 'nas.example'] }").unwrap();
        let [hostname, hosts, _] = files(&config, &[]);
        assert_eq!(hostname, ("hostname", "w1\n".to_owned()));
        assert!(hosts.1.contains("10.77.0.12 cp1\n"));
        assert!(hosts.1.starts_with("127.0.0.1 localhost\n"));
        assert!(hosts.1.ends_with("\n10.0.0.5 nas nas.example\n"));
    }

    #[test]
    fn resolv_conf_has_three_resolvers_and_no_loopback_address() {
        let resolvers =
            [[127, 0, 0, 53], [1, 0, 0, 1], [1, 0, 0, 2], [1, 0, 0, 3], [1, 0, 0, 4]].map(IpAddr::from);
        let [_, _, (_, text)] = files(&config(Part::Worker).plain(), &resolvers);
        assert_eq!(text, "nameserver 1.0.0.1\nnameserver 1.0.0.2\nnameserver 1.0.0.3\n");
    }
}
