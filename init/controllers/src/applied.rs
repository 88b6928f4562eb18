//! The record of objects that control planes have applied besides the base objects. Pure.
//!
//! The ConfigMap `slipway-applied` has it, because control planes get a new config or version one after another: those with
//! an older one leave the objects alone. Versions up to 0.2.0 read and write all its keys except `owned` and `refused`.

use std::collections::{BTreeMap, BTreeSet};

use kube::FIELD_MANAGER;
use kube::objects::Metadata;
use machine_config::machine::Manifests;
use serde::Deserialize;
use serde_json::{Value, json};

use super::objects::Object;

pub(super) const PATH: &str = "/api/v1/namespaces/kube-system/configmaps/slipway-applied";
/// In place of an unknown UID or digest.
const UNKNOWN: &str = "-";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Applied {
    /// Of the machine config.
    pub serial: u64,
    /// Of the image, in seconds. Increases with each version.
    pub built: u64,
    /// The digest of all files of the operator, while all their objects are applied.
    pub manifests: String,
    pub objects: BTreeMap<Identity, Entry>,
    /// Refusals of the operator's objects, for `slipway cluster apply`. Absent while objects change.
    pub refused: Option<Vec<String>>,
}

/// An object's path without the version: all versions of a kind show the same objects.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Identity(String);

impl Identity {
    pub(super) fn of(path: &str) -> Self {
        let version = if path.starts_with("/apis/") { 3 } else { 2 };
        let segments = path.split('/').enumerate().filter(|(position, _)| *position != version);
        Self(segments.map(|(_, segment)| segment).collect::<Vec<_>>().join("/"))
    }

    /// With such an object, Kubernetes would delete others and their data.
    fn has_data(&self) -> bool {
        let collection = self.0.rsplit('/').nth(1).unwrap_or_default();
        let is_its_kind = |kind: &&str| collection.strip_suffix('s') == Some(&kind.to_lowercase());
        Manifests::KINDS_WITH_DATA.iter().any(is_its_kind)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    pub path: String,
    pub uid: Option<String>,
    /// Of the object as it was applied. Absent if it is unknown what the API server has.
    pub digest: Option<String>,
}

impl Entry {
    /// Whether Slipway has applied `found`, which is now at this path. It may be another client's.
    pub(super) fn owns(&self, found: &Metadata) -> bool {
        let is_uncertain = self.uid.is_none() || self.digest.is_none();
        let is_managed = found.managed_fields.iter().any(|fields| fields.manager == FIELD_MANAGER);
        self.uid.as_ref() == Some(&found.uid) || (is_uncertain && is_managed)
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Data {
    serial: String,
    built: String,
    manifests: String,
    /// A path per line.
    objects: String,
    /// UID and digest for each line of `objects`.
    owned: String,
    refused: Option<String>,
}

impl Applied {
    pub(super) fn parse(config_map: &Value) -> Self {
        let data = config_map.get("data").and_then(|data| Data::deserialize(data).ok()).unwrap_or_default();
        let mut owned = data.owned.lines();
        let entry = |path: &str| {
            let (uid, digest) =
                owned.next().and_then(|line| line.split_once(' ')).unwrap_or((UNKNOWN, UNKNOWN));
            let [uid, digest] = [uid, digest].map(|text| (text != UNKNOWN).then(|| text.to_owned()));
            (Identity::of(path), Entry { path: path.to_owned(), uid, digest })
        };
        Self {
            serial: data.serial.parse().unwrap_or(0),
            built: data.built.parse().unwrap_or(0),
            objects: data.objects.lines().map(entry).collect(),
            refused: data.refused.map(|text| text.lines().map(str::to_owned).collect()),
            manifests: data.manifests,
        }
    }

    /// The API server refuses the ConfigMap unless it still has `resource_version`.
    pub(super) fn object(&self, resource_version: Option<&str>) -> Object {
        let owned = |Entry { uid, digest, .. }: &Entry| {
            [uid, digest].map(|text| text.as_deref().unwrap_or(UNKNOWN)).join(" ")
        };
        let mut body = json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": { "name": "slipway-applied", "namespace": "kube-system" },
            "data": {
                "serial": self.serial.to_string(),
                "built": self.built.to_string(),
                "manifests": self.manifests,
                "objects": self.objects.values().map(|entry| &*entry.path).collect::<Vec<_>>().join("\n"),
                "owned": self.objects.values().map(owned).collect::<Vec<_>>().join("\n"),
            },
        });
        if let Some(refused) = &self.refused {
            body["data"]["refused"] = refused.join("\n").into();
        }
        if let Some(version) = resource_version {
            body["metadata"]["resourceVersion"] = version.into();
        }
        Object { path: PATH.to_owned(), editable: None, body }
    }

