//! Profiles: the contents of images, as data below `profiles/`.
//!
//! Errors name file, line and column.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use machine_config::Arch;
use machine_config::service::ServiceSpec;
use serde::de::DeserializeOwned;

pub mod addon;
mod arch;
pub mod component;
pub mod extension;
mod kubernetes;
pub mod name;
pub mod role;
pub mod tools;

pub use addon::Addons;
pub use component::{Component, Source};
pub use extension::{Extension, Extensions};
pub use name::{ComponentName, Suite, ToolSetName};
pub use role::{Role, RoleFile, Roles};
pub use tools::ToolSet;

/// Only a checkout has the components of tests. Of two with the same name, the later one counts.
pub const COMPONENT_DIRECTORIES: [&str; 2] = ["tests/components", "profiles/components"];

#[derive(Debug, Clone)]
pub struct Profiles {
    /// The directory with `profiles/` and `kernel-config/`.
    pub root: PathBuf,
    pub arch: Arch,
    pub components: BTreeMap<ComponentName, Component>,
    pub tools: BTreeMap<ToolSetName, ToolSet>,
    /// With includes resolved.
    pub roles: Roles,
    pub addons: Addons,
    pub extensions: Extensions,
    pub services: BTreeMap<String, ServiceSpec>,
}

/// What the description of a cluster can name.
#[derive(Debug, Clone, PartialEq)]
pub struct Catalog {
    pub roles: Roles,
    pub addons: Addons,
    pub extensions: Extensions,
    pub kubernetes_versions: Vec<String>,
}

