//! The kernel arguments for enrolment.

use machine_config::link::Link;
use machine_config::mac::Mac;
use net::network::boot_nic;
use runtime::http::{Url, url};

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

/// Returns `None` without `slipway.config=`.
pub(super) fn parse(cmdline: &str) -> Option<Result<Arguments, BadUrl>> {
    let text = cmdline.split_ascii_whitespace().find_map(|word| word.strip_prefix("slipway.config="))?;
    let url = url(text).ok_or_else(|| BadUrl(text.chars().take(200).collect()));
    Some(url.map(|url| Arguments { url, nic: boot_nic::parse(cmdline), link: Link::from_cmdline(cmdline) }))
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
