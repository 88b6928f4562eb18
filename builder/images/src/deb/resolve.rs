//! Resolves package names to all packages that they depend on.
//!
//! This is no solver: it takes the first alternative that exists, which is right within a stable suite, and reports
//! conflicts. It ignores `Recommends`. With `trixie-backports`, dependencies come from `trixie` where possible.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use anyhow::{Context as _, Result, bail};

use super::index::Candidate;
use super::relation::Relation;
use crate::lock::LockedPackage;
use crate::profile::Suite;

/// Packages by suite.
#[derive(Debug, Default)]
pub struct Universe {
    suites: BTreeMap<Suite, Packages>,
}

#[derive(Debug, Default)]
struct Packages {
    all: Vec<Candidate>,
    by_name: HashMap<String, Vec<usize>>,
    by_provided: HashMap<String, Vec<usize>>,
}

impl Universe {
    /// Adds packages to a suite: its own, then its security updates.
    pub fn add(&mut self, suite: Suite, candidates: Vec<Candidate>) {
        let packages = self.suites.entry(suite).or_default();
        for candidate in candidates {
            let index = packages.all.len();
            packages.by_name.entry(candidate.package.name.clone()).or_default().push(index);
            for provided in &candidate.provides {
                packages.by_provided.entry(provided.name.clone()).or_default().push(index);
            }
            packages.all.push(candidate);
        }
    }

    /// Finds the newest version of a package.
    pub fn package(&self, suite: &Suite, name: &str) -> Result<&Candidate> {
        let found = self.suites.get(suite).and_then(|packages| packages.newest(name, |_| true));
        found.with_context(|| format!("there is no package {name} in {suite}"))
    }

    /// Finds the kernel that a package such as `linux-image-amd64` depends on.
    pub fn linux_image(&self, suite: &Suite, name: &str) -> Result<&Candidate> {
        let groups = self.package(suite, name)?.depends()?;
        let wanted = groups.iter().flatten().find(|wanted| wanted.name.starts_with("linux-image-"));
        let wanted = wanted.with_context(|| format!("{name} depends on no linux-image-* package"))?;
        let found = self.first(std::slice::from_ref(suite), wanted);
        found.with_context(|| format!("{name} needs {wanted}, which {suite} does not have"))
    }

    /// Resolves packages and their dependencies. A package without a backport comes from the stable suite.
    pub fn closure(&self, suite: &Suite, roots: &[String]) -> Result<BTreeSet<LockedPackage>> {
        let mut chosen: BTreeMap<&str, &Candidate> = BTreeMap::new();
        let mut queue = VecDeque::new();
        let suites = lookup_order(suite);
        for name in roots {
            let root = suites.iter().rev().find_map(|suite| self.package(suite, name).ok());
            let root = root.with_context(|| format!("there is no package {name} in {suite}"))?;
            if chosen.insert(&root.package.name, root).is_none() {
                queue.push_back(root);
            }
        }
        while let Some(candidate) = queue.pop_front() {
            let package = &candidate.package;
            let package = format!("{} {}", package.name, package.version);
            let groups = candidate.depends().with_context(|| format!("resolving {package}"))?;
            for group in &groups {
                if group.iter().any(|wanted| met(wanted, &chosen)) {
                    continue;
                }
                let wanted = group.iter().map(ToString::to_string).collect::<Vec<_>>().join(" | ");
                let Some(found) = group.iter().find_map(|wanted| self.first(&suites, wanted)) else {
                    bail!("{package} needs {wanted}, which {suite} does not have");
                };
                if let Some(Candidate { package: other, .. }) = chosen.insert(&found.package.name, found) {
                    bail!(
                        "{package} needs {wanted}, but another package needs {} {}",
                        other.name,
                        other.version
                    );
                }
                queue.push_back(found);
            }
        }
        Ok(chosen.into_values().map(|candidate| candidate.package.clone()).collect())
    }

