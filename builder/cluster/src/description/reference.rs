//! Generates docs/reference/cluster.md from the types of `format`, and tests the examples.

use std::fmt::Write as _;

use images::profile::Catalog;
use images::profile::addon::{Addon, Setting};
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value};

use super::format::Description;
use super::parse_shipped;

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/cluster.md");

const INTRODUCTION: &str = "\
<!-- Generated: SLIPWAY_WRITE=1 cargo test -p cluster reference -->
# Cluster description reference

`slipway cluster new FILE` creates a cluster from a TOML file with these keys. [profiles/examples](../../profiles/examples) has
complete files to start from. To change a cluster later, edit `cluster.toml` in its directory: see [operating.md](operating.md).

A section can also be written in one line at the top of the file: `endpoint = { host = \"api.example\" }`.
";

/// A description with every section, so that each example fits.
const COMPLETE: &str = r#"
name = "prod"
endpoint = { virtual-address = "10.77.0.100" }
proxy = { url = "http://proxy.example", username = "node" }
kubernetes.oidc = { issuer = "https://login.example", client-id = "kubectl" }
log = { forward = "tls://logs.example:6514", ca = "" }

[network]
machines = "10.77.0.0/24"
gateway = "10.77.0.1"
subnet = [{ machines = "10.77.1.0/24", gateway = "10.77.1.1" }]
extra = [{ name = "storage", subnet = "10.78.0.0/24", cards = ["ice"] }]

[etcd.snapshot-store]
url = "https://s3.example/backup"
access-key = "key"
secret-key = "secret"

[[registry]]
host = "docker.io"
credentials = { username = "node", password = "secret" }

[[machine]]
name = "w1"
role = "worker"
address = "10.77.0.41"
addresses = { storage = "10.78.0.41" }
disk = { serial = "S4EWNX0M" }

[[machine]]
name = "lb1"
role = "lb"
address = "10.77.0.10"

[[machine]]
name = "s1"
role = "stacked"
address = "10.77.0.11"
addresses = { storage = "10.78.0.11" }
"#;
/// Only for its own keys, because a pool rules out some settings of networks.
const POOL: &str = "pool = [{ name = 'web', role = 'worker', subnet = '10.77.0.128/26', max = 5 }]";

struct Section {
    /// Such as `etcd.snapshot-store`. Empty for the top of the file.
    path: String,
    is_list: bool,
    about: String,
    keys: Vec<Key>,
}

struct Key {
    name: String,
    about: String,
    example: toml::Value,
}

/// Without the alternative of `null`, which TOML does not have.
fn present(schema: &Value) -> &Value {
    let any = schema.get("anyOf").and_then(Value::as_array);
    any.and_then(|any| any.iter().find(|one| one.get("type").is_none_or(|kind| kind != "null")))
        .unwrap_or(schema)
}

fn properties(schema: &Value) -> Option<&Map<String, Value>> {
    schema.get("properties")?.as_object()
}

fn about(schema: &Value) -> String {
    schema.get("description").and_then(Value::as_str).unwrap_or_default().replace('\n', " ")
}

fn example(name: &str, schema: &Value) -> toml::Value {
    let example = schema.pointer("/examples/0").unwrap_or_else(|| panic!("`{name}` has no example"));
    toml::Value::try_from(example).unwrap()
}

/// Adds the section at `path` and those below it.
fn collect(path: &str, is_list: bool, text: String, schema: &Value, sections: &mut Vec<Section>) {
    let place = sections.len();
    sections.push(Section { path: path.to_owned(), is_list, about: text, keys: Vec::new() });
    let required = schema.get("required").and_then(Value::as_array);
    let is_required = |name: &str| required.is_some_and(|required| required.iter().any(|one| one == name));
    let mut all: Vec<(&String, &Value)> = properties(schema).unwrap().iter().collect();
    all.sort_by_key(|(name, _)| !is_required(name));
    for (name, property) in all {
        let inner = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
        let value = present(property);
        let item = value.get("items").unwrap_or(value);
        if properties(item).is_some() {
            collect(&inner, value.get("items").is_some(), about(property), item, sections);
            continue;
        }
        let mut keys = Vec::new();
        let choices = value.get("oneOf").and_then(Value::as_array);
        for choice in choices.into_iter().flatten() {
            let (selector, _) = properties(choice).unwrap().iter().next().unwrap();
            let table = toml::Table::from_iter([(selector.clone(), example(&inner, choice))]);
            keys.push(Key { name: name.clone(), about: about(choice), example: table.into() });
        }
        match keys.first_mut() {
            Some(first) => first.about = format!("{} {}", about(property), first.about),
            None => {
                let mut text = about(property);
                if let Some(values) = value.get("enum").and_then(Value::as_array) {
                    let values: Vec<String> =
                        values.iter().filter(|it| !it.is_null()).map(|value| format!("`{value}`")).collect();
                    let _ = write!(text, " One of {}.", values.join(", "));
                }
                if is_required(name) {
                    text.push_str(" Required.");
                }
                let default = property.get("default").filter(|value| value.is_string() || value.is_number());
                if let Some(default) = default {
                    let _ = write!(text, " Default: `{default}`.");
                }
                keys.push(Key { name: name.clone(), about: text, example: example(&inner, property) });
            }
        }
        sections[place].keys.extend(keys);
    }
}

