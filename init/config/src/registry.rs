//! Container registries: mirrors, private CAs and credentials.

use std::net::Ipv6Addr;

use serde::{Deserialize, Serialize};

use crate::host::split_port;
use crate::pem::{Certificate, Secret};

/// Registries, each host at most once.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(try_from = "Vec<Registry>", into = "Vec<Registry>")]
pub struct Registries(Vec<Registry>);

/// Where to pull a registry's images from, and how to connect to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Registry {
    /// The registry's host as it appears in image names, or `*` for all registries without a section of their own.
    #[cfg_attr(feature = "schema", schemars(example = &"docker.io"))]
    pub host: RegistryHost,
    /// Mirror URLs, which are tried in order before the registry itself. If a mirror needs a CA or credentials, give
    /// it a section of its own.
    #[cfg_attr(feature = "schema", schemars(example = ["https://mirror.example:5000"]))]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mirrors: Vec<HttpUrl>,
    /// PEM text of a CA, trusted in addition to the public ones.
    #[cfg_attr(feature = "schema", schemars(example = crate::pem::EXAMPLE))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<Certificate>,
    /// Credentials for pods without an `imagePullSecret`. They are not allowed with `host = "*"`. If a registry
    /// serves images from a different host than the one in their names, put the credentials in a section for the
    /// serving host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<Credentials>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Credentials {
    #[cfg_attr(feature = "schema", schemars(example = &"node"))]
    pub username: String,
    /// The password. It is only sent to machines that run containerd.
    #[cfg_attr(feature = "schema", schemars(example = &"s3cret"))]
    pub password: Secret,
}

/// A registry as image names have it (`registry.example:5000`), or `*` for all registries without an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub enum RegistryHost {
    Others,
    Host(String),
}

/// `https://HOST[:PORT][/PATH]`, or `http://` for a server without TLS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub struct HttpUrl(String);

impl Registries {
    pub fn iter(&self) -> impl Iterator<Item = &Registry> {
        self.0.iter()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn passwords_mut(&mut self) -> impl Iterator<Item = (&RegistryHost, &mut Secret)> {
        self.0
            .iter_mut()
            .filter_map(|registry| Some((&registry.host, &mut registry.credentials.as_mut()?.password)))
    }

    /// Adds a mirror of every registry, to be tried first.
    pub fn add_mirror(&mut self, mirror: &HttpUrl) {
        if !self.0.iter().any(|registry| registry.host == RegistryHost::Others) {
            let host = RegistryHost::Others;
            self.0.push(Registry { host, mirrors: Vec::new(), ca: None, credentials: None });
        }
        for registry in &mut self.0 {
            registry.mirrors.insert(0, mirror.clone());
        }
    }

    /// The entry of `host`, or else the entry of all others.
    #[must_use]
    pub fn find(&self, host: &str) -> Option<&Registry> {
        let entry = |wanted: &RegistryHost| self.0.iter().find(|registry| registry.host == *wanted);
        entry(&RegistryHost::Host(host.to_owned())).or_else(|| entry(&RegistryHost::Others))
    }
}

impl TryFrom<Vec<Registry>> for Registries {
    type Error = String;
    fn try_from(list: Vec<Registry>) -> Result<Self, String> {
        for (n, registry) in list.iter().enumerate() {
            let host = String::from(registry.host.clone());
            if list.iter().take(n).any(|other| other.host == registry.host) {
                return Err(format!("registry {host:?} is listed twice"));
            }
            if registry.host == RegistryHost::Others && registry.credentials.is_some() {
                return Err("credentials for \"*\" would be sent to every registry: name one host".to_owned());
            }
        }
        Ok(Self(list))
    }
}

impl From<Registries> for Vec<Registry> {
    fn from(registries: Registries) -> Self {
        registries.0
    }
}

impl TryFrom<String> for RegistryHost {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        match text.as_str() {
            "*" => Ok(Self::Others),
            host if is_host(host) => Ok(Self::Host(text)),
            _ => Err(format!("{text:?} is not a registry's HOST[:PORT], or \"*\" for all others")),
        }
    }
}

impl From<RegistryHost> for String {
    fn from(host: RegistryHost) -> Self {
        match host {
            RegistryHost::Others => "*".to_owned(),
            RegistryHost::Host(host) => host,
        }
    }
}

impl HttpUrl {
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    #[must_use]
    pub fn host(&self) -> &str {
        split(&self.0).map_or("", |(host, _)| host)
    }