    pub(super) fn is_newer_than(&self, serial: u64, built: u64) -> bool {
        (self.serial, self.built) > (serial, built)
    }

    /// The entries by the digest of their object.
    pub(super) fn by_digest(&self) -> BTreeMap<&str, &Entry> {
        self.objects.values().filter_map(|entry| Some((entry.digest.as_deref()?, entry))).collect()
    }

    /// Records an object that an older version has applied. Returns false if that version did not know it.
    pub(super) fn adopt(&mut self, path: &str, digest: &str) -> bool {
        let entry = self.objects.get_mut(&Identity::of(path)).filter(|entry| entry.digest.is_none());
        entry.map(|entry| entry.digest = Some(digest.to_owned())).is_some()
    }

    /// Notes that an object may change, so that an interruption loses none. Returns its entry from before.
    pub(super) fn begin(&mut self, path: &str) -> Option<Entry> {
        (self.manifests, self.refused) = (String::new(), None);
        let identity = Identity::of(path);
        let uid = self.objects.get(&identity).and_then(|entry| entry.uid.clone());
        self.objects.insert(identity, Entry { path: path.to_owned(), uid, digest: None })
    }

    /// Sets or removes the entry of the object at `path`.
    pub(super) fn set(&mut self, path: &str, entry: Option<Entry>) {
        match entry {
            Some(entry) => self.objects.insert(Identity::of(path), entry),
            None => self.objects.remove(&Identity::of(path)),
        };
    }

    /// Returns the objects to delete when only `wanted` stay. Forgets those that stay for their data.
    pub(super) fn obsolete(&mut self, wanted: &BTreeSet<Identity>) -> Vec<Entry> {
        self.objects.retain(|identity, _| wanted.contains(identity) || !identity.has_data());
        let others = self.objects.iter().filter(|(identity, _)| !wanted.contains(identity));
        others.map(|(_, entry)| entry.clone()).collect()
    }

    /// Whether a wanted object has this UID. Two API groups can show the same object.
    pub(super) fn is_wanted(&self, uid: &str, wanted: &BTreeSet<Identity>) -> bool {
        let mut entries = wanted.iter().filter_map(|identity| self.objects.get(identity));
        entries.any(|entry| entry.uid.as_deref() == Some(uid))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_release(paths: &[&str]) -> Applied {
        Applied::parse(
            &json!({ "data": { "serial": "3", "built": "10", "manifests": "1f", "objects": paths.join("\n") } }),
        )
    }

    #[test]
    fn the_record_is_read_as_it_was_written() {
        let mut applied = of_release(&["/api/v1/namespaces/a/services/b", "/api/v1/nodes/c"]);
        assert_eq!((applied.serial, applied.objects.len(), &*applied.manifests), (3, 2, "1f"));
        let path = "/apis/x/v1/pools/d";
        applied.set(
            path,
            Some(Entry { path: path.to_owned(), uid: Some("u".into()), digest: Some("d".into()) }),
        );
        for refused in [None, Some(vec![]), Some(vec!["a".to_owned(), "b".to_owned()])] {
            applied.refused = refused;
            assert_eq!(Applied::parse(&applied.object(None).body), applied);
        }
        assert_eq!(Applied::parse(&Value::Null), Applied::default());
    }

    #[test]
    fn a_machine_with_an_older_config_or_version_is_no_longer_in_charge() {
        let applied = of_release(&[]);
        assert!(applied.is_newer_than(2, 11) && applied.is_newer_than(3, 9));
        assert!(!applied.is_newer_than(3, 10) && !applied.is_newer_than(4, 1));
    }

    #[test]
    fn objects_with_data_and_those_with_another_version_stay() {
        let gone = "/apis/apps/v1/namespaces/a/deployments/web";
        let mut applied = of_release(&[
            gone,
            "/api/v1/namespaces/a",
            "/api/v1/namespaces/a/persistentvolumeclaims/data",
            "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/pools.example",
            "/apis/example/v1beta1/namespaces/a/databases/shop",
        ]);
        let obsolete =
            applied.obsolete(&[Identity::of("/apis/example/v1/namespaces/a/databases/shop")].into());
        assert_eq!(obsolete.iter().map(|entry| &entry.path).collect::<Vec<_>>(), [gone]);
    }
}
