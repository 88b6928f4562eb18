//! `profiles/roles/NAME.toml`: the parts, components and services of a machine.
//!
//! Included files come first, in order. A file without a budget, such as `base`, exists only for `include`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use machine_config::Part;
use machine_config::platform::Platform;
use machine_config::system::{GuestAgent, System};
use serde::Deserialize;

use super::{ComponentName, ProfileError, parse};

/// The roles of this repository, for commands that run elsewhere.
const SHIPPED: [(&str, &str); 7] = [
    ("base", include_str!("../../../../profiles/roles/base.toml")),
    ("control-plane", include_str!("../../../../profiles/roles/control-plane.toml")),
    ("etcd", include_str!("../../../../profiles/roles/etcd.toml")),
    ("lb", include_str!("../../../../profiles/roles/lb.toml")),
    ("single", include_str!("../../../../profiles/roles/single.toml")),
    ("stacked", include_str!("../../../../profiles/roles/stacked.toml")),
    ("worker", include_str!("../../../../profiles/roles/worker.toml")),
];

pub type Roles = BTreeMap<String, Role>;

#[derive(Debug, Clone, PartialEq)]
pub struct RoleFile {
    pub name: String,
    pub path: PathBuf,
    body: RawRole,
}

/// A role with its includes resolved.
#[derive(Debug, Clone, PartialEq)]
pub struct Role {
    pub name: String,
    pub path: PathBuf,
    pub description: String,
    /// Decide which secrets and settings a machine gets.
    pub parts: BTreeSet<Part>,
    pub components: Vec<ComponentName>,
    /// Names of files in `profiles/services`.
    pub services: Vec<String>,
    /// Components with an `[image]` table.
    pub images: Vec<ComponentName>,
    /// Maximum size of the slot image in MiB.
    pub budget_mib: u64,
    /// From the description of a cluster.
    pub kernel_arguments: Vec<String>,
    /// Names of extensions, with the kernel modules that they load.
    pub extensions: BTreeMap<String, Vec<String>>,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct RawRole {
    description: String,
    #[serde(default)]
    include: Vec<String>,
    #[serde(default)]
    parts: BTreeSet<Part>,
    #[serde(default)]
    components: Vec<ComponentName>,
    #[serde(default)]
    services: Vec<String>,
    #[serde(default)]
    images: Vec<ComponentName>,
    budget_mib: Option<u64>,
}

impl Role {
    /// The components that only some configs need, however they got into the role.
    #[must_use]
    pub fn optional_components(&self) -> BTreeSet<String> {
        let platform = Platform::from_cmdline(&self.kernel_arguments.join(" ")).map(Platform::component);
        self.extensions.keys().cloned().chain(platform).collect()
    }

    /// Adds a cluster's kernel arguments.
    pub fn add_system(&mut self, system: &System) {
        self.kernel_arguments.clone_from(&system.kernel_arguments);
        self.kernel_arguments.extend(system.platform.map(Platform::argument));
    }
}

impl RoleFile {
    pub fn parse(path: &Path, text: &str) -> Result<Self, ProfileError> {
        let body: RawRole = parse(path, text)?;
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        Ok(Self { name, path: path.to_path_buf(), body })
    }

