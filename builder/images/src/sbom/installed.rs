//! Reads the packages of an image from its SBOM, by the names that vulnerability feeds use.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};

use super::{DEBIAN, RELEASES, SOURCE_PREFIX};

/// Components whose own module can be missing in the SBOMs of Slipway 0.3, which machines still run.
const MAIN_MODULES: [(&str, &str); 5] = [
    ("cni-plugins", "github.com/containernetworking/plugins"),
    ("containerd", "github.com/containerd/containerd/v2"),
    ("nvidia-ctk", "github.com/NVIDIA/nvidia-container-toolkit"),
    ("runc", "github.com/opencontainers/runc"),
    ("volumes", "github.com/rancher/local-path-provisioner"),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Ecosystem {
    Debian,
    Go,
    Rust,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Installed {
    pub ecosystem: Ecosystem,
    /// For Debian, the source package.
    pub name: String,
    pub version: String,
    /// For Debian, such as `trixie`.
    pub release: &'static str,
    /// Whether a component has this version: the module is a program's own, and not a library of another.
    pub is_program: bool,
}

#[derive(Debug, Deserialize)]
pub struct Document {
    packages: Vec<Package>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Package {
    #[serde(rename = "SPDXID")]
    id: String,
    name: String,
    version_info: String,
    #[serde(default)]
    source_info: String,
}

impl Document {
    /// The version of Kubernetes that the image behaves as. Servers that emulate it are newer.
    #[must_use]
    pub fn kubernetes(&self) -> Option<&str> {
        let components = self.packages.iter().filter(|it| it.id.starts_with("SPDXRef-component-"));
        components.filter(|it| it.name.starts_with("kubernetes-")).map(|it| it.version_info.as_str()).min()
    }

    pub fn installed(&self) -> Result<BTreeSet<Installed>> {
        let debian = self.packages.iter().find(|package| package.id == DEBIAN);
        let debian =
            debian.context("it lacks Debian's source packages: build the image with this slipway")?;
        let release = RELEASES.iter().find(|(_, number)| *number == debian.version_info);
        let (release, _) = release.context("this slipway does not know its release of Debian")?;
        let of_kind =
            |kind: &'static str| self.packages.iter().filter(move |package| package.id.starts_with(kind));
        let programs: BTreeSet<&str> =
            of_kind("SPDXRef-component-").map(|it| it.version_info.as_str()).collect();
        let mut found = BTreeSet::new();
        let mut add = |ecosystem, name: &str, version: &str| {
            let (name, version) = (name.to_owned(), version.trim_start_matches('v').to_owned());
            let is_program = ecosystem == Ecosystem::Go && programs.contains(version.as_str());
            found.insert(Installed { ecosystem, name, version, release, is_program });
        };
        for package in of_kind("SPDXRef-deb-") {
            let source =
                package.source_info.strip_prefix(SOURCE_PREFIX).and_then(|source| source.split_once(' '));
            let (name, version) =
                source.with_context(|| format!("{} has no source package", package.name))?;
            add(Ecosystem::Debian, name, version);
        }
        for package in of_kind("SPDXRef-component-") {
            if let Some((_, module)) = MAIN_MODULES.iter().find(|(name, _)| *name == package.name) {
                add(Ecosystem::Go, module, &package.version_info);
            }
        }
        of_kind("SPDXRef-go-").for_each(|package| add(Ecosystem::Go, &package.name, &package.version_info));
        of_kind("SPDXRef-crate-")
            .for_each(|package| add(Ecosystem::Rust, &package.name, &package.version_info));
        ensure!(!found.is_empty(), "it has no packages");
        Ok(found)
    }
}