    /// The absolute path of a resource below this URL.
    #[must_use]
    pub fn path_of(&self, name: &str) -> String {
        format!("{}/{name}", format!("/{}", self.path()).trim_end_matches('/'))
    }

    /// Without the leading slash.
    #[must_use]
    pub fn path(&self) -> &str {
        split(&self.0).map_or("", |(_, path)| path)
    }
}

impl TryFrom<String> for HttpUrl {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        let fits = |c: char| c.is_ascii_alphanumeric() || "._-/".contains(c);
        match split(&text) {
            Some((host, path)) if is_host(host) && path.chars().all(fits) => Ok(Self(text)),
            Some((host, _)) if host.parse::<Ipv6Addr>().is_ok() => {
                Err(format!("{text:?} needs brackets, as in https://[fd00::5]:5000"))
            }
            _ => Err(format!("{text:?} is not https://HOST[:PORT][/PATH] or http://HOST[:PORT][/PATH]")),
        }
    }
}

impl From<HttpUrl> for String {
    fn from(url: HttpUrl) -> Self {
        url.0
    }
}

fn split(url: &str) -> Option<(&str, &str)> {
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"))?;
    Some(rest.split_once('/').unwrap_or((rest, "")))
}

fn is_host(text: &str) -> bool {
    let (name, port) = split_port(text);
    let is_name = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-' || b == b'.');
    (is_name || text.starts_with('[') && name.parse::<Ipv6Addr>().is_ok())
        && port.is_none_or(|port| port.parse::<u16>().is_ok_and(|port| port != 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Deserialize)]
    struct Plan {
        registry: Registries,
    }

    fn parse(text: &str) -> Result<Registries, String> {
        toml::from_str::<Plan>(text).map(|plan| plan.registry).map_err(|error| error.message().to_owned())
    }

    #[test]
    fn a_mirror_uses_the_entry_of_its_own_host() {
        let registries = parse(
            "[[registry]]\nhost = \"hub.example\"\nmirrors = [\"https://mirror.example:5000/v2/hub\"]\n\
             [[registry]]\nhost = \"mirror.example:5000\"\ncredentials = { username = \"u\", password = \"s3cret\" }\n\
             [[registry]]\nhost = \"*\"\nmirrors = [\"http://10.0.0.1:5000\"]",
        )
        .unwrap();
        let mirror = &registries.iter().next().unwrap().mirrors[0];
        assert_eq!((mirror.host(), mirror.path()), ("mirror.example:5000", "v2/hub"));
        assert!(registries.find(mirror.host()).unwrap().credentials.is_some());
        assert_eq!(registries.find("other.example").unwrap().host, RegistryHost::Others);
        assert!(!format!("{registries:?}").contains("s3cret"));
    }

    #[test]
    fn an_added_mirror_is_the_first_of_every_registry() {
        let own = "https://mirror.example";
        let mut registries =
            parse(&format!("[[registry]]\nhost = \"hub.example\"\nmirrors = [\"{own}\"]")).unwrap();
        registries.add_mirror(&"http://10.77.0.1:5000".to_owned().try_into().unwrap());
        let mirrors = |host| -> Vec<&str> {
            registries.find(host).unwrap().mirrors.iter().map(HttpUrl::as_str).collect()
        };
        assert_eq!(mirrors("hub.example"), ["http://10.77.0.1:5000", own]);
        assert_eq!(mirrors("other.example"), ["http://10.77.0.1:5000"]);
    }

    #[test]
    fn wrong_hosts_and_urls_are_refused() {
        for host in
            ["", "https://hub.example", "hub.example/library", "../x", "a:0", "a:b", "Hub.example", "a b"]
        {
            let error = parse(&format!("[[registry]]\nhost = \"{host}\"")).unwrap_err();
            assert!(error.contains("is not a registry"), "{host}: {error}");
        }
        for url in
            ["mirror.example", "ftp://a", "https://", "https://a?x=1", "https://u:p@a", "https://a/\\\""]
        {
            let error =
                parse(&format!("[[registry]]\nhost = \"hub.example\"\nmirrors = [\"{url}\"]")).unwrap_err();
            assert!(error.contains("is not https://"), "{url}: {error}");
        }
    }

    #[test]
    fn duplicate_hosts_and_credentials_for_every_registry_are_refused() {
        let twice = "[[registry]]\nhost = \"hub.example\"\n".repeat(2);
        assert!(parse(&twice).unwrap_err().contains("listed twice"));
        let all = "[[registry]]\nhost = \"*\"\ncredentials = { username = \"u\", password = \"p\" }";
        assert!(parse(all).unwrap_err().contains("every registry"));
    }
}
