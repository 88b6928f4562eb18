//! A zip file of advisories in the OSV format.

use std::fs::File;
use std::io::{BufReader, Read as _};
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use jiff::{SignedDuration, Timestamp};
use semver::Version;
use serde::Deserialize;

use super::{Match, Severity};
use crate::sbom::installed::{Ecosystem, Installed};

const ADVISORY_BYTES_MAX: u64 = 8 << 20;
/// Both databases change every week. After this time, a mirror has stopped following them.
const QUIET_MAX: SignedDuration = SignedDuration::from_hours(90 * 24);
/// Go's database files some advisories of a program under its repository, which is in no binary's list of modules.
const REPOSITORIES: [(&str, &str); 2] = [
    ("go.etcd.io/etcd/server/v3", "go.etcd.io/etcd/v3"),
    ("k8s.io/kubernetes", "github.com/kubernetes/kubernetes"),
];

#[derive(Debug, Deserialize)]
struct Advisory {
    id: String,
    modified: Timestamp,
    withdrawn: Option<String>,
    aliases: Option<Vec<String>>,
    affected: Option<Vec<Affected>>,
    severity: Option<Vec<Rating>>,
}

#[derive(Debug, Deserialize)]
struct Rating {
    /// A CVSS vector.
    score: String,
}

#[derive(Debug, Deserialize)]
struct Affected {
    package: Package,
    #[serde(default)]
    ranges: Vec<Range>,
    #[serde(default)]
    versions: Vec<String>,
    database_specific: Option<Specific>,
    ecosystem_specific: Option<GoSpecific>,
}

#[derive(Debug, Deserialize)]
struct GoSpecific {
    /// Releases that are no versions of the module, such as those of etcd before 3.5.
    #[serde(default)]
    custom_ranges: Vec<Range>,
}

#[derive(Debug, Deserialize)]
struct Package {
    ecosystem: String,
    name: String,
}

#[derive(Debug, Deserialize)]
struct Specific {
    /// RustSec also lists crates that are only `unmaintained`.
    informational: Option<String>,
}

#[derive(Debug, Deserialize)]
struct Range {
    #[serde(rename = "type")]
    kind: String,
    events: Vec<Event>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Event {
    Introduced(String),
    Fixed(String),
    LastAffected(String),
    Limit(String),
}

/// The file must not be older than `oldest`.
pub(super) fn matches<'a>(
    path: &Path,
    ecosystem: Ecosystem,
    packages: &[&'a Installed],
    oldest: Timestamp,
) -> Result<Vec<Match<'a>>> {
    let mut archive = zip::ZipArchive::new(BufReader::new(File::open(path)?))?;
    let (mut found, mut newest) = (Vec::new(), None);
    for number in 0..archive.len() {
        let entry = archive.by_index(number)?;
        let name = String::from_utf8_lossy(entry.name_raw()).into_owned();
        // Indexes have no id as their name.
        if !name
            .rsplit('/')
            .next()
            .is_some_and(|file| file.ends_with(".json") && file.starts_with(char::is_uppercase))
        {
            continue;
        }
        let mut bytes = Vec::new();
        entry.take(ADVISORY_BYTES_MAX).read_to_end(&mut bytes).with_context(|| name.clone())?;
        let advisory: Advisory = serde_json::from_slice(&bytes).with_context(|| name.clone())?;
        if advisory
            .affected
            .iter()
            .flatten()
            .any(|it| (it.package.ecosystem == "Go") == (ecosystem == Ecosystem::Go))
        {
            newest = newest.max(Some(advisory.modified));
            for package in packages {
                found.extend(advisory.about(package).with_context(|| name.clone())?);
            }
        }
    }
    let newest = newest.with_context(|| format!("it has no advisory for {ecosystem:?}"))?;
    ensure!(
        oldest.duration_since(newest) < QUIET_MAX,
        "its newest advisory is from {newest:.0}: get a newer file"
    );
    Ok(found)
}