impl Catalog {
    /// Returns the catalog of this repository, for commands that run elsewhere.
    pub fn shipped() -> Result<Self, ProfileError> {
        Ok(Self {
            roles: role::shipped()?,
            addons: addon::shipped()?,
            extensions: extension::shipped()?,
            kubernetes_versions: kubernetes::SHIPPED.map(str::to_owned).into(),
        })
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ProfileError {
    #[error("reading {}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    #[error("{}:{line}:{column}: {message}", path.display())]
    Parse {
        path: PathBuf,
        /// From 1.
        line: usize,
        /// In characters, from 1.
        column: usize,
        message: String,
    },
    /// A reference between files is wrong.
    #[error("{}: {message}", path.display())]
    Reference { path: PathBuf, message: String },
}

impl Profiles {
    /// Reads `root/profiles`.
    pub fn load(root: &Path) -> Result<Self, ProfileError> {
        let profiles = root.join("profiles");
        let mut components = BTreeMap::new();
        for place in COMPONENT_DIRECTORIES {
            for directory in listed(&root.join(place), |path| path.join("component.toml").is_file())? {
                let versions = kubernetes::versions(Component::load(&directory)?)?;
                components.extend(versions.into_iter().map(|component| (component.name.clone(), component)));
            }
        }
        let mut tools = BTreeMap::new();
        for path in listed(&profiles.join("tools"), is_toml)? {
            let set = ToolSet::load(&path)?;
            tools.insert(set.name.clone(), set);
        }
        let mut services = BTreeMap::new();
        for path in listed(&profiles.join("services"), is_toml)? {
            let service: ServiceSpec = parse(&path, &read(&path)?)?;
            if path.file_stem().and_then(|stem| stem.to_str()) != Some(service.name.as_str()) {
                let message = format!("the service's name {} differs from the file's", service.name);
                return Err(ProfileError::Reference { path, message });
            }
            services.insert(service.name.to_string(), service);
        }
        let mut files = BTreeMap::new();
        for path in listed(&profiles.join("roles"), is_toml)? {
            let file = RoleFile::parse(&path, &read(&path)?)?;
            files.insert(file.name.clone(), file);
        }
        let roles = role::resolve(&files)?;
        for role in roles.values() {
            let refuse = |message| ProfileError::Reference { path: role.path.clone(), message };
            if let Some(name) =
                role.components.iter().chain(&role.images).find(|name| !components.contains_key(*name))
            {
                return Err(refuse(format!("there is no component {name} in profiles/components")));
            }
            if let Some(name) = role.services.iter().find(|name| !services.contains_key(*name)) {
                return Err(refuse(format!("there is no service {name} in profiles/services")));
            }
        }
        let mut addons = Addons::new();
        for directory in listed(&profiles.join("addons"), |path| path.join("addon.toml").is_file())? {
            let name = directory.file_name().unwrap_or_default().to_string_lossy().into_owned();
            addons.insert(name, addon::Addon::load(&directory)?);
        }
        let mut loaded = Self {
            root: root.to_path_buf(),
            arch: Arch::default(),
            components,
            tools,
            roles,
            addons,
            extensions: Extensions::new(),
            services,
        };
        for path in listed(&profiles.join("extensions"), is_toml)? {
            let extension = Extension::parse(&path, &read(&path)?)?;
            loaded
                .define(&extension)
                .map_err(|error| ProfileError::Reference { path, message: error.to_string() })?;
        }
        Ok(loaded)
    }

    pub fn component(&self, name: &ComponentName) -> anyhow::Result<&Component> {
        let known = self.components.get(name);
        known.with_context(|| format!("there is no component {name} in profiles/components"))
    }

    /// The components that extensions can add to images. Kernel modules have licences of their own, so they count only if a role has them.
    pub fn optional_components(&self) -> impl Iterator<Item = &ComponentName> {
        let is_used = |name| self.roles.values().any(|role| role.extensions.contains_key(name));
        self.extensions
            .values()
            .filter(move |it| !it.compiles_modules() || is_used(&it.name))
            .flat_map(|extension| &extension.components)
    }

    pub fn role(&self, name: &str) -> anyhow::Result<&Role> {
        let known = || self.roles.keys().cloned().collect::<Vec<_>>().join(", ");
        let role = self.roles.get(name);
        role.with_context(|| format!("there is no role {name}: the roles are {}", known()))
    }

    /// Compiles our own programs faster, into larger files.
    pub fn compile_for_development(&mut self) {
        for component in self.components.values_mut() {
            if let Source::Cargo(source) = &mut component.source
                && source.profile == "image"
            {
                "image-dev".clone_into(&mut source.profile);
            }
        }
    }

    pub fn tool_set(&self, name: &str) -> anyhow::Result<&ToolSet> {
        let known = self.tools.get(name);
        known.with_context(|| format!("there is no tool set {name} in profiles/tools"))
    }

    #[must_use]
    pub fn lock_path(&self) -> PathBuf {
        self.root.join("profiles/slipway.lock")
    }

    /// Public keys of Debian's archive.
    #[must_use]
    pub fn keys_directory(&self) -> PathBuf {
        self.root.join("profiles/keys")
    }

    #[must_use]
    pub fn kernel_config_directory(&self) -> PathBuf {
        self.root.join("kernel-config")
    }
}

fn is_toml(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "toml")
}

/// The sorted entries of a directory that match `keep`. A missing directory is empty.
fn listed(directory: &Path, keep: impl Fn(&Path) -> bool) -> Result<Vec<PathBuf>, ProfileError> {
    let failed = |source| ProfileError::Read { path: directory.to_path_buf(), source };
    let entries = match std::fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(failed(error)),
    };
    let mut found = Vec::new();
    for entry in entries {
        let path = entry.map_err(failed)?.path();
        if keep(&path) {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

pub(crate) fn read(path: &Path) -> Result<String, ProfileError> {
    std::fs::read_to_string(path).map_err(|source| ProfileError::Read { path: path.to_path_buf(), source })
}

/// Parses a profile. `path` is for error messages.
pub(crate) fn parse<T: DeserializeOwned>(path: &Path, text: &str) -> Result<T, ProfileError> {
    machine_config::nesting::check(text).map_err(|error| at(path, text, error.offset, error.to_string()))?;
    toml::from_str(text).map_err(|error| {
        let offset = error.span().map_or(0, |span| span.start);
        at(path, text, offset, error.message().trim().to_owned())
    })
}

/// Makes an error for the byte at `offset`.
pub(crate) fn at(path: &Path, text: &str, offset: usize, message: String) -> ProfileError {
    let before = text.get(..offset).unwrap_or(text);
    let line = before.matches('\n').count() + 1;
    let column = before.chars().rev().take_while(|&character| character != '\n').count() + 1;
    ProfileError::Parse { path: path.to_path_buf(), line, column, message }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, serde::Deserialize)]
    #[serde(deny_unknown_fields, rename_all = "kebab-case")]
    struct Probe {
        #[expect(dead_code, reason = "only whether it parses is looked at")]
        name: String,
    }

    #[test]
    fn an_unknown_field_is_refused_at_its_line_and_column() {
        let error = parse::<Probe>(Path::new("probe.toml"), "name = \"x\"\n  nmae = 1\n").unwrap_err();
        let ProfileError::Parse { line, column, message, .. } = &error else { panic!("{error}") };
        assert_eq!((*line, *column), (2, 3), "{message}");
        assert!(message.contains("nmae"), "{message}");
    }

    #[test]
    fn the_profiles_of_this_repository_load() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let profiles = Profiles::load(&root).unwrap();
        assert!(profiles.components.contains_key("etcd"));
        assert!(profiles.roles.keys().eq(role::shipped().unwrap().keys()));
    }
}
