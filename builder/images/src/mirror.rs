//! Where Debian's files come from: the mirror of a flag, an environment variable or this machine's apt sources, and
//! then the [snapshot archive](crate::snapshot).
//!
//! The lock names no host.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};

use crate::lock::LockedSuite;
use crate::profile::Suite;
use crate::snapshot::{self, Snapshot};

/// The environment variable that names the mirror.
const VARIABLE: &str = "SLIPWAY_DEBIAN_MIRROR";

/// Suites of Debian's main archive that an apt source may name.
const SUITES: [&str; 13] = [
    "stable",
    "testing",
    "unstable",
    "sid",
    "oldstable",
    "oldoldstable",
    "buster",
    "bullseye",
    "bookworm",
    "trixie",
    "forky",
    "duke",
    "rc-buggy",
];

/// The servers that the user named with options.
#[derive(Debug, Clone, Default)]
pub struct MirrorChoice {
    pub mirror: Option<String>,
    pub snapshot: Option<String>,
}

impl MirrorChoice {
    pub fn find(&self) -> Result<Servers> {
        let variable = std::env::var(VARIABLE).ok();
        let mirror = Mirror::find(self.mirror.as_deref(), variable.as_deref(), Path::new("/etc/apt"))?;
        let snapshot = self.snapshot.clone().or_else(|| std::env::var(snapshot::VARIABLE).ok());
        Servers::new(mirror, Snapshot::choose(snapshot.as_deref())?)
    }
}

/// The servers of Debian's files: a mirror, a snapshot archive, or both.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Servers {
    mirror: Option<Mirror>,
    snapshot: Option<Snapshot>,
}

impl Servers {
    fn new(mirror: Option<Mirror>, snapshot: Option<Snapshot>) -> Result<Self> {
        ensure!(
            mirror.is_some() || snapshot.is_some(),
            "no Debian mirror is known, and the snapshot archive is off: name a mirror with --debian-mirror URL, in \
             {VARIABLE} or in /etc/apt/sources.list, or unset {}",
            snapshot::VARIABLE
        );
        Ok(Self { mirror, snapshot })
    }

    /// The addresses to try for a file that `suite` had in the state `locked`.
    #[must_use]
    pub fn urls(&self, suite: &Suite, locked: Option<&LockedSuite>, path: &str) -> Vec<String> {
        self.urls_at(suite, &locked.map(snapshot::times).unwrap_or_default(), path)
    }

    /// The mirror's address of a file, then the snapshot archive's at each time.
    pub(crate) fn urls_at(&self, suite: &Suite, times: &[jiff::Timestamp], path: &str) -> Vec<String> {
        let old =
            self.snapshot.iter().flat_map(|archive| times.iter().map(|time| archive.url(suite, *time, path)));
        self.mirror.iter().map(|mirror| mirror.url(suite, path)).chain(old).collect()
    }
}

impl std::fmt::Display for Servers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (&self.mirror, &self.snapshot) {
            (Some(mirror), Some(archive)) => {
                write!(f, "{mirror}, and those that it has dropped from {archive}")
            }
            (Some(mirror), None) => mirror.fmt(f),
            (None, Some(archive)) => {
                write!(
                    f,
                    "{archive}, which can be slow. A mirror is faster: --debian-mirror URL, or {VARIABLE}"
                )
            }
            (None, None) => f.write_str("no server"),
        }
    }
}

/// A mirror of Debian's main archive and of its security archive.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Mirror {
    main: String,
    security: String,
    named_by: String,
}

impl Mirror {
    /// Looks at the flag, then the environment variable, then the apt sources below `apt`.
    fn find(flag: Option<&str>, variable: Option<&str>, apt: &Path) -> Result<Option<Self>> {
        if let Some(given) = flag {
            return Self::new(given, "--debian-mirror").map(Some);
        }
        if let Some(given) = variable.filter(|given| !given.is_empty()) {
            return Self::new(given, VARIABLE).map(Some);
        }
        let mut mirror = None;
        let mut security = None;
        for path in source_files(apt)? {
            // Files with a vendor's password are for root only, and builds work without a mirror.
            let Ok(text) = std::fs::read_to_string(&path) else {
                tracing::debug!(path = %path.display(), "skipping unreadable apt sources");
                continue;
            };
            let sources = match path.extension().and_then(|extension| extension.to_str()) {
                Some("sources") => parse_deb822(&text),
                _ => parse_one_line(&text),
            };
            for source in sources {
                if mirror.is_none() && source.has_suite(|suite| SUITES.contains(&suite)) {
                    mirror = Some(Self::new(&source.uri, &path.display().to_string())?);
                }
                if security.is_none() && source.has_suite(is_security) {
                    security = Some(source.uri.trim_end_matches('/').to_owned());
                }
            }
        }
        Ok(mirror.map(|mirror| Self { security: security.unwrap_or(mirror.security), ..mirror }))
    }

