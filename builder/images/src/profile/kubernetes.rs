//! Other versions of Kubernetes: `go-1.37.mod` beside `go.mod` makes the component `kubectl-1.37` of `kubectl`.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};

use super::{Component, ComponentName, ProfileError, Profiles, Source, listed, read};

/// For commands that run without profiles.
pub(super) const SHIPPED: [&str; 2] = ["1.36", "1.37"];
const SERVER: &str = "kubernetes-server";
const SERVERS: [&str; 3] = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];
/// Of the second binary in an image that emulates.
const NODE_MIB: u64 = 35;

/// Returns the component in each version.
pub(super) fn versions(component: Component) -> Result<Vec<Component>, ProfileError> {
    let mut found = Vec::new();
    if let Some(module) = component.go_module() {
        for go_mod in listed(&module, |path| minor(path).is_some())? {
            found.push(other_version(&component, &go_mod)?);
        }
    }
    found.push(component);
    found.iter_mut().for_each(fill_in_version);
    Ok(found)
}

/// `1.37` for `go-1.37.mod`.
fn minor(go_mod: &Path) -> Option<&str> {
    go_mod.file_name()?.to_str()?.strip_prefix("go-")?.strip_suffix(".mod")
}

fn other_version(component: &Component, go_mod: &Path) -> Result<Component, ProfileError> {
    let refuse = |message: String| ProfileError::Reference { path: go_mod.to_owned(), message };
    let text = read(go_mod)?;
    let version = text.lines().find_map(|line| line.trim().strip_prefix("k8s.io/kubernetes v"));
    let version = version.ok_or_else(|| refuse("it does not require k8s.io/kubernetes".to_owned()))?;
    let name = format!("{}-{}", component.name, minor(go_mod).unwrap_or_default());
    let name = name.parse::<ComponentName>().map_err(|error| refuse(error.to_string()))?;
    let mut other = Component { name, version: Some(version.to_owned()), ..component.clone() };
    if let Source::Go(go) = &mut other.source {
        go.go_mod = go_mod.file_name().unwrap_or_default().into();
    }
    Ok(other)
}

fn fill_in_version(component: &mut Component) {
    let Component { version: Some(version), source: Source::Go(go), .. } = component else { return };
    let minor = version.split('.').nth(1).unwrap_or_default();
    for flag in &mut go.ldflags {
        *flag = flag.replace("{version}", version).replace("{minor}", minor);
    }
}

impl Profiles {
    /// The minor versions of Kubernetes that can be built, such as `1.37`.
    #[must_use]
    pub fn kubernetes_versions(&self) -> Vec<String> {
        let servers = self.components.values().filter(|it| it.name.as_str().starts_with(SERVER));
        servers.filter_map(|it| Some(it.version.as_deref()?.rsplit_once('.')?.0.to_owned())).collect()
    }

    /// Puts a minor version of Kubernetes, such as `1.37`, into all roles.
    pub fn use_kubernetes(&mut self, minor: &str) -> Result<()> {
        let Self { components, roles, .. } = self;
        let names = roles.values_mut().flat_map(|role| &mut role.components);
        for name in names.filter(|name| name.as_str().starts_with("kubernetes-")) {
            let version = components.get(name).and_then(|component| component.version.as_deref());
            if version.is_some_and(|version| version.starts_with(&format!("{minor}."))) {
                continue;
            }
            let other: ComponentName = format!("{name}-{minor}").parse()?;
            ensure!(
                components.contains_key(&other),
                "there is no Kubernetes {minor}: profiles/components/kubernetes has no go-{minor}.mod"
            );
            *name = other;
        }
        Ok(())
    }

