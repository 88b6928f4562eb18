use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;

use super::super::fake::with_api;
use super::*;

/// A model of the API server. It has ConfigMaps, and Pools in two versions after the ConfigMap `definition`.
#[derive(Default)]
struct Server {
    /// By name.
    objects: BTreeMap<String, Value>,
    record: Option<Value>,
    counter: u32,
    /// The names of the objects that Slipway has written.
    writes: Vec<String>,
    refuses_deletions: bool,
    /// All requests after these fail, as if the agent had stopped.
    requests_left: Option<u32>,
}

impl Server {
    fn reply(&mut self, method: &str, path: &str, mut body: Value) -> (StatusCode, Value) {
        let refusal = |status| (status, json!({ "message": "no" }));
        let found = |object: Option<&Value>| {
            object.map_or(refusal(StatusCode::NOT_FOUND), |it| (StatusCode::OK, it.clone()))
        };
        let resource =
            |name, kind| json!({ "resources": [{ "name": name, "kind": kind, "namespaced": true }] });
        match &mut self.requests_left {
            Some(0) => return refusal(StatusCode::SERVICE_UNAVAILABLE),
            Some(left) => *left -= 1,
            None => {}
        }
        self.counter += 1;
        let path = path.split('?').next().unwrap();
        let name = path.rsplit('/').next().unwrap();
        match (method, path) {
            ("GET", "/api/v1") => (StatusCode::OK, resource("configmaps", "ConfigMap")),
            ("GET", "/apis/x/v1" | "/apis/x/v2") if self.objects.contains_key("definition") => {
                (StatusCode::OK, resource("pools", "Pool"))
            }
            ("GET", applied::PATH) => found(self.record.as_ref()),
            ("PATCH", applied::PATH) => {
                let stored = self.record.as_ref().map(|record| &record["metadata"]["resourceVersion"]);
                assert_eq!(body["metadata"].get("resourceVersion"), stored);
                body["metadata"]["resourceVersion"] = self.counter.to_string().into();
                (StatusCode::OK, self.record.insert(body).clone())
            }
            ("GET", _) => found(self.objects.get(name)),
            ("PATCH", _) if body["data"] == INVALID => refusal(StatusCode::UNPROCESSABLE_ENTITY),
            ("PATCH", _) => {
                let uid = self
                    .objects
                    .get(name)
                    .map_or(json!(self.counter.to_string()), |it| it["metadata"]["uid"].clone());
                body["metadata"] = json!({ "uid": uid, "managedFields": [{ "manager": "slipway" }] });
                self.writes.push(name.to_owned());
                self.objects.insert(name.to_owned(), body.clone());
                (StatusCode::OK, body)
            }
            _ if self.refuses_deletions => refusal(StatusCode::FORBIDDEN),
            _ => {
                assert_eq!(body["preconditions"]["uid"], self.objects[name]["metadata"]["uid"]);
                found(self.objects.remove(name).as_ref())
            }
        }
    }

    /// Another client deletes the object, and creates its own.
    fn replace(&mut self, name: &str) {
        self.counter += 1;
        let metadata = json!({ "uid": self.counter.to_string(), "managedFields": [{ "manager": "helm" }] });
        self.objects.insert(name.to_owned(), json!({ "metadata": metadata, "data": "helm" }));
    }

    fn names(&self) -> Vec<&str> {
        self.objects.keys().map(String::as_str).collect()
    }
}

/// The API server refuses objects with this data.
const INVALID: u8 = 0;

#[derive(Default)]
struct Scene {
    server: Arc<Mutex<Server>>,
    serial: u64,
}

impl Scene {
    fn server(&self) -> MutexGuard<'_, Server> {
        self.server.lock().unwrap()
    }

    /// A control plane starts with the next config.
    fn apply(&mut self, addons: &[Value], manifests: &[Value]) -> Result<Vec<String>, ApiError> {
        self.serial += 1;
        let extras = Extras {
            objects: wanted::all(addons.to_vec(), manifests.to_vec()),
            base_changes: Vec::new(),
            base: [Identity::of("/api/v1/namespaces/default/configmaps/base")].into(),
            digest: json!(manifests).to_string(),
            serial: self.serial,
            built: 1,
            problems: Vec::new(),
            round_pause: Duration::ZERO,
        };
        self.server().writes.clear();
        let server = Arc::clone(&self.server);
        let reply =
            move |method: &str, path: &str, body: Value| server.lock().unwrap().reply(method, path, body);
        with_api(reply, async |mut api| extras.apply(&mut api).await)
    }
}

fn map(name: &str, data: u8) -> Value {
    json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": name }, "data": data })
}

fn pool(name: &str, version: u8, data: u8) -> Value {
    json!({ "apiVersion": format!("x/v{version}"), "kind": "Pool", "metadata": { "name": name }, "data": data })
}

#[test]
fn an_object_may_come_before_its_definition_and_survives_a_new_version() {
    let mut scene = Scene::default();
    let refusals = scene.apply(&[], &[pool("a", 1, 1)]).unwrap();
    assert!(refusals[0].contains("does not know Pool of x/v1"), "{refusals:?}");
    assert_eq!(Applied::parse(scene.server().record.as_ref().unwrap()).refused, Some(refusals));
    assert_eq!(scene.apply(&[], &[pool("a", 1, 1), map("definition", 1)]).unwrap(), [""; 0]);
    let before = scene.server().objects["a"]["metadata"].clone();
    scene.apply(&[], &[pool("a", 2, 1), map("definition", 1)]).unwrap();
    assert_eq!(scene.server().objects["a"]["metadata"], before);
}