    fn refuse(&self, message: String) -> ProfileError {
        ProfileError::Reference { path: self.path.clone(), message }
    }
}

/// Returns the roles of this repository.
pub fn shipped() -> Result<Roles, ProfileError> {
    let file = |(name, text): (&str, &str)| -> Result<_, ProfileError> {
        let path = PathBuf::from(format!("profiles/roles/{name}.toml"));
        Ok((name.to_owned(), RoleFile::parse(&path, text)?))
    };
    resolve(&SHIPPED.into_iter().map(file).collect::<Result<_, _>>()?)
}

/// Resolves the includes of all roles that can be built.
pub(super) fn resolve(files: &BTreeMap<String, RoleFile>) -> Result<Roles, ProfileError> {
    let mut roles = BTreeMap::new();
    for file in files.values() {
        let Some(budget_mib) = file.body.budget_mib else { continue };
        let mut role = Role {
            name: file.name.clone(),
            path: file.path.clone(),
            description: file.body.description.clone(),
            parts: BTreeSet::new(),
            components: Vec::new(),
            services: Vec::new(),
            images: Vec::new(),
            budget_mib,
            kernel_arguments: Vec::new(),
            extensions: BTreeMap::new(),
        };
        gather(file, files, &mut Vec::new(), &mut role)?;
        // A role of one's own can list the component of a guest agent.
        let agents = [GuestAgent::Qemu, GuestAgent::Vmware].map(GuestAgent::name);
        let listed = role.components.iter().filter(|name| agents.contains(&name.as_str()));
        role.extensions = listed.map(|name| (name.to_string(), Vec::new())).collect();
        if role.parts.contains(&Part::Lb) && role.parts.contains(&Part::ControlPlane) {
            let message = "a machine cannot have the parts lb and control-plane: both listen on port 6443";
            return Err(file.refuse(message.to_owned()));
        }
        roles.insert(role.name.clone(), role);
    }
    Ok(roles)
}

/// Adds the contents of a file after those of its includes, without duplicates.
fn gather(
    file: &RoleFile,
    files: &BTreeMap<String, RoleFile>,
    path: &mut Vec<String>,
    role: &mut Role,
) -> Result<(), ProfileError> {
    if path.contains(&file.name) {
        return Err(file.refuse(format!("it includes itself through {}", path.join(", "))));
    }
    path.push(file.name.clone());
    for name in &file.body.include {
        let included = files
            .get(name)
            .ok_or_else(|| file.refuse(format!("it includes {name}, which is not in profiles/roles")))?;
        gather(included, files, path, role)?;
    }
    path.pop();
    role.parts.extend(&file.body.parts);
    add(&mut role.components, &file.body.components);
    add(&mut role.services, &file.body.services);
    add(&mut role.images, &file.body.images);
    Ok(())
}

pub(super) fn add<T: Clone + PartialEq>(to: &mut Vec<T>, from: &[T]) {
    for item in from {
        if !to.contains(item) {
            to.push(item.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(name: &str, text: &str) -> (String, RoleFile) {
        let path = PathBuf::from(format!("{name}.toml"));
        let body = parse(&path, text).unwrap();
        (name.to_owned(), RoleFile { name: name.to_owned(), path, body })
    }

    #[test]
    fn a_file_without_a_budget_is_not_a_role() {
        let files = BTreeMap::from([
            file("base", "description = 'all'"),
            file("lb", "description = 'lb'\ninclude = ['base']\nbudget-mib = 30"),
        ]);
        let roles = resolve(&files).unwrap();
        assert_eq!(roles.keys().collect::<Vec<_>>(), ["lb"]);
    }

    #[test]
    fn circular_includes_are_refused() {
        let files = BTreeMap::from([
            file("a", "description = ''\ninclude = ['b']\nbudget-mib = 1"),
            file("b", "description = ''\ninclude = ['a']"),
        ]);
        assert!(resolve(&files).is_err());
    }

    #[test]
    fn a_load_balancer_and_an_api_server_cannot_share_a_machine() {
        let files =
            BTreeMap::from([file("a", "description = ''\nparts = ['lb', 'control-plane']\nbudget-mib = 1")]);
        assert!(resolve(&files).unwrap_err().to_string().contains("both listen on port 6443"));
    }

    #[test]
    fn roles_have_the_parts_of_their_includes() {
        let roles = shipped().unwrap();
        assert_eq!(roles["stacked"].parts, [Part::Etcd, Part::ControlPlane].into());
        assert_eq!(roles["single"].parts, [Part::Etcd, Part::ControlPlane, Part::Worker].into());
    }
}