fn sections() -> Vec<Section> {
    let settings = SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
    let schema = settings.into_generator().into_root_schema_for::<Description>();
    let mut sections = Vec::new();
    collect("", false, String::new(), schema.as_value(), &mut sections);
    sections.extend(addon_sections());
    sections
}

/// One section for the add-ons that need no settings, and one for each that has some.
fn addon_sections() -> Vec<Section> {
    let addons = Catalog::shipped().unwrap().addons;
    let is_simple = |addon: &Addon| !addon.settings.values().any(|setting| setting.required);
    let simple = addons.iter().filter(|(_, addon)| is_simple(addon));
    let key = |(name, addon): (&String, &Addon)| Key {
        name: name.clone(),
        about: format!("{}.", addon.description),
        example: true.into(),
    };
    let about = "Software that runs in the cluster. [workloads.md](workloads.md) explains it.".to_owned();
    let first = Section { path: "addons".to_owned(), is_list: false, about, keys: simple.map(key).collect() };
    let with_settings = addons.iter().filter(|(_, addon)| !addon.settings.is_empty());
    let section = |(name, addon): (&String, &Addon)| {
        let key = |(name, setting): (&String, &Setting)| {
            let mut about = format!("{}.", setting.description);
            if setting.required {
                about.push_str(" Required.");
            }
            if let Some(default) = &setting.default {
                let _ = write!(about, " Default: `{default}`.");
            }
            Key { name: name.clone(), about, example: setting.example.clone() }
        };
        Section {
            path: format!("addons.{name}"),
            is_list: false,
            about: format!("{}.", addon.description),
            keys: addon.settings.iter().map(key).collect(),
        }
    };
    std::iter::once(first)
        .chain(with_settings.map(section))
        .filter(|section| !section.keys.is_empty())
        .collect()
}

fn markdown() -> String {
    let mut text = INTRODUCTION.to_owned();
    for Section { path, is_list, about, keys } in sections() {
        let _ = match (path.as_str(), is_list) {
            ("", _) => writeln!(text, "\n## Top of the file\n"),
            (path, true) => writeln!(text, "\n## `[[{path}]]`\n"),
            (path, false) => writeln!(text, "\n## `[{path}]`\n"),
        };
        if !about.is_empty() {
            let _ = writeln!(text, "{about}\n");
        }
        text.push_str("| example | meaning |\n|---|---|\n");
        for Key { name, about, example } in keys {
            let _ = writeln!(text, "| `{name} = {example}` | {} |", about.trim());
        }
    }
    text
}

/// The comments of keys link to pages by their file names alone.
fn with_folders(mut text: String) -> String {
    for folder in ["configure", "operate", "platforms", "start"] {
        for page in std::fs::read_dir(std::path::Path::new(PATH).with_file_name("..").join(folder)).unwrap() {
            let page = page.unwrap().file_name().into_string().unwrap();
            text = text.replace(&format!("]({page}"), &format!("](../{folder}/{page}"));
        }
    }
    text
}

#[test]
fn the_reference_of_descriptions_is_up_to_date() {
    let text = with_folders(markdown());
    if std::env::var_os("SLIPWAY_WRITE").is_some() {
        std::fs::write(PATH, &text).unwrap();
    }
    let is_same = std::fs::read_to_string(PATH).unwrap_or_default() == text;
    assert!(
        is_same,
        "docs/reference/cluster.md is out of date: SLIPWAY_WRITE=1 cargo test -p cluster reference writes it"
    );
}

#[test]
fn each_example_of_the_reference_works() {
    let validity = trust::pki::Validity::starting(jiff::Timestamp::now(), std::time::Duration::from_hours(1));
    let ca = trust::pki::Authority::generate("company", validity.unwrap()).unwrap().certificate;
    let mut complete: toml::Table = toml::from_str(COMPLETE).unwrap();
    complete["log"]["ca"] = ca.clone().into();
    let mut addons = toml::Table::new();
    for (name, addon) in Catalog::shipped().unwrap().addons {
        let required = addon.settings.into_iter().filter(|(_, setting)| setting.required);
        let settings: toml::Table = required.map(|(name, setting)| (name, setting.example)).collect();
        if !settings.is_empty() {
            addons.insert(name, settings.into());
        }
    }
    complete.insert("addons".to_owned(), addons.into());
    for Section { path, keys, .. } in sections() {
        for Key { name, example, .. } in keys {
            let pool = POOL.parse::<toml::Table>().unwrap().into_iter().filter(|_| path == "pool");
            let mut description = toml::Value::Table(complete.clone().into_iter().chain(pool).collect());
            let mut section = &mut description;
            for part in path.split('.').filter(|part| !part.is_empty()) {
                let table = section.as_table_mut().unwrap();
                section = table.entry(part).or_insert_with(|| toml::Table::new().into());
                if section.is_array() {
                    section = &mut section[0];
                }
            }
            let is_certificate = example.as_str() == Some(machine_config::pem::EXAMPLE);
            let value = if is_certificate { ca.clone().into() } else { example };
            section.as_table_mut().unwrap().insert(name.clone(), value);
            let text = toml::to_string(&description).unwrap();
            parse_shipped(&text).unwrap_or_else(|error| panic!("{path} {name}: {error}\n{text}"));
        }
    }
}
