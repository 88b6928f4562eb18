//! Finds the services that a new machine config changes. Pure.
//!
//! A service uses the files in its arguments and environment, and the files that these name.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use machine_config::service::{Overlay, Ready, Table, Unit};
use node_common::paths;
use runtime::restart::Changed;
use serde_json::{Map, Value};

use super::{File, KUBELET_KUBECONFIG};

/// Whether a file differs from its `old` contents for a running program. A kubelet uses labels and taints only to
/// create its Node; afterwards, the cluster agent sets them.
pub(super) fn differs(file: &File, old: &[u8]) -> bool {
    if file.path == Path::new(paths::OVERLAYS).join("kubelet") {
        let without_labels = |bytes| {
            let mut overlay = Overlay::decode(bytes).ok()?;
            overlay.arguments.retain(|argument| !argument.starts_with("--node-labels="));
            Some(overlay)
        };
        without_labels(old) != without_labels(&file.bytes)
    } else if file.path == Path::new(paths::KUBERNETES).join("kubelet.json") {
        let without_taints = |bytes| {
            let mut fields: Map<String, Value> = serde_json::from_slice(bytes).ok()?;
            fields.remove("registerWithTaints");
            Some(fields)
        };
        without_taints(old) != without_taints(&file.bytes)
    } else {
        old != file.bytes
    }
}

/// `changed` are files that existed and have other contents now.
pub(super) fn affected(table: &Table, files: &[File], changed: &BTreeSet<PathBuf>) -> BTreeSet<Changed> {
    // Tasks have done their work when the machine is up.
    let services = table.units.iter().filter(|unit| unit.ready != Ready::Exit);
    let mut affected: BTreeSet<Changed> = services.filter_map(|unit| change(unit, files, changed)).collect();
    let has = |service: &str| affected.iter().any(|changed| changed.service == service);
    // A running kubelet reports a broken runtime only after half a minute, when the config's trial has ended.
    if has("containerd") && !has("kubelet") {
        affected.insert(Changed { service: "kubelet".to_owned(), arguments: true });
    }
    affected
}

fn change(unit: &Unit, files: &[File], changed: &BTreeSet<PathBuf>) -> Option<Changed> {
    let name = unit.name.as_str();
    let overlay = Path::new(paths::OVERLAYS).join(name);
    let arguments = changed.contains(&overlay);
    let uses_changed_file = || {
        // apid finds its files without arguments.
        let is_of_apid = |path: &PathBuf| name == "apid" && path.starts_with(paths::API);
        let used = used_files(unit, &overlay, files);
        changed.iter().any(|path| is_of_apid(path) || (used.contains(path.as_path()) && !is_reread(path)))
    };
    (arguments || uses_changed_file()).then(|| Changed { service: name.to_owned(), arguments })
}

fn used_files<'a>(unit: &Unit, overlay: &Path, files: &'a [File]) -> BTreeSet<&'a Path> {
    let overlay = files.iter().find(|file| file.path == overlay);
    let overlay = overlay.and_then(|file| Overlay::decode(&file.bytes).ok()).unwrap_or_default();
    let mut texts = vec![unit.exec.join("\n"), overlay.arguments.join("\n"), overlay.environment.join("\n")];
    let mut used = BTreeSet::new();
    while let Some(text) = texts.pop() {
        for file in files {
            if text.contains(&*file.path.to_string_lossy()) && used.insert(file.path.as_path()) {
                texts.push(String::from_utf8_lossy(&file.bytes).into_owned());
            }
        }
    }
    used
}

