//! `profiles/addons/NAME/`: software in a cluster that its description turns on.
//!
//! `addon.toml` has the settings, `manifest.yaml` the Kubernetes objects. `${NAME}` in an object stands for a setting.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::json;
use toml::Table;

use super::{ProfileError, parse, read};
use crate::objects;

/// The add-ons of this repository, for commands that run elsewhere.
const SHIPPED: [(&str, &str); 4] = [
    ("local-storage", include_str!("../../../../profiles/addons/local-storage/addon.toml")),
    ("metallb", include_str!("../../../../profiles/addons/metallb/addon.toml")),
    ("metrics-server", include_str!("../../../../profiles/addons/metrics-server/addon.toml")),
    ("nfs", include_str!("../../../../profiles/addons/nfs/addon.toml")),
];

pub type Addons = BTreeMap<String, Addon>;

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Addon {
    pub description: String,
    #[serde(default)]
    pub settings: BTreeMap<String, Setting>,
    #[serde(skip)]
    directory: PathBuf,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Setting {
    pub description: String,
    /// Has the setting's type.
    pub example: toml::Value,
    pub default: Option<toml::Value>,
    #[serde(default)]
    pub required: bool,
}

/// Returns the add-ons of this repository.
pub fn shipped() -> Result<Addons, ProfileError> {
    let addon = |(name, text): (&str, &str)| -> Result<_, ProfileError> {
        let directory = PathBuf::from(format!("profiles/addons/{name}"));
        Ok((name.to_owned(), Addon::parse(&directory, text)?))
    };
    SHIPPED.into_iter().map(addon).collect()
}

impl Addon {
    pub(super) fn load(directory: &Path) -> Result<Self, ProfileError> {
        Self::parse(directory, &read(&directory.join("addon.toml"))?)
    }

    fn parse(directory: &Path, text: &str) -> Result<Self, ProfileError> {
        let addon: Self = parse(&directory.join("addon.toml"), text)?;
        Ok(Self { directory: directory.to_owned(), ..addon })
    }

    /// Why these settings cannot be used: the setting's name and the reason.
    #[must_use]
    pub fn objections(&self, settings: &Table) -> Vec<(String, String)> {
        let mut found = Vec::new();
        for (name, value) in settings {
            match self.settings.get(name) {
                None => {
                    let known: Vec<&str> = self.settings.keys().map(String::as_str).collect();
                    let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
                    found.push((name.clone(), format!("unknown setting `{name}`: the settings are {known}")));
                }
                Some(setting) if !has_type_of(value, &setting.example) => {
                    found.push((name.clone(), format!("`{name}` needs a value such as {}", setting.example)));
                }
                Some(_) => {}
            }
        }
        for (name, setting) in self.settings.iter().filter(|(_, setting)| setting.required) {
            if !settings.contains_key(name) {
                found.push((name.clone(), format!("it needs `{name} = {}`", setting.example)));
            }
        }
        found
    }

    /// The file for the images of control planes: the objects, and the defaults of the settings.
    pub(crate) fn image_file(&self) -> Result<String, ProfileError> {
        let path = self.directory.join("manifest.yaml");
        let text = read(&path)?;
        let refuse = |message| ProfileError::Reference { path: path.clone(), message };
        let objects = objects::parse(&text).map_err(|error| refuse(error.to_string()))?;
        let known: BTreeSet<&str> = self.settings.keys().map(String::as_str).collect();
        if let Some(name) = references(&text).find(|name| !known.contains(name)) {
            return Err(refuse(format!("${{{name}}} is not a setting of addon.toml")));
        }
        let defaults: BTreeMap<&String, &Option<toml::Value>> =
            self.settings.iter().map(|(name, setting)| (name, &setting.default)).collect();
        Ok(json!({ "settings": defaults, "objects": objects }).to_string())
    }
}

/// The names in `${NAME}`.
fn references(text: &str) -> impl Iterator<Item = &str> {
    text.split("${").skip(1).filter_map(|rest| Some(rest.split_once('}')?.0))
}

fn has_type_of(value: &toml::Value, example: &toml::Value) -> bool {
    match (value.as_array(), example.as_array()) {
        (Some(values), Some(examples)) => {
            let first = examples.first();
            values.iter().all(|value| first.is_none_or(|example| value.same_type(example)))
        }
        _ => value.same_type(example),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn objects_of(file: &str) -> Value {
        serde_json::from_str::<Value>(file).unwrap()["objects"].take()
    }

    const TEXT: &str = "\
description = 'd'
[settings.ranges]
description = 'r'
example = ['10.0.0.1-10.0.0.9']
required = true
[settings.replicas]
description = 'n'
example = 2
default = 1
";

    #[test]
    fn settings_have_the_type_of_the_example() {
        let addon = Addon::parse(Path::new("a"), TEXT).unwrap();
        let objections = |text: &str| addon.objections(&text.parse().unwrap());
        assert_eq!(objections("ranges = ['10.0.0.1/32']\nreplicas = 3"), []);
        let found = objections("ranges = [1]\nreplicas = '3'\nsize = 1");
        let reasons: Vec<&str> = found.iter().map(|(_, reason)| reason.as_str()).collect();
        assert_eq!(
            reasons,
            [
                "`ranges` needs a value such as [\"10.0.0.1-10.0.0.9\"]",
                "`replicas` needs a value such as 2",
                "unknown setting `size`: the settings are ranges, replicas",
            ]
        );
        assert_eq!(objections("")[0].1, "it needs `ranges = [\"10.0.0.1-10.0.0.9\"]`");
    }

    #[test]
    fn the_file_of_an_image_has_objects_and_defaults() {
        let directory = tempfile::tempdir().unwrap();
        let addon = Addon::parse(directory.path(), TEXT).unwrap();
        let manifest = directory.path().join("manifest.yaml");
        let object = "apiVersion: v1\nkind: Pod\nmetadata: {name: p}\nspec: ";
        std::fs::write(&manifest, format!("{object}'${{ranges}}'\n")).unwrap();
        let file = addon.image_file().unwrap();
        assert_eq!(objects_of(&file)[0]["spec"], "${ranges}");
        assert!(file.contains(r#""settings":{"ranges":null,"replicas":1}"#), "{file}");
        std::fs::write(&manifest, format!("{object}'${{range}}'\n")).unwrap();
        assert!(addon.image_file().unwrap_err().to_string().contains("${range} is not a setting"));
    }

    #[test]
    fn all_addons_of_this_repository_are_shipped_and_can_be_read() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let profiles = crate::profile::Profiles::load(&root).unwrap();
        assert!(profiles.addons.keys().eq(shipped().unwrap().keys()));
        for addon in profiles.addons.values() {
            assert!(!objects_of(&addon.image_file().unwrap()).as_array().unwrap().is_empty());
        }
    }
}
