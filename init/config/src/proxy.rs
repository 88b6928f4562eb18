//! An HTTP proxy for connections that leave the site.

use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::host::split_port;
use crate::is_default;
use crate::pem::Secret;
use crate::registry::HttpUrl;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Proxy {
    /// The proxy for HTTP and HTTPS.
    #[cfg_attr(feature = "schema", schemars(example = &"http://proxy.example:3128"))]
    pub url: HttpUrl,
    /// Domains (including their subdomains), addresses and subnets that bypass the proxy. The cluster's own are added
    /// automatically.
    #[serde(default, skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(example = ["corp.example", "10.0.0.0/8"]))]
    pub no_proxy: Vec<String>,
    /// The user name for basic authentication.
    #[serde(default, skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(example = &"cluster"))]
    pub username: Option<String>,
    /// The password for basic authentication. It is not sent to load balancers.
    #[serde(default, skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(example = &"s3cret"))]
    pub password: Option<Secret>,
}

impl Proxy {
    /// The URL with the credentials, as `HTTPS_PROXY` has it.
    #[must_use]
    pub fn secret_url(&self) -> String {
        let Some(username) = &self.username else { return self.url.as_str().to_owned() };
        let password = self.password.as_ref().map_or("", Secret::expose);
        self.url.as_str().replacen("://", &format!("://{}:{}@", escape(username), escape(password)), 1)
    }

    /// Whether `no_proxy` names the server, by the rules of Go programs.
    #[must_use]
    pub fn is_bypassed_for(&self, server: &HttpUrl) -> bool {
        let host = split_port(server.host()).0.to_ascii_lowercase();
        self.no_proxy.iter().any(|entry| match (entry.parse::<IpNet>(), host.parse::<IpAddr>()) {
            (Ok(subnet), Ok(address)) => subnet.contains(&address),
            _ => host == *entry || host.ends_with(&format!(".{}", entry.trim_start_matches(['*', '.']))),
        })
    }
}

fn escape(text: &str) -> String {
    let byte = |byte: u8| match byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    text.bytes().map(byte).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_escaped_and_exceptions_match_whole_labels() {
        let text = "url = 'http://p:3128'\nusername = 'a'\npassword = 'b@/ü'\nno-proxy = ['corp.example', '10.0.0.0/8']";
        let proxy: Proxy = toml::from_str(text).unwrap();
        assert_eq!(proxy.secret_url(), "http://a:b%40%2F%C3%BC@p:3128");
        let is_direct = |host| proxy.is_bypassed_for(&format!("https://{host}/a").try_into().unwrap());
        assert_eq!(
            ["s3.corp.example", "10.1.2.3:9000", "mycorp.example", "11.0.0.1"].map(is_direct),
            [true, true, false, false]
        );
    }
}
