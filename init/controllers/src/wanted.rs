//! The objects of add-ons and of the operator, each once. Pure.

use std::collections::BTreeMap;

use serde_json::Value;
use services::merge;
use sha2::{Digest as _, Sha256};

use super::objects::Object;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// Also if the operator's files change some of its fields.
    Addon,
    Operator,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Wanted {
    pub body: Value,
    pub digest: String,
    pub origin: Origin,
}

/// Group, kind, namespace and name.
type Key = [String; 4];

fn key(object: &Value) -> Key {
    let text = |field| object.pointer(field).and_then(Value::as_str).filter(|text| !text.is_empty());
    let group = text("/apiVersion").and_then(|version| Some(version.split_once('/')?.0));
    let namespace = text("/metadata/namespace").or(Some("default"));
    [group, text("/kind"), namespace, text("/metadata/name")].map(|text| text.unwrap_or_default().to_owned())
}

/// Takes the operator's changes of base objects out of `manifests`.
pub(super) fn take_changes(base: &[Object], manifests: &mut Vec<Value>) -> Vec<Value> {
    let keys: Vec<Key> = base.iter().map(|object| key(&object.body)).collect();
    manifests.extract_if(.., |object| keys.contains(&key(object))).collect()
}

/// Adds the operator's fields to base objects. With two writers, each would undo the other.
pub(super) fn change(base: &mut [Object], changes: &[Value]) {
    for change in changes {
        let changed = key(change);
        for object in base.iter_mut().filter(|object| key(&object.body) == changed) {
            merge(&mut object.body, change.clone());
        }
    }
}

/// The operator's fields are added to an add-on's object. Of two objects of the operator, the last one counts.
pub(super) fn all(addons: Vec<Value>, manifests: Vec<Value>) -> Vec<Wanted> {
    let mut objects: Vec<(Value, Origin)> = addons.into_iter().map(|body| (body, Origin::Addon)).collect();
    let mut positions: BTreeMap<Key, usize> = objects.iter().map(|(body, _)| key(body)).zip(0..).collect();
    for object in manifests {
        let position = *positions.entry(key(&object)).or_insert(objects.len());
        match objects.get_mut(position) {
            Some((body, Origin::Addon)) => merge(body, object),
            Some((body, Origin::Operator)) => *body = object,
            None => objects.push((object, Origin::Operator)),
        }
    }
    let wanted = |(body, origin): (Value, Origin)| {
        // Half of it, because one ConfigMap has the digests of all objects.
        let digest = format!("{:.32x}", Sha256::digest(body.to_string()));
        Wanted { body, digest, origin }
    };
    objects.into_iter().map(wanted).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn config_map(name: &str, data: &Value) -> Value {
        json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": name }, "data": data })
    }

    #[test]
    fn the_operator_changes_fields_of_an_addon_and_replaces_an_own_object() {
        let (first, second) = (json!({ "a": "1", "b": "1" }), json!({ "b": "2" }));
        let manifests = [("own", &first), ("addon", &second), ("own", &second)];
        let all = all(
            vec![config_map("addon", &first)],
            manifests.map(|(name, data)| config_map(name, data)).into(),
        );
        let found: Vec<_> = all.iter().map(|object| (object.origin, object.body["data"].clone())).collect();
        assert_eq!(found, [(Origin::Addon, json!({ "a": "1", "b": "2" })), (Origin::Operator, second)]);
        assert_eq!(all[0].digest.len(), 32);
    }

    #[test]
    fn the_operator_changes_fields_of_a_base_object() {
        let body = config_map("coredns", &json!({ "Corefile": "ours", "fallback": "ours" }));
        let mut base = [Object { path: String::new(), body, editable: None }];
        let own = config_map("own", &json!({}));
        let mut manifests = vec![config_map("coredns", &json!({ "Corefile": "theirs" })), own.clone()];
        let changes = take_changes(&base, &mut manifests);
        change(&mut base, &changes);
        assert_eq!(base[0].body["data"], json!({ "Corefile": "theirs", "fallback": "ours" }));
        assert_eq!(manifests, [own]);
    }
}
