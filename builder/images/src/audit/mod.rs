//! Finds the known vulnerabilities of images, from their SBOMs and the feeds of Debian, Go and Rust.

pub mod accepted;
mod debian;
pub mod feeds;
mod osv;
mod severity;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context as _, Result};
use jiff::{SignedDuration, Timestamp};
use serde::Serialize;

pub use self::severity::Severity;
use crate::lock::own::UPSTREAMS;
use crate::sbom::installed::{Ecosystem, Installed};

/// What ends a vulnerability.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Remedy {
    /// `slipway lock --cluster`, and an upgrade.
    Rebuild,
    /// The fix is in a library or a minor version that only a release of Slipway changes.
    NewerSlipway,
    NoFix,
}

/// A vulnerability of one version of a package.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Finding {
    pub remedy: Remedy,
    pub ecosystem: Ecosystem,
    pub package: String,
    pub installed: String,
    pub id: String,
    pub aliases: Vec<String>,
    pub severity: Severity,
    pub fixed: Option<String>,
    /// Machines or images.
    pub affected: BTreeSet<String>,
    /// The reason, if the operator has accepted the finding.
    pub accepted: Option<String>,
}

/// A feed's statement about an installed package.
#[derive(Debug, PartialEq, Eq)]
struct Match<'a> {
    package: &'a Installed,
    id: String,
    aliases: Vec<String>,
    severity: Severity,
    fixed: Option<String>,
}

/// The machines or images that have each package.
pub type Inventory = BTreeMap<Installed, BTreeSet<String>>;

/// Those that a rebuild fixes come first. Fails if a feed in `directory` is missing, damaged or older than `max_age`.
pub fn audit(
    inventory: &Inventory,
    directory: &Path,
    max_age: SignedDuration,
    now: Timestamp,
) -> Result<Vec<Finding>> {
    feeds::check_age(directory, max_age, now)?;
    let mut findings = Vec::new();
    for feed in &feeds::ALL {
        let packages: Vec<&Installed> =
            inventory.keys().filter(|it| it.ecosystem == feed.ecosystem).collect();
        let path = directory.join(feed.file);
        let matches = match feed.ecosystem {
            Ecosystem::Debian => debian::matches(&path, &packages),
            ecosystem => osv::matches(&path, ecosystem, &packages, now.checked_sub(max_age)?),
        };
        for Match { package, id, aliases, severity, fixed } in
            matches.with_context(|| format!("reading {}", path.display()))?
        {
            findings.push(Finding {
                remedy: remedy(package, fixed.as_deref()),
                ecosystem: package.ecosystem,
                package: package.name.clone(),
                installed: package.version.clone(),
                affected: inventory.get(package).cloned().unwrap_or_default(),
                accepted: None,
                id,
                aliases,
                severity,
                fixed,
            });
        }
    }
    findings.sort();
    Ok(findings)
}

fn remedy(package: &Installed, fixed: Option<&str>) -> Remedy {
    let Some(fixed) = fixed else { return Remedy::NoFix };
    let is_patch = fixed.split('.').take(2).eq(package.version.split('.').take(2));
    let is_upstream = package.is_program && UPSTREAMS.iter().any(|upstream| upstream.module == package.name);
    match package.ecosystem {
        Ecosystem::Debian => Remedy::Rebuild,
        Ecosystem::Go if is_patch && (is_upstream || package.name == "stdlib") => Remedy::Rebuild,
        Ecosystem::Go | Ecosystem::Rust => Remedy::NewerSlipway,
    }
}

/// The version that fixes all of `findings`, which are about one package.
pub fn highest_fix<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> Option<&'a str> {
    let versions = findings.into_iter().filter_map(|finding| finding.fixed.as_deref());
    // Debian's order also fits the releases of Go modules.
    versions.max_by_key(|version| version.parse::<debversion::Version>().ok())
}

#[cfg(test)]
fn installed(ecosystem: Ecosystem, name: &str, version: &str) -> Installed {
    Installed {
        ecosystem,
        name: name.to_owned(),
        version: version.to_owned(),
        release: "trixie",
        is_program: true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rebuild_fixes_only_what_the_lock_renews() {
        let go = |name, version| installed(Ecosystem::Go, name, version);
        let etcd = go("go.etcd.io/etcd/server/v3", "3.6.17");
        for (package, fixed, expected) in [
            (installed(Ecosystem::Debian, "linux", "6.12.1-1"), Some("6.13.1-1"), Remedy::Rebuild),
            (go("stdlib", "1.26.12"), Some("1.26.13"), Remedy::Rebuild),
            (etcd.clone(), Some("3.6.18"), Remedy::Rebuild),
            (etcd.clone(), Some("3.7.1"), Remedy::NewerSlipway),
            (Installed { is_program: false, ..etcd.clone() }, Some("3.6.18"), Remedy::NewerSlipway),
            (go("golang.org/x/net", "0.50.0"), Some("0.50.1"), Remedy::NewerSlipway),
            (etcd, None, Remedy::NoFix),
        ] {
            assert_eq!(remedy(&package, fixed), expected, "{package:?} {fixed:?}");
        }
    }
}
