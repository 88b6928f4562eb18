//! Log forwarding: the table `[log]` of a cluster's description.

use std::net::Ipv6Addr;

use serde::{Deserialize, Serialize};

use crate::host::{split_port, url_host};
use crate::pem::Certificate;

/// Log forwarding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
// `RawLog` has the same keys.
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(!try_from))]
#[serde(deny_unknown_fields, rename_all = "kebab-case", try_from = "RawLog")]
pub struct Log {
    /// A syslog server (RFC 5424): `tcp://HOST:PORT` or `tls://HOST:PORT`.
    #[cfg_attr(feature = "schema", schemars(example = &"tls://logs.example:6514"))]
    pub forward: SyslogServer,
    /// PEM text of the CA that issued the server's certificate. Required for TLS, and only then allowed.
    #[cfg_attr(feature = "schema", schemars(example = crate::pem::EXAMPLE))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<Certificate>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct RawLog {
    forward: SyslogServer,
    #[serde(default)]
    ca: Option<Certificate>,
}

impl TryFrom<RawLog> for Log {
    type Error = &'static str;
    fn try_from(raw: RawLog) -> Result<Self, Self::Error> {
        if raw.forward.tls != raw.ca.is_some() {
            return Err("`ca` is required with a tls:// server, and not allowed with a tcp:// server");
        }
        Ok(Self { forward: raw.forward, ca: raw.ca })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub struct SyslogServer {
    pub tls: bool,
    /// A DNS name or an address.
    pub host: String,
    pub port: u16,
}

impl TryFrom<String> for SyslogServer {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        let wrong = || format!("{text:?} is not tcp://HOST:PORT or tls://HOST:PORT");
        let (scheme, rest) = text.split_once("://").ok_or_else(wrong)?;
        let (host, port) = split_port(rest);
        let tls = match scheme {
            "tcp" => false,
            "tls" => true,
            _ => return Err(wrong()),
        };
        let fits = |c: char| c.is_ascii_alphanumeric() || c == '.' || c == '-';
        if host.is_empty() || !(host.chars().all(fits) || host.parse::<Ipv6Addr>().is_ok()) {
            return Err(wrong());
        }
        let port = port.and_then(|port| port.parse().ok()).filter(|port| *port != 0).ok_or_else(wrong)?;
        Ok(Self { tls, host: host.to_owned(), port })
    }
}

impl From<SyslogServer> for String {
    fn from(server: SyslogServer) -> Self {
        let scheme = if server.tls { "tls" } else { "tcp" };
        format!("{scheme}://{}:{}", url_host(&server.host), server.port)
    }
}
