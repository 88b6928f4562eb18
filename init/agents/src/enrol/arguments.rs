//! The kernel arguments for enrolment.

use std::net::{Ipv4Addr, SocketAddrV4};

use machine_config::link::Link;
use machine_config::mac::Mac;

use crate::network::boot_nic;

const HTTP_PORT: u16 = 80;

/// An HTTP address without a name: there is no DNS before the machine has a config.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Url {
    pub(crate) server: SocketAddrV4,
    pub(crate) path: String,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Arguments {
    pub(super) url: Url,
    /// The NIC that the machine booted from.
    pub(super) nic: Option<Mac>,
    pub(super) link: Option<Link>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the kernel argument slipway.config={0} is not http://ADDRESS[:PORT]/PATH")]
pub struct BadUrl(String);

impl Url {
    /// Another resource of the server.
    pub(super) fn with_path(&self, path: &str) -> Self {
        Self { path: path.to_owned(), ..self.clone() }
    }
}

/// Returns `None` without `slipway.config=`.
pub(super) fn parse(cmdline: &str) -> Option<Result<Arguments, BadUrl>> {
    let text = cmdline.split_ascii_whitespace().find_map(|word| word.strip_prefix("slipway.config="))?;
    let url = url(text).ok_or_else(|| BadUrl(text.chars().take(200).collect()));
    Some(url.map(|url| Arguments { url, nic: boot_nic::parse(cmdline), link: Link::from_cmdline(cmdline) }))
}

pub(crate) fn url(text: &str) -> Option<Url> {
    let rest = text.strip_prefix("http://")?;
    let (host, path) = rest.split_once('/')?;
    let server = match host.parse() {
        Ok(server) => server,
        Err(_) => SocketAddrV4::new(host.parse::<Ipv4Addr>().ok()?, HTTP_PORT),
    };
    let is_plain = path.bytes().all(|byte| byte.is_ascii_graphic());
    is_plain.then(|| Url { server, path: format!("/{path}") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_and_nic_are_kernel_arguments() {
        let text =
            "slipway.root=ab slipway.config=http://10.77.0.1:8080/enrol BOOTIF=01-52-54-00-4D-00-10 quiet\n";
        let found = parse(text).unwrap().unwrap();
        assert_eq!(
            (found.url.server, found.url.path.as_str()),
            ("10.77.0.1:8080".parse().unwrap(), "/enrol")
        );
        assert_eq!(found.nic, Some(Mac([0x52, 0x54, 0, 0x4d, 0, 0x10])));
        let short = parse("slipway.config=http://10.77.0.1/").unwrap().unwrap();
        assert_eq!((short.url.server.port(), short.nic), (80, None));
        assert_eq!(parse("slipway.root=ab panic=10"), None);
    }

    #[test]
    fn other_urls_are_refused() {
        for wrong in ["https://10.77.0.1/", "http://server/enrol", "http://10.77.0.1", "10.77.0.1", ""] {
            assert!(parse(&format!("slipway.config={wrong}")).unwrap().is_err(), "{wrong}");
        }
    }
}
