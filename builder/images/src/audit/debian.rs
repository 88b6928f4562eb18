//! The JSON of Debian's security tracker: source package, vulnerability, release.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use debversion::Version;
use serde::Deserialize;
use serde::de::{Deserializer as _, IgnoredAny, MapAccess, Visitor};

use super::{Match, Severity, feeds};
use crate::sbom::installed::Installed;

/// Every release has vulnerabilities in it. A feed without them is incomplete.
const KERNEL: &str = "linux";

#[derive(Debug, Deserialize)]
struct Vulnerability {
    releases: BTreeMap<String, Release>,
}

#[derive(Debug, Deserialize)]
struct Release {
    /// `open`, `resolved` or `undetermined`.
    status: String,
    /// `0` if the release was never affected.
    fixed_version: Option<String>,
    urgency: Option<String>,
}

type Tracker = BTreeMap<String, BTreeMap<String, Vulnerability>>;

/// Skips the other packages, which are most of the file.
struct Only<'a>(&'a [&'a Installed]);

impl<'de> Visitor<'de> for Only<'_> {
    type Value = Tracker;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("source packages")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Tracker, A::Error> {
        let mut found = Tracker::new();
        while let Some(name) = map.next_key::<String>()? {
            if name == KERNEL || self.0.iter().any(|package| package.name == name) {
                found.insert(name, map.next_value()?);
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(found)
    }
}

pub(super) fn matches<'a>(path: &Path, packages: &[&'a Installed]) -> Result<Vec<Match<'a>>> {
    ensure!(path.metadata()?.len() <= feeds::BYTES_MAX, "it has more than {} MiB", feeds::BYTES_MAX >> 20);
    find(&std::fs::read(path)?, packages)
}

fn find<'a>(feed: &[u8], packages: &[&'a Installed]) -> Result<Vec<Match<'a>>> {
    let tracker = serde_json::Deserializer::from_slice(feed).deserialize_map(Only(packages))?;
    let of = |name: &str, release: &'static str| {
        let all = tracker.get(name).into_iter().flatten();
        all.filter_map(move |(id, vulnerability)| Some((id, vulnerability.releases.get(release)?)))
    };
    let mut found = Vec::new();
    for package in packages {
        ensure!(
            of(KERNEL, package.release).next().is_some(),
            "it knows nothing about the kernel of {}",
            package.release
        );
        let installed = version(&package.version)?;
        for (id, Release { status, fixed_version, urgency }) in of(&package.name, package.release) {
            let fixed = fixed_version.as_deref().filter(|_| status == "resolved");
            let is_fixed = |fixed| anyhow::Ok(fixed == "0" || installed >= version(fixed)?);
            if !fixed.map_or(Ok(false), is_fixed).with_context(|| id.clone())? {
                found.push(Match {
                    package,
                    id: id.clone(),
                    aliases: Vec::new(),
                    severity: urgency.as_deref().map(Severity::of_debian).unwrap_or_default(),
                    fixed: fixed.map(str::to_owned),
                });
            }
        }
    }
    Ok(found)
}

fn version(text: &str) -> Result<Version> {
    text.parse().ok().with_context(|| format!("{text:?} is no version"))
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::process::Command;

    use serde_json::json;

    use super::super::installed;
    use super::*;
    use crate::sbom::installed::Ecosystem;

    fn feed(release: &str, status: &str, fixed: Option<&str>) -> Vec<u8> {
        let state = json!({ "status": status, "fixed_version": fixed, "urgency": "low", "repositories": {} });
        json!({ "apt": 1, "linux": { "CVE-1": { "releases": { release: state } } } }).to_string().into_bytes()
    }

    #[test]
    fn versions_compare_as_for_dpkg() {
        let versions = [
            "3.5.4-1~deb13u1",
            "3.5.4-1",
            "3.5.4-1+deb13u2",
            "3.5.4-1+deb13u10",
            "3.5.10-1",
            "1:1.3-1",
            "3.5.4a-1",
        ];
        for (own, fixed) in versions.iter().flat_map(|own| versions.iter().map(move |fixed| (own, fixed))) {
            let Ok(is_older) = Command::new("dpkg").args(["--compare-versions", own, "lt", fixed]).status()
            else {
                return writeln!(std::io::stdout(), "\nSKIPPED: no dpkg").unwrap();
            };
            let package = installed(Ecosystem::Debian, "linux", own);
            let found = find(&feed("trixie", "resolved", Some(fixed)), &[&package]).unwrap();
            assert_eq!(found.len() == 1, is_older.success(), "{own} and {fixed}");
        }
    }

    #[test]
    fn open_vulnerabilities_have_no_fix_and_an_unfit_feed_is_an_error() {
        let package = installed(Ecosystem::Debian, "linux", "0~1-1");
        let fixes =
            |feed: &[u8]| find(feed, &[&package]).map(|it| Vec::from_iter(it.into_iter().map(|it| it.fixed)));
        assert_eq!(fixes(&feed("trixie", "open", None)).unwrap(), [None]);
        assert_eq!(fixes(&feed("trixie", "resolved", Some("0"))).unwrap(), []);
        let whole = feed("trixie", "open", None);
        for unfit in [&feed("bookworm", "open", None)[..], b"{}", b"<html>", &whole[..whole.len() - 1]] {
            assert!(fixes(unfit).is_err());
        }
    }
}
