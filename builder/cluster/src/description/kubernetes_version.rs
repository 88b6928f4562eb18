//! The key `kubernetes-version`. It selects images, and is in no machine's config.

use std::fmt;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use images::profile::Catalog;
use images::sbom;
use images::sbom::installed::Document;
use serde::Deserialize;

use super::Plan;

/// A minor version, such as `1.37`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "toml::Value")]
pub struct KubernetesVersion(u16);

impl KubernetesVersion {
    /// Reads `1.37`, or the start of `1.37.2`.
    pub fn of(version: &str) -> Option<Self> {
        version.strip_prefix("1.")?.split('.').next()?.parse().ok().map(Self)
    }

    #[must_use]
    pub fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

impl TryFrom<toml::Value> for KubernetesVersion {
    type Error = &'static str;

    fn try_from(value: toml::Value) -> Result<Self, Self::Error> {
        let version = value.as_str().and_then(|text| Self::of(text).filter(|it| it.to_string() == text));
        version.ok_or("expected a minor version in quotes, such as \"1.37\": slipway lock selects the patch")
    }
}

impl fmt::Display for KubernetesVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "1.{}", self.0)
    }
}

impl Plan {
    /// Not a part of parsing: a release that cannot build the version must still renew the cluster's certificates.
    pub fn check_buildable(&self, catalog: &Catalog) -> Result<()> {
        let Some(version) = self.kubernetes_version else { return Ok(()) };
        ensure!(
            catalog.kubernetes_versions.contains(&version.to_string()),
            "kubernetes-version is {version}, but this slipway can only build {}",
            catalog.kubernetes_versions.join(" and ")
        );
        Ok(())
    }

    /// Fails if an image or update has another minor version than the description. Some roles have no Kubernetes.
    pub fn check_version(&self, name: &Path, found: Option<&str>) -> Result<()> {
        let Some((wanted, found)) = self.kubernetes_version.zip(found) else { return Ok(()) };
        ensure!(
            KubernetesVersion::of(found) == Some(wanted),
            "{} has Kubernetes {found}, but kubernetes-version in cluster.toml is {wanted}: rebuild it with \
             slipway build --cluster, or update cluster.toml",
            name.display()
        );
        Ok(())
    }

    /// Checks the image in a role's directory, if it comes with an SBOM.
    pub fn check_image(&self, directory: &Path) -> Result<()> {
        let path = directory.join(sbom::FILE);
        if self.kubernetes_version.is_none() || !path.exists() {
            return Ok(());
        }
        let read = || anyhow::Ok(serde_json::from_slice::<Document>(&std::fs::read(&path)?)?);
        let sbom = read().with_context(|| format!("reading {}", path.display()))?;
        self.check_version(directory, sbom.kubernetes())
    }

    /// The version for the updates of a cluster whose newest Node has the version `running`.
    pub fn upgrade_version(&self, running: Option<&str>) -> Result<Option<KubernetesVersion>> {
        let running = running.and_then(KubernetesVersion::of);
        if let Some((wanted, running)) = self.kubernetes_version.zip(running) {
            ensure!(
                wanted >= running,
                "the cluster runs Kubernetes {running}, but kubernetes-version in cluster.toml is {wanted}: update \
                 your copy of the file, or go back with slipway rollback --all"
            );
        }
        Ok(self.kubernetes_version.or(running))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::description::demo;

    #[test]
    fn an_upgrade_follows_the_description_or_else_the_nodes_and_never_goes_back() {
        let version = |named, running| {
            let plan = Plan { kubernetes_version: KubernetesVersion::of(named), ..demo() };
            plan.upgrade_version(running).map(|version| version.unwrap().to_string())
        };
        assert_eq!(version("1.37", Some("1.36")).unwrap(), "1.37");
        assert_eq!(version("1.37", None).unwrap(), "1.37");
        assert_eq!(version("", Some("1.37")).unwrap(), "1.37");
        assert!(version("1.36", Some("1.37")).is_err());
    }

    #[test]
    fn an_image_must_behave_as_the_named_version() {
        let image = tempfile::tempdir().unwrap();
        let fits = |named, components: &[(&str, &str)]| {
            let packages = Vec::from_iter(components.iter().map(|(name, version)| {
                let id = format!("SPDXRef-component-{name}");
                serde_json::json!({ "SPDXID": id, "name": name, "versionInfo": version })
            }));
            let sbom = serde_json::json!({ "packages": packages });
            std::fs::write(image.path().join(sbom::FILE), sbom.to_string()).unwrap();
            Plan { kubernetes_version: KubernetesVersion::of(named), ..demo() }
                .check_image(image.path())
                .is_ok()
        };
        let emulating = [("kubernetes-server-1.37", "1.37.1"), ("kubernetes-node", "1.36.8")];
        assert!(fits("1.36", &emulating) && !fits("1.37", &emulating) && fits("", &emulating));
        assert!(fits("1.37", &emulating[..1]) && fits("1.37", &[("etcd", "3.6.1")]));
    }
}
