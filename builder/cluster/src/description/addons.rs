//! The add-ons and files of Kubernetes objects in a description.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use images::profile::Addons;
use toml::Table;

use super::diagnostics::Diagnostics;
use super::format::AddonChoice;
use crate::directory::{ENCRYPTED_SECRETS, PLAN, SECRETS};

/// Returns the add-ons that are on, with their settings.
pub(super) fn choose(
    chosen: BTreeMap<String, AddonChoice>,
    known: &Addons,
    errors: &mut Diagnostics<'_>,
) -> BTreeMap<String, Table> {
    let mut on = BTreeMap::new();
    for (name, choice) in chosen {
        let at = format!("addons.{name}");
        let Some(addon) = known.get(&name) else {
            let known = known.keys().cloned().collect::<Vec<_>>().join(", ");
            errors.add(&at, format!("there is no add-on {name}: the add-ons are {known}"));
            continue;
        };
        let settings = match choice {
            AddonChoice::Switch(false) => continue,
            AddonChoice::Switch(true) => Table::new(),
            AddonChoice::Settings(settings) => settings,
        };
        for (setting, reason) in addon.objections(&settings) {
            errors.add(&format!("{at}.{setting}"), format!("add-on {name}: {reason}"));
        }
        on.insert(name, settings);
    }
    on
}

/// `slipway cluster new` copies the files into the cluster's directory, with the same paths.
pub(super) fn check_place(at: &str, path: &Path, errors: &mut Diagnostics<'_>) {
    if let Some(problem) = wrong_place(path) {
        errors.add(at, problem);
    }
}

pub(super) fn wrong_place(path: &Path) -> Option<String> {
    let is_taken = [PLAN, SECRETS, ENCRYPTED_SECRETS, "admin.kubeconfig", ".gitignore", "node-api"]
        .iter()
        .any(|name| path.starts_with(name))
        || path.extension().is_some_and(|end| end == "slipway");
    if !path.components().all(|part| matches!(part, Component::Normal(_))) {
        return Some(format!("{} is outside the description's directory", path.display()));
    }
    is_taken.then(|| format!("{} is a name of the cluster's own files: rename yours", path.display()))
}

pub(super) fn check_manifests(paths: &[PathBuf], errors: &mut Diagnostics<'_>) {
    for (n, path) in paths.iter().enumerate() {
        let at = format!("manifests.{n}");
        check_place(&at, path, errors);
        if !has_objects(path) {
            errors.add(&at, format!("{} is not a .yaml, .yml or .json file", path.display()));
        }
    }
}

fn has_objects(path: &Path) -> bool {
    path.extension().is_some_and(|extension| ["yaml", "yml", "json"].iter().any(|known| extension == *known))
}

#[cfg(test)]
mod tests {
    use super::super::parse_shipped;
    use crate::examples::DEMO;

    #[test]
    fn unknown_addons_and_files_elsewhere_are_refused() {
        let manifests = |path: &str| format!("manifests = [\"{path}\"]\n{DEMO}");
        for (description, reason) in [
            (DEMO.replace("local-storage", "surprise"), "there is no add-on surprise"),
            (DEMO.replace("local-storage = true", "nfs = 1"), "`true`, `false` or a table with settings"),
            (manifests("../my.yaml"), "../my.yaml is outside the description's directory"),
            (manifests("/etc/my.yaml"), "is outside"),
            (manifests("cluster.toml"), "is not a .yaml, .yml or .json file"),
        ] {
            let error = parse_shipped(&description).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