    /// Finds the newest package with the wanted name, or the provider with the highest priority.
    fn first(&self, suites: &[Suite], wanted: &Relation) -> Option<&Candidate> {
        suites.iter().find_map(|suite| {
            let packages = self.suites.get(suite)?;
            packages
                .newest(&wanted.name, |candidate| admits(wanted, &candidate.version))
                .or_else(|| packages.provider(wanted))
        })
    }
}

impl Packages {
    fn newest(&self, name: &str, wanted: impl Fn(&Candidate) -> bool) -> Option<&Candidate> {
        let found = self.by_name.get(name)?.iter().filter_map(|index| self.all.get(*index));
        found.filter(|candidate| wanted(candidate)).max_by(|one, two| one.version.cmp(&two.version))
    }

    fn provider(&self, wanted: &Relation) -> Option<&Candidate> {
        let found = self.by_provided.get(&wanted.name)?.iter().filter_map(|index| self.all.get(*index));
        found.filter(|candidate| provides(candidate, wanted)).min_by(|one, two| {
            (one.priority, &one.package.name)
                .cmp(&(two.priority, &two.package.name))
                .then(two.version.cmp(&one.version))
        })
    }
}

/// The suites that dependencies can come from, in order of preference.
fn lookup_order(suite: &Suite) -> Vec<Suite> {
    let base = suite.as_str().strip_suffix("-backports").and_then(|base| base.parse().ok());
    base.into_iter().chain([suite.clone()]).collect()
}

fn met(wanted: &Relation, chosen: &BTreeMap<&str, &Candidate>) -> bool {
    chosen.get(wanted.name.as_str()).is_some_and(|candidate| admits(wanted, &candidate.version))
        || chosen.values().any(|candidate| provides(candidate, wanted))
}

fn admits(wanted: &Relation, version: &debversion::Version) -> bool {
    wanted.bound.as_ref().is_none_or(|bound| bound.admits(version))
}

