//! Parses probe arguments. With several targets, one that succeeds is enough.

use std::path::PathBuf;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProbeSpec {
    /// Succeeds on status 200.
    Http(Vec<Url>),
    Https {
        urls: Vec<Url>,
        tls: TlsFiles,
    },
    /// `HOST:PORT`, succeeds when it accepts a connection.
    Tcp(Vec<String>),
    /// Succeeds when it accepts a connection.
    Unix(PathBuf),
    /// Succeeds when the file is not empty.
    File(PathBuf),
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsFiles {
    pub authority: PathBuf,
    /// Certificate and key.
    pub client: Option<(PathBuf, PathBuf)>,
    pub token: Option<PathBuf>,
    /// The server name in the certificate. Default: the URL's host.
    pub name: Option<String>,
    /// Files to read into the page cache while waiting.
    pub read_meanwhile: Vec<PathBuf>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Url {
    pub host: String,
    pub port: u16,
    pub path: String,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpecError {
    #[error("{0:?} is not a kind of probe: use http, https, tcp, unix or file")]
    Kind(String),
    #[error("probe {0} needs {1}")]
    Targets(&'static str, &'static str),
    #[error("{url:?} is not of the form {scheme}://HOST[:PORT]/PATH")]
    Url { url: String, scheme: &'static str },
    #[error("{0} is not an option of probe https, or has no value")]
    Option(String),
}

impl ProbeSpec {
    /// Parses `KIND TARGET… [--ca FILE] [--cert FILE --key FILE] [--token FILE] [--host NAME]
    /// [--read-meanwhile FILE]…`.
    pub fn parse(arguments: &[String]) -> Result<Self, SpecError> {
        let (kind, rest) = arguments.split_first().ok_or_else(|| SpecError::Kind(String::new()))?;
        match kind.as_str() {
            "http" => Ok(Self::Http(urls("http", 80, rest)?)),
            "https" => {
                let (targets, tls) = tls_options(rest)?;
                Ok(Self::Https { urls: urls("https", 443, &targets)?, tls })
            }
            "tcp" if rest.is_empty() => Err(SpecError::Targets("tcp", "one or more HOST:PORT")),
            "tcp" => Ok(Self::Tcp(rest.to_vec())),
            "unix" => Ok(Self::Unix(only("unix", rest)?)),
            "file" => Ok(Self::File(only("file", rest)?)),
            other => Err(SpecError::Kind(other.to_owned())),
        }
    }
}

fn only(kind: &'static str, rest: &[String]) -> Result<PathBuf, SpecError> {
    match rest {
        [path] => Ok(path.into()),
        _ => Err(SpecError::Targets(kind, "one PATH")),
    }
}

fn urls(scheme: &'static str, default_port: u16, texts: &[String]) -> Result<Vec<Url>, SpecError> {
    if texts.is_empty() {
        return Err(SpecError::Targets(scheme, "one or more URLs"));
    }
    texts
        .iter()
        .map(|text| {
            url(scheme, default_port, text).ok_or_else(|| SpecError::Url { url: text.clone(), scheme })
        })
        .collect()
}

fn url(scheme: &str, default_port: u16, text: &str) -> Option<Url> {
    let rest = text.strip_prefix(scheme)?.strip_prefix("://")?;
    let (authority, path) = rest.find('/').map_or((rest, "/"), |slash| rest.split_at(slash));
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) => (host, port.parse().ok()?),
        None => (authority, default_port),
    };
    // Whitespace would break the HTTP request line.
    let clean = !host.is_empty() && !text.contains(|c: char| c.is_whitespace() || c.is_control());
    clean.then(|| Url { host: host.to_owned(), port, path: path.to_owned() })
}

fn tls_options(arguments: &[String]) -> Result<(Vec<String>, TlsFiles), SpecError> {
    let mut targets = Vec::new();
    let mut tls = TlsFiles::default();
    let (mut certificate, mut key) = (None, None);
    let mut rest = arguments.iter();
    while let Some(argument) = rest.next() {
        if !argument.starts_with("--") {
            targets.push(argument.clone());
            continue;
        }
        let value = rest.next().ok_or_else(|| SpecError::Option(argument.clone()))?;
        match argument.as_str() {
            "--ca" => tls.authority = value.into(),
            "--cert" => certificate = Some(PathBuf::from(value)),
            "--key" => key = Some(PathBuf::from(value)),
            "--token" => tls.token = Some(value.into()),
            "--host" => tls.name = Some(value.clone()),
            "--read-meanwhile" => tls.read_meanwhile.push(value.into()),
            _ => return Err(SpecError::Option(argument.clone())),
        }
    }
    if tls.authority.as_os_str().is_empty() {
        return Err(SpecError::Option("--ca".to_owned()));
    }
    tls.client = match (certificate, key) {
        (Some(certificate), Some(key)) => Some((certificate, key)),
        (None, None) => None,
        (Some(_), None) => return Err(SpecError::Option("--key".to_owned())),
        (None, Some(_)) => return Err(SpecError::Option("--cert".to_owned())),
    };
    Ok((targets, tls))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<ProbeSpec, SpecError> {
        ProbeSpec::parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn several_targets_are_parsed() {
        let spec = parse(
            "https https://10.0.0.1:2379/readyz https://10.0.0.2:2379/readyz --ca /ca --cert /c --key /k",
        );
        let Ok(ProbeSpec::Https { urls, tls }) = spec else { panic!("{spec:?}") };
        assert_eq!(urls.iter().map(|url| url.host.as_str()).collect::<Vec<_>>(), ["10.0.0.1", "10.0.0.2"]);
        assert_eq!(urls[0].port, 2379);
        assert_eq!(urls[0].path, "/readyz");
        assert_eq!(tls.client, Some(("/c".into(), "/k".into())));
    }

    #[test]
    fn port_and_path_have_defaults() {
        let Ok(ProbeSpec::Http(urls)) = parse("http http://127.0.0.1") else { panic!() };
        assert_eq!(urls, [Url { host: "127.0.0.1".to_owned(), port: 80, path: "/".to_owned() }]);
    }

    #[test]
    fn https_needs_a_ca() {
        assert_eq!(parse("https https://127.0.0.1:6443/readyz"), Err(SpecError::Option("--ca".to_owned())));
    }

    #[test]
    fn a_client_certificate_needs_a_key() {
        assert_eq!(parse("https https://h/ --ca /ca --cert /c"), Err(SpecError::Option("--key".to_owned())));
    }

    #[test]
    fn invalid_arguments_are_refused() {
        for line in [
            "",
            "ftp x",
            "http",
            "tcp",
            "unix",
            "file a b",
            "http https://h/",
            "http http://:1/",
            "https --ca",
        ] {
            assert!(parse(line).is_err(), "{line:?}");
        }
    }
}
