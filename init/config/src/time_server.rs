//! The servers that set a machine's clock.

use std::net::IpAddr;

use serde::Deserialize;

use crate::host::bare_host;
use crate::name::is_domain;

/// Used if neither the config nor the DHCP lease names a server. Talos has the same default.
pub const DEFAULT: &str = "time.cloudflare.com";

/// An SNTP server.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(try_from = "String")]
pub enum TimeServer {
    Address(IpAddr),
    /// A DNS name.
    Name(String),
}

impl TryFrom<String> for TimeServer {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        let name = text.to_ascii_lowercase();
        match bare_host(&text).parse() {
            Ok(address) => Ok(Self::Address(address)),
            Err(_) if is_domain(&name) => Ok(Self::Name(name)),
            Err(_) => Err(format!("{text:?} is neither an IP address nor a DNS name")),
        }
    }
}