/// An unversioned `Provides` does not satisfy a versioned dependency.
fn provides(candidate: &Candidate, wanted: &Relation) -> bool {
    candidate.provides.iter().filter(|provided| provided.name == wanted.name).any(|provided| {
        match (&wanted.bound, &provided.bound) {
            (None, _) => true,
            (Some(bound), Some(provided)) => bound.admits(&provided.version),
            (Some(_), None) => false,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deb::index;

    /// Parses lines `name version; Field: value; …`.
    fn universe(suites: &[(&str, &str)]) -> Universe {
        let mut universe = Universe::default();
        for (suite, lines) in suites {
            let mut text = String::new();
            for line in lines.lines().map(str::trim).filter(|line| !line.is_empty()) {
                let mut parts = line.split(';').map(str::trim);
                let (name, version) = parts.next().unwrap().split_once(' ').unwrap();
                let digest = image_format::Digest::of(line.as_bytes());
                text += &format!("Package: {name}\nVersion: {version}\nArchitecture: all\nSize: 1\n");
                text += &format!("Filename: pool/{name}_{version}.deb\nSHA256: {digest}\n");
                parts.for_each(|field| text += &format!("{field}\n"));
                text += "\n";
            }
            let suite: Suite = suite.parse().unwrap();
            universe.add(suite.clone(), index::read(&suite, &text).unwrap());
        }
        universe
    }

    fn closure(universe: &Universe, suite: &str, roots: &[&str]) -> Result<Vec<String>> {
        let roots: Vec<String> = roots.iter().map(ToString::to_string).collect();
        let packages = universe.closure(&suite.parse().unwrap(), &roots)?;
        Ok(packages.into_iter().map(|package| format!("{} {}", package.name, package.version)).collect())
    }

    #[test]
    fn recommended_packages_are_not_locked() {
        let universe = universe(&[(
            "trixie",
            "haproxy 3; Depends: libc6 (>= 2), libssl3; Recommends: rsyslog
             libssl3 1; Depends: libc6
             libc6 2; Depends: libgcc-s1
             libgcc-s1 1; Depends: libc6
             rsyslog 1",
        )]);
        assert_eq!(
            closure(&universe, "trixie", &["haproxy"]).unwrap(),
            ["haproxy 3", "libc6 2", "libgcc-s1 1", "libssl3 1"]
        );
    }

    #[test]
    fn the_first_existing_alternative_is_chosen_unless_another_is_locked_already() {
        let lines = "a 1; Depends: gone | b | c
                     b 1
                     c 1";
        let universe = universe(&[("trixie", lines)]);
        assert_eq!(closure(&universe, "trixie", &["a"]).unwrap(), ["a 1", "b 1"]);
        assert_eq!(closure(&universe, "trixie", &["a", "c"]).unwrap(), ["a 1", "c 1"]);
    }

    #[test]
    fn the_provider_with_the_highest_priority_is_chosen() {
        let lines = "base-files 1; Pre-Depends: awk
                     gawk 1; Provides: awk; Priority: optional
                     mawk 1; Provides: awk; Priority: required";
        let universe = universe(&[("trixie", lines)]);
        assert_eq!(closure(&universe, "trixie", &["base-files"]).unwrap(), ["base-files 1", "mawk 1"]);
        assert_eq!(
            closure(&universe, "trixie", &["base-files", "gawk"]).unwrap(),
            ["base-files 1", "gawk 1"]
        );
    }

    #[test]
    fn an_unversioned_provider_does_not_satisfy_a_versioned_dependency() {
        let lines = "a 1; Depends: v (>= 2)
                     p 9; Provides: v
                     q 1; Provides: v (= 2)";
        assert_eq!(closure(&universe(&[("trixie", lines)]), "trixie", &["a"]).unwrap(), ["a 1", "q 1"]);
    }

    #[test]
    fn an_unsatisfied_dependency_is_reported_with_its_package() {
        let universe = universe(&[("trixie", "a 1; Depends: b (>= 2)\nb 1")]);
        let error = closure(&universe, "trixie", &["a"]).unwrap_err().to_string();
        assert!(error.contains("a 1") && error.contains("b (>= 2)"), "{error}");
    }

    #[test]
    fn dependencies_of_backports_come_from_the_stable_suite_if_possible() {
        let universe = universe(&[
            ("trixie", "libc6 2\nrom 1\ntool 1; Depends: libc6"),
            ("trixie-backports", "tool 5; Depends: libc6, libnew\nlibnew 5\nlibc6 3"),
        ]);
        assert_eq!(
            closure(&universe, "trixie-backports", &["rom", "tool"]).unwrap(),
            ["libc6 2", "libnew 5", "rom 1", "tool 5"]
        );
    }

    #[test]
    fn security_updates_replace_the_packages_of_their_suite() {
        let universe = universe(&[("trixie", "a 1; Depends: lib\nlib 1"), ("trixie", "lib 1+deb13u1")]);
        assert_eq!(closure(&universe, "trixie", &["a"]).unwrap(), ["a 1", "lib 1+deb13u1"]);
    }

    #[test]
    fn the_kernel_s_version_comes_from_its_meta_package() {
        let lines = "linux-image-amd64 2; Depends: linux-image-6.12.2-amd64 (= 2)
                     linux-image-6.12.2-amd64 2; Depends: kmod
                     linux-image-6.12.1-amd64 1";
        let universe = universe(&[("trixie", lines)]);
        let find = |name| universe.linux_image(&"trixie".parse().unwrap(), name);
        assert_eq!(find("linux-image-amd64").unwrap().package.name, "linux-image-6.12.2-amd64");
        assert!(find("linux-image-6.12.1-amd64").is_err());
    }

    #[test]
    fn a_closure_has_one_version_of_each_package() {
        let universe = universe(&[
            ("trixie", "lib 1\na 1; Depends: lib"),
            ("trixie-backports", "a 5; Depends: lib (>= 1)\nb 5; Depends: lib (>= 5)\nlib 5"),
        ]);
        let error = closure(&universe, "trixie-backports", &["a", "b"]).unwrap_err().to_string();
        assert!(error.contains("b 5 needs lib (>= 5)") && error.contains("lib 1"), "{error}");
    }
}