impl Advisory {
    fn about<'a>(&self, package: &'a Installed) -> Result<Option<Match<'a>>> {
        let is_relevant = |affected: &&Affected| {
            let notice = affected.database_specific.as_ref().and_then(|it| it.informational.as_deref());
            let names = (package.name.as_str(), affected.package.name.as_str());
            (names.0 == names.1 || REPOSITORIES.contains(&names))
                && notice.is_none_or(|notice| notice == "unsound")
        };
        for affected in
            self.affected.iter().flatten().filter(is_relevant).filter(|_| self.withdrawn.is_none())
        {
            let installed = version(&package.version)?;
            let mut fix = affected.versions.contains(&package.version).then_some(None);
            for range in affected.ranges_for(package).iter().filter(|range| range.kind != "GIT") {
                fix = range.fix(&installed)?.or(fix);
            }
            if let Some(fixed) = fix {
                let aliases = self.aliases.clone().unwrap_or_default();
                let ratings = self.severity.iter().flatten().filter_map(|it| Severity::of_cvss(&it.score));
                let severity = ratings.max().unwrap_or_default();
                return Ok(Some(Match { package, id: self.id.clone(), aliases, severity, fixed }));
            }
        }
        Ok(None)
    }
}

impl Affected {
    /// An advisory that was fixed before a repository had its module lists all versions, and the true ones beside them.
    fn ranges_for(&self, package: &Installed) -> &[Range] {
        let is_open =
            self.ranges.iter().all(|range| matches!(&range.events[..], [Event::Introduced(at)] if at == "0"));
        let custom = self.ecosystem_specific.as_ref().map_or(&[][..], |it| &it.custom_ranges);
        if is_open && self.package.name != package.name && !custom.is_empty() { custom } else { &self.ranges }
    }
}

impl Range {
    /// None if the version is not affected, or else the next version with a fix, if there is one.
    fn fix(&self, installed: &Version) -> Result<Option<Option<String>>> {
        let mut events = Vec::new();
        for event in &self.events {
            let (Event::Introduced(text)
            | Event::Fixed(text)
            | Event::LastAffected(text)
            | Event::Limit(text)) = event;
            events.push((version(text)?, event));
        }
        events.sort_by(|(one, _), (other, _)| one.cmp_precedence(other));
        let mut is_affected = false;
        for (version, event) in &events {
            let order = installed.cmp_precedence(version);
            match event {
                Event::Introduced(_) if order.is_ge() => is_affected = true,
                Event::Fixed(_) if order.is_ge() => is_affected = false,
                Event::LastAffected(_) if order.is_gt() => is_affected = false,
                Event::Fixed(text) => return Ok(is_affected.then(|| Some(text.clone()))),
                _ => {}
            }
        }
        Ok(is_affected.then_some(None))
    }
}

fn version(text: &str) -> Result<Version> {
    // Before all others, including Go's pseudo-versions such as 0.0.0-2026….
    let text = if text == "0" { "0.0.0-0" } else { text };
    text.parse().with_context(|| format!("{text:?} is no version"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::installed;
    use super::*;

    #[test]
    fn a_version_gets_the_fix_of_its_own_range() {
        let events = json!([
            { "introduced": "1.36.0-alpha.0" }, { "fixed": "1.36.9" }, { "introduced": "0" }, { "fixed": "1.35.3" },
            { "introduced": "1.37.0" }, { "last_affected": "1.37.2" },
        ]);
        let mut advisory = json!({ "id": "GO-1", "modified": "2026-01-01T00:00:00Z", "affected": [
            { "package": { "ecosystem": "Go", "name": "a" }, "ranges": [{ "type": "SEMVER", "events": events }] },
        ] });
        let fix = |advisory: &serde_json::Value, version| {
            let package = installed(Ecosystem::Go, "a", version);
            Advisory::deserialize(advisory)
                .unwrap()
                .about(&package)
                .unwrap()
                .map(|it| it.fixed.unwrap_or_default())
        };
        for (version, expected) in [
            ("0.0.0-20260101000000-abc", Some("1.35.3")),
            ("1.35.3+incompatible", None),
            ("1.36.8", Some("1.36.9")),
            ("1.36.9", None),
            ("1.37.2", Some("")),
            ("1.37.3", None),
        ] {
            assert_eq!(fix(&advisory, version).as_deref(), expected, "{version}");
        }
        advisory["withdrawn"] = json!("2026-02-01T00:00:00Z");
        assert_eq!(fix(&advisory, "1.36.8"), None);
    }
}