    fn new(given: &str, named_by: &str) -> Result<Self> {
        let main = given.trim().trim_end_matches('/').to_owned();
        ensure!(is_web(&main), "the mirror {given:?} (from {named_by}) must begin with http:// or https://");
        Ok(Self { security: security_beside(&main), main, named_by: named_by.to_owned() })
    }

    /// The address of a path in the archive that serves `suite`.
    fn url(&self, suite: &Suite, path: &str) -> String {
        let base = if is_security(suite.as_str()) { &self.security } else { &self.main };
        format!("{base}/{path}")
    }
}

impl std::fmt::Display for Mirror {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} (from {})", self.main, self.named_by)
    }
}

pub(crate) fn is_security(suite: &str) -> bool {
    suite.ends_with("-security")
}

/// Mirrors serve `debian` and `debian-security` side by side. Snapshots have a date behind that name:
/// `archive/debian/20261201T000000Z`.
fn security_beside(main: &str) -> String {
    let mut parts: Vec<&str> = main.split('/').collect();
    match parts.iter_mut().rfind(|part| **part == "debian") {
        Some(part) => *part = "debian-security",
        None => return format!("{main}-security"),
    }
    parts.join("/")
}

/// apt's source files in apt's order: `sources.list`, then the directory by name.
fn source_files(apt: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    let main = apt.join("sources.list");
    if main.is_file() {
        found.push(main);
    }
    let directory = apt.join("sources.list.d");
    if !directory.is_dir() {
        return Ok(found);
    }
    let listing = || format!("listing {}", directory.display());
    let mut parts = Vec::new();
    for entry in std::fs::read_dir(&directory).with_context(listing)? {
        let path = entry.with_context(listing)?.path();
        let extension = path.extension().and_then(|extension| extension.to_str());
        if matches!(extension, Some("list" | "sources")) && path.is_file() {
            parts.push(path);
        }
    }
    parts.sort();
    found.extend(parts);
    Ok(found)
}

/// An enabled apt source for Debian's binary packages in `main`.
#[derive(Debug, PartialEq, Eq)]
struct AptSource {
    uri: String,
    suites: Vec<String>,
}

impl AptSource {
    fn has_suite(&self, wanted: impl Fn(&str) -> bool) -> bool {
        self.suites.iter().any(|suite| wanted(suite))
    }
}

/// Parses the one-line format of sources.list(5).
fn parse_one_line(text: &str) -> Vec<AptSource> {
    let parse = |line: &str| {
        let line = line.split('#').next().unwrap_or_default().trim();
        let rest = line.strip_prefix("deb")?;
        let rest = rest.strip_prefix(char::is_whitespace)?.trim_start();
        let (options, rest) = match rest.strip_prefix('[') {
            Some(rest) => rest.split_once(']')?,
            None => ("", rest),
        };
        let signed_by = options
            .split_whitespace()
            .filter_map(|option| option.split_once('='))
            .find(|(name, _)| name.eq_ignore_ascii_case("signed-by"))
            .map(|(_, value)| value);
        let mut words = rest.split_whitespace();
        let (uri, suite) = (words.next()?, words.next()?);
        let usable =
            is_web(uri) && words.any(|word| word == "main") && signed_by.is_none_or(is_debian_keyring);
        usable.then(|| AptSource { uri: uri.to_owned(), suites: vec![suite.to_owned()] })
    };
    text.lines().filter_map(parse).collect()
}

/// Parses the deb822 format of sources.list(5).
fn parse_deb822(text: &str) -> Vec<AptSource> {
    // Whole-line comments may stand between a field's continuation lines.
    let text: String =
        text.lines().filter(|line| !line.starts_with('#')).flat_map(|line| [line.trim_end(), "\n"]).collect();
    let Ok(entries) = text.parse::<deb822_fast::Deb822>() else { return Vec::new() };
    let parse = |entry: &deb822_fast::Paragraph| {
        let words = |field| entry.get(field).unwrap_or_default().split_whitespace();
        let disabled = words("Enabled")
            .any(|word| matches!(word.to_ascii_lowercase().as_str(), "no" | "false" | "off" | "0"));
        let usable = !disabled
            && words("Types").any(|word| word == "deb")
            && words("Components").any(|word| word == "main")
            && entry.get("Signed-By").is_none_or(is_debian_keyring);
        let uri = words("URIs").find(|uri| is_web(uri))?.to_owned();
        usable.then(|| AptSource { uri, suites: words("Suites").map(str::to_owned).collect() })
    };
    entries.iter().filter_map(parse).collect()
}

pub(crate) fn is_web(uri: &str) -> bool {
    ["http://", "https://"].iter().any(|scheme| uri.strip_prefix(scheme).is_some_and(|rest| !rest.is_empty()))
}

