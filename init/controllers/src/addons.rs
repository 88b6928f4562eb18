//! The objects of add-ons and the operator's own ones, as the machine config selects them.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read as _};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::read::GzDecoder;
use machine_config::machine::Manifests;
use node_common::{files, paths};
use serde::Deserialize;
use serde_json::{Map, Value};

/// Of an add-on's file. Definitions of custom resources are long.
const FILE_MAX: u64 = 4 << 20;
/// Of the operator's objects.
const MANIFESTS_MAX: u64 = 32 << 20;

/// Made by `slipway build` from `profiles/addons`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AddonFile {
    /// The defaults; `null` without one.
    settings: Map<String, Value>,
    objects: Vec<Value>,
}

/// Returns the objects of all add-ons, and why some are missing.
pub(super) fn objects(addons: &BTreeMap<String, toml::Table>) -> (Vec<Value>, Vec<String>) {
    let (mut objects, mut problems) = (Vec::new(), Vec::new());
    for (name, settings) in addons {
        let path = Path::new(paths::ADDONS).join(format!("{name}.json"));
        let rendered = match files::read_text(&path, FILE_MAX) {
            Ok(text) => render(&text, settings).map_err(|error| error.to_string()),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                Err("this machine's version does not have it".to_owned())
            }
            Err(error) => Err(error.to_string()),
        };
        match rendered {
            Ok(rendered) => objects.extend(rendered),
            Err(why) => problems.push(format!("add-on {name}: {why}")),
        }
    }
    (objects, problems)
}

/// Inserts the settings. Objects that need a setting without a value are left out.
fn render(file: &str, settings: &toml::Table) -> Result<Vec<Value>, serde_json::Error> {
    let file: AddonFile = serde_json::from_slice(file.as_bytes())?;
    let mut values = file.settings;
    for (name, value) in settings {
        values.insert(name.clone(), serde_json::to_value(value)?);
    }
    Ok(file.objects.iter().filter_map(|object| insert(object, &values)).collect())
}

fn insert(value: &Value, settings: &Map<String, Value>) -> Option<Value> {
    Some(match value {
        Value::String(text) => return insert_text(text, settings),
        Value::Array(items) => items.iter().map(|item| insert(item, settings)).collect::<Option<_>>()?,
        Value::Object(fields) => {
            let field = |(name, value): (&String, &Value)| Some((name.clone(), insert(value, settings)?));
            Value::Object(fields.iter().map(field).collect::<Option<_>>()?)
        }
        other => other.clone(),
    })
}

/// A text that is only a reference gets the setting's type.
fn insert_text(text: &str, settings: &Map<String, Value>) -> Option<Value> {
    let (mut result, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once("${") {
        let Some((name, after)) = after.split_once('}') else { break };
        let value = settings.get(name).filter(|value| !value.is_null())?;
        if before.is_empty() && after.is_empty() && result.is_empty() {
            return Some(value.clone());
        }
        result.push_str(before);
        match value {
            Value::String(value) => result.push_str(value),
            value => result.push_str(&value.to_string()),
        }
        rest = after;
    }
    result.push_str(rest);
    Some(Value::String(result))
}

/// Gives the speakers of MetalLB their default timeouts.
pub(super) fn slow_down(object: &mut Value) {
    if let Some(Value::String(text)) =
        object.pointer_mut("/spec/template/metadata/annotations/slipway-memberlist")
    {
        *text = text.replace("\"300ms\"", "\"1s\"").replace("\"150ms\"", "\"500ms\"");
    }
}

/// Unpacks the operator's objects.
pub(super) fn unpack(manifests: &Manifests) -> Result<Vec<Value>, String> {
    let failed = |error: &dyn std::fmt::Display| format!("unpacking `manifests`: {error}");
    let packed = STANDARD.decode(manifests.secret.expose()).map_err(|error| failed(&error))?;
    let mut text = String::new();
    let mut decoder = GzDecoder::new(packed.as_slice()).take(MANIFESTS_MAX);
    decoder.read_to_string(&mut text).map_err(|error| failed(&error))?;
    serde_json::from_slice(text.as_bytes()).map_err(|error| failed(&error))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn settings_are_inserted_with_their_type_or_as_text() {
        let file = json!({
            "settings": { "ranges": null, "replicas": 1, "name": "a" },
            "objects": [
                { "spec": { "addresses": "${ranges}" } },
                { "replicas": "${replicas}", "args": ["--name=${name}-${replicas}", "$(POD_IP)"] },
            ],
        });
        let render = |settings: &str| render(&file.to_string(), &settings.parse().unwrap()).unwrap();
        let second = |replicas: u8| json!({ "replicas": replicas, "args": [format!("--name=a-{replicas}"), "$(POD_IP)"] });
        assert_eq!(render(""), [second(1)], "the first one needs a setting that has no value");
        let ranges = json!({ "spec": { "addresses": ["10.0.0.1/32"] } });
        assert_eq!(render("ranges = ['10.0.0.1/32']\nreplicas = 2"), [ranges, second(2)]);
    }
}