/// The API server reads the keys of Secrets again by itself. The kubelet writes its kubeconfig on the first boot.
fn is_reread(path: &Path) -> bool {
    path == Path::new(paths::KUBERNETES).join("encryption.json") || path == Path::new(KUBELET_KUBECONFIG)
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use fixture::config;
    use machine_config::service::ServiceSpec;
    use machine_config::{MachineConfig, Part};

    use super::super::{NodeIdentity, render};
    use super::*;

    /// The services of `profiles/services` with these names.
    fn table(names: &[&str]) -> Table {
        let spec = |name: &&str| {
            let path = format!("{}/../../profiles/services/{name}.toml", env!("CARGO_MANIFEST_DIR"));
            let text = std::fs::read_to_string(path).unwrap();
            let mut spec: ServiceSpec = toml::from_str(&text).unwrap();
            spec.milestones.clear();
            spec
        };
        let specs: Vec<ServiceSpec> = names.iter().map(spec).collect();
        machine_config::service::layout(&specs).unwrap()
    }

    /// The services that are affected when `before` becomes `after`, with `*` if their arguments change.
    fn between(names: &[&str], before: &MachineConfig, after: &MachineConfig) -> Vec<String> {
        let [before, after] =
            [before, after].map(|config| render(config, NodeIdentity::Certificate, 8192).files);
        let is_changed =
            |file: &&File| before.iter().any(|old| old.path == file.path && differs(file, &old.bytes));
        let changed = after.iter().filter(is_changed).map(|file| file.path.clone()).collect();
        let affected = affected(&table(names), &after, &changed);
        affected.iter().map(|it| format!("{}{}", it.service, if it.arguments { "*" } else { "" })).collect()
    }

    #[test]
    fn another_worker_concerns_no_service_of_a_control_plane() {
        let before = config(Part::ControlPlane);
        let mut after = before.clone();
        after.cluster.machines.push(config(Part::Worker).cluster.machines[3].clone());
        after.cluster.machines[4].name = "w2".parse().unwrap();
        let services = ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet", "apid"];
        assert_eq!(between(&services, &before, &after), [""; 0]);
    }

    #[test]
    fn another_etcd_member_only_reloads_the_proxies_of_api_servers() {
        for part in [Part::ControlPlane, Part::Etcd] {
            let before = config(part);
            let mut after = before.clone();
            after.cluster.machines.push(config(Part::Etcd).cluster.machines[1].clone());
            after.cluster.machines[4].name = "e2".parse().unwrap();
            let affected = between(&["etcd", "etcd-agent", "etcd-proxy", "kube-apiserver"], &before, &after);
            let expected = if part == Part::Etcd { &[][..] } else { &["etcd-proxy"] };
            assert_eq!(affected, expected, "{part:?}");
        }
    }

    #[test]
    fn another_control_plane_changes_the_file_of_haproxy() {
        let before = config(Part::Lb);
        let mut after = before.clone();
        after.cluster.machines.push(before.cluster.machines[2].clone());
        assert_eq!(between(&["haproxy", "log-forward", "apid"], &before, &after), ["haproxy"]);
    }

    #[test]
    fn another_load_balancer_reloads_keepalived() {
        let mut before = config(Part::Lb);
        before.cluster.endpoint.virtual_address = Some(IpAddr::from([10, 77, 0, 100]).into());
        let mut after = before.clone();
        after.cluster.machines.push(before.cluster.machines[0].clone());
        after.cluster.machines[4].address = IpAddr::from([10, 77, 0, 9]).into();
        assert_eq!(between(&["haproxy", "keepalived"], &before, &after), ["keepalived"]);
    }

    #[test]
    fn files_are_found_by_way_of_other_files() {
        let before = config(Part::ControlPlane);
        let mut after = before.clone();
        after.parts.control_plane.as_mut().unwrap().kubernetes_ca = fixture::authority("kubernetes");
        let services = ["kube-apiserver", "kube-scheduler", "flannel", "containerd", "wait-etcd"];
        assert_eq!(between(&services, &before, &after), ["flannel", "kube-apiserver", "kube-scheduler"]);
    }

    #[test]
    fn labels_and_taints_do_not_restart_the_kubelet() {
        let before = config(Part::ControlPlane);
        let mut after = before.clone();
        after.cluster.machines[2].labels = [("disk".to_owned(), "ssd".to_owned())].into();
        after.cluster.machines[2].taints = ["gpu:NoSchedule".to_owned().try_into().unwrap()].into();
        assert_eq!(between(&["kubelet"], &before, &after), [""; 0]);
        let mut flagged = after.clone();
        flagged.programs.flags.insert("kubelet".to_owned(), vec!["--v=2".to_owned()]);
        assert_eq!(between(&["kubelet"], &before, &flagged), ["kubelet*"]);
        after.programs.config.insert("kubelet".to_owned(), "maxPods = 5".parse().unwrap());
        assert_eq!(between(&["kubelet"], &before, &after), ["kubelet"]);
    }
}