#[test]
fn only_addons_get_deleted_objects_back() {
    let mut scene = Scene::default();
    let (addons, own) = ([map("deleted", 1), map("edited", 1)], [map("job", 1)]);
    scene.apply(&addons, &own).unwrap();
    scene.server().objects.retain(|name, _| name == "edited");
    scene.apply(&addons, &own).unwrap();
    assert_eq!(scene.server().writes, ["deleted"]);
}

#[test]
fn a_control_plane_with_an_older_config_changes_nothing() {
    let mut scene = Scene { serial: 1, ..Scene::default() };
    scene.apply(&[map("new", 1)], &[]).unwrap();
    scene.serial = 0;
    scene.apply(&[map("old", 1)], &[]).unwrap();
    assert_eq!(scene.server().names(), ["new"]);
}

#[test]
fn a_refused_deletion_is_reported_and_repeated() {
    let mut scene = Scene::default();
    scene.apply(&[], &[map("a", 1)]).unwrap();
    scene.server().refuses_deletions = true;
    assert!(scene.apply(&[], &[]).unwrap()[0].starts_with("DELETE"));
    scene.server().refuses_deletions = false;
    scene.apply(&[], &[]).unwrap();
    assert_eq!(scene.server().names(), [""; 0]);
}

#[test]
fn the_record_of_an_earlier_release_applies_nothing_again_and_deletes_only_own_objects() {
    let mut scene = Scene::default();
    let files = [map("a", 1), map("b", 1)];
    scene.apply(&[], &[&files[..], &[map("base", 1)]].concat()).unwrap();
    scene.server().replace("helm");
    let paths =
        ["a", "b", "base", "helm"].map(|name| format!("/api/v1/namespaces/default/configmaps/{name}"));
    let data = json!({ "serial": "1", "built": "1", "manifests": json!(files).to_string(), "objects": paths.join("\n") });
    scene.server().record.as_mut().unwrap()["data"] = data;
    scene.apply(&[], &files).unwrap();
    assert_eq!(scene.server().writes, [""; 0]);
    scene.apply(&[], &files[..1]).unwrap();
    assert_eq!(scene.server().names(), ["a", "base", "helm"]);
}

#[derive(Debug, Clone)]
enum Step {
    /// Version and data of an object in the files.
    Write(u8, (u8, u8)),
    Remove(u8),
    /// Another client replaces an object that the files do not have.
    Replace(u8),
    /// The agent stops after this number of requests.
    Interrupt(u32),
    Apply,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0..4_u8, (1..3_u8, 0..4_u8)).prop_map(|(name, object)| Step::Write(name, object)),
        2 => (0..4_u8).prop_map(Step::Remove),
        1 => (0..4_u8).prop_map(Step::Replace),
        2 => (1..8_u32).prop_map(Step::Interrupt),
        3 => Just(Step::Apply),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, rng_seed: RngSeed::Fixed(36), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn edits_refusals_and_interruptions_end_as_with_kubectl(steps in prop::collection::vec(step(), 1..30)) {
        let mut scene = Scene::default();
        scene.server().replace("definition");
        let mut files: BTreeMap<String, (u8, u8)> = BTreeMap::new();
        // The objects as they were at the end of the last whole pass that wrote them.
        let mut settled: BTreeMap<String, (u8, u8)> = BTreeMap::new();
        for step in steps {
            let requests_left = match step {
                Step::Write(name, object) => { files.insert(name.to_string(), object); continue }
                Step::Remove(name) => { files.remove(&name.to_string()); continue }
                Step::Replace(name) => {
                    let name = name.to_string();
                    if !files.contains_key(&name) {
                        scene.server().replace(&name);
                    }
                    continue;
                }
                Step::Interrupt(requests) => Some(requests),
                Step::Apply => None,
            };
            scene.server().requests_left = requests_left;
            let before = scene.server().objects.clone();
            let objects: Vec<Value> = files.iter().map(|(name, (version, data))| pool(name, *version, *data)).collect();
            let refusals = scene.apply(&[], &objects);
            let server = scene.server();
            for (name, object) in &before {
                let uid = server.objects.get(name).map(|object| &object["metadata"]["uid"]);
                let must_stay = files.contains_key(name) || object["data"] == "helm";
                prop_assert!(!must_stay || uid == Some(&object["metadata"]["uid"]), "{name} was deleted");
            }
            for name in &server.writes {
                prop_assert_ne!(settled.get(name), files.get(name), "an unchanged object was applied");
            }
            if requests_left.is_some() {
                settled.retain(|name, object| files.get(name) == Some(object));
                continue;
            }
            let valid = || files.iter().filter(|(_, (_, data))| *data != INVALID);
            prop_assert_eq!(refusals.unwrap().len(), files.len() - valid().count());
            for (name, object) in valid() {
                // Like an edit with kubectl, another client's object stays until the files change it.
                let data = &server.objects[name]["data"];
                prop_assert!(*data == object.1 || (*data == "helm" && !server.writes.contains(name)), "{name} has {data}");
                settled.insert(name.clone(), *object);
            }
            if valid().count() == files.len() {
                settled.retain(|name, _| files.contains_key(name));
                let left = server.objects.iter().find(|(name, it)| !files.contains_key(*name) && it["data"] != "helm");
                prop_assert_eq!(left, None);
            }
        }
    }
}