    /// Gives control planes the servers of a minor version, which emulate the one before. Kubelets and kube-proxy cannot
    /// emulate, so they keep the one before.
    pub fn emulate_before(&mut self, minor: &str) -> Result<()> {
        let before = minor.strip_prefix("1.").and_then(|minor| minor.parse::<u32>().ok()?.checked_sub(1));
        let before = format!("1.{}", before.with_context(|| format!("{minor} is no version such as 1.37"))?);
        let (mut newer, is_server) =
            (self.clone(), |name: &&ComponentName| name.as_str().starts_with(SERVER));
        newer.use_kubernetes(minor)?;
        self.use_kubernetes(&before)?;
        let mut names = newer.roles.values().flat_map(|role| &role.components);
        let server = names.find(is_server).context("no role has an API server")?;
        if let Some(Source::Go(go)) = self.components.get_mut(server).map(|server| &mut server.source) {
            let is_of_node = |link: &PathBuf| link.ends_with("kubelet") || link.ends_with("kube-proxy");
            go.binaries.iter_mut().for_each(|binary| binary.links.retain(|link| !is_of_node(link)));
        }
        for role in self.roles.values_mut() {
            let Some(old) = role.components.iter_mut().find(|name| is_server(&&**name)) else { continue };
            // In the first place, because an update names the version of the kubelet.
            *old = old.as_str().replace(SERVER, "kubernetes-node").parse()?;
            role.components.push(server.clone());
            role.budget_mib += NODE_MIB;
        }
        for (_, service) in self.services.iter_mut().filter(|(name, _)| SERVERS.contains(&name.as_str())) {
            service.exec.push(format!("--emulated-version={before}"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn profiles() -> Profiles {
        Profiles::load(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")).unwrap()
    }

    /// The version of the worker's kubelet.
    fn kubelet(profiles: &Profiles) -> &str {
        let mut names = profiles.roles["worker"].components.iter();
        let name = names.find(|name| name.as_str().starts_with("kubernetes-")).unwrap();
        profiles.components[name].version.as_deref().unwrap()
    }

    #[test]
    fn roles_get_the_requested_version_of_kubernetes() {
        let mut profiles = profiles();
        assert!(kubelet(&profiles).starts_with("1.36."));
        profiles.use_kubernetes("1.36").unwrap();
        assert!(kubelet(&profiles).starts_with("1.36."));
        let error = profiles.use_kubernetes("1.3").unwrap_err().to_string();
        assert!(error.contains("has no go-1.3.mod"), "{error}");
        profiles.use_kubernetes("1.37").unwrap();
        assert!(kubelet(&profiles).starts_with("1.37."));
    }

    #[test]
    fn only_the_servers_are_newer_when_they_emulate() {
        let mut profiles = profiles();
        assert!(
            profiles.clone().emulate_before("1.36").unwrap_err().to_string().contains("no Kubernetes 1.35")
        );
        profiles.emulate_before("1.37").unwrap();
        assert!(kubelet(&profiles).starts_with("1.36."));
        let names = profiles.roles["single"].components.iter().map(ComponentName::as_str);
        let names: Vec<&str> = names.filter(|name| name.starts_with("kubernetes-")).collect();
        assert_eq!(names, ["kubernetes-node", "kubernetes-server-1.37"]);
        assert_eq!(profiles.services["kube-scheduler"].exec.last().unwrap(), "--emulated-version=1.36");
    }

    #[test]
    fn programs_know_the_version_that_their_go_mod_requires() {
        for component in profiles().components.values() {
            let (Source::Go(go), Some(version)) = (&component.source, &component.version) else { continue };
            let Some(stamp) =
                go.ldflags.iter().find(|flag| flag.contains("client-go/pkg/version.gitVersion"))
            else {
                continue;
            };
            assert!(stamp.ends_with(&format!("=v{version}")), "{stamp}");
            let [(_, go_mod), _] = component.go_files().unwrap();
            assert!(read(&go_mod).unwrap().contains(&format!("\tk8s.io/kubernetes v{version}\n")));
        }
    }

    #[test]
    fn the_shipped_versions_are_those_of_the_profiles() {
        assert_eq!(profiles().kubernetes_versions(), SHIPPED);
    }
}