fn is_debian_keyring(signed_by: &str) -> bool {
    signed_by.contains("debian-archive-keyring")
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE_LINE: &str = "\
# deb http://commented.example/debian trixie main
deb-src http://source.example/debian trixie main
deb http://fixes.example/security trixie-security main
deb [arch=amd64 signed-by=/usr/share/keyrings/other.gpg] https://other.example/apt trixie main
deb cdrom:[Debian]/ trixie main
deb http://ubuntu.example/ubuntu noble main
deb http://free.example/debian trixie contrib # main
deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] https://right.example/debian/ trixie main contrib
deb http://late.example/debian trixie main
";

    const DEB822: &str = "\
Types: deb
URIs: http://fixes.example/security
Suites: trixie-security
Components: main
Signed-By: /usr/share/keyrings/debian-archive-keyring.gpg

Enabled: no
Types: deb
URIs: http://off.example/debian
Suites: trixie
Components: main

Types: deb deb-src
# a comment inside an entry
URIs: http://right.example/debian
Suites: trixie trixie-updates
Components: main non-free-firmware
Signed-By: /usr/share/keyrings/debian-archive-keyring.gpg
";

    /// The addresses of a file in `trixie` and in `trixie-security`.
    fn urls(mirror: &Mirror) -> [String; 2] {
        ["trixie", "trixie-security"].map(|suite| mirror.url(&suite.parse().unwrap(), "x"))
    }

    fn from_apt(file: &str, text: &str) -> Option<Mirror> {
        let apt = tempfile::tempdir().unwrap();
        let path = apt.path().join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
        Mirror::find(None, None, apt.path()).unwrap()
    }

    #[test]
    fn apt_sources_name_the_main_and_the_security_archive() {
        let mirror = from_apt("sources.list", ONE_LINE).unwrap();
        assert_eq!(urls(&mirror), ["https://right.example/debian/x", "http://fixes.example/security/x"]);
        let mirror = from_apt("sources.list.d/debian.sources", DEB822).unwrap();
        assert_eq!(urls(&mirror), ["http://right.example/debian/x", "http://fixes.example/security/x"]);
    }

    #[test]
    fn without_a_source_of_its_own_the_security_archive_is_beside_the_main_one() {
        for (main, security) in [
            ("http://a.example/debian/", "http://a.example/debian-security/x"),
            (
                "http://a.example/archive/debian/20261201Z",
                "http://a.example/archive/debian-security/20261201Z/x",
            ),
            ("http://a.example/trixie", "http://a.example/trixie-security/x"),
        ] {
            let mirror = Mirror::find(Some(main), None, Path::new("/nowhere")).unwrap().unwrap();
            assert_eq!(urls(&mirror)[1], security);
        }
    }

    #[test]
    fn sources_of_other_distributions_are_ignored() {
        let text = "Types: deb\nURIs: http://ubuntu.example/ubuntu\nSuites: noble\nComponents: main\n\
                    Signed-By: /usr/share/keyrings/ubuntu-archive-keyring.gpg\n";
        assert!(from_apt("sources.list.d/ubuntu.sources", text).is_none());
        let text = "deb http://ubuntu.example/ubuntu noble main\n";
        assert!(from_apt("sources.list", text).is_none());
    }

    #[test]
    fn the_flag_wins_over_the_variable_and_the_variable_over_apt() {
        let apt = tempfile::tempdir().unwrap();
        std::fs::write(apt.path().join("sources.list"), "deb http://apt.example/debian trixie main").unwrap();
        let main =
            |flag, variable| urls(&Mirror::find(flag, variable, apt.path()).unwrap().unwrap())[0].clone();
        assert_eq!(
            main(Some("http://flag.example/"), Some("http://variable.example")),
            "http://flag.example/x"
        );
        assert_eq!(main(None, Some("http://variable.example")), "http://variable.example/x");
        assert_eq!(main(None, None), "http://apt.example/debian/x");
    }

    #[test]
    fn without_a_mirror_the_snapshot_archive_serves_and_a_hint_names_the_option() {
        let mirror = from_apt("sources.list", "deb http://ubuntu.example/ubuntu noble main\n");
        let servers = Servers::new(mirror, Snapshot::choose(Some("http://old.example")).unwrap()).unwrap();
        let urls = servers.urls_at(&Suite::default(), &[jiff::Timestamp::UNIX_EPOCH], "x");
        assert_eq!(urls, ["http://old.example/archive/debian/19700101T000000Z/x"]);
        assert!(servers.to_string().contains("--debian-mirror"), "{servers}");
    }

    #[test]
    fn without_any_server_the_error_names_the_ways_to_give_one() {
        let text = Servers::new(None, None).unwrap_err().to_string();
        for way in ["--debian-mirror", VARIABLE, "/etc/apt/sources.list", snapshot::VARIABLE] {
            assert!(text.contains(way), "{text}");
        }
    }

    #[test]
    fn a_mirror_without_http_is_refused() {
        assert!(Mirror::find(Some("ftp://x/"), None, Path::new("/nowhere")).is_err());
    }
}
