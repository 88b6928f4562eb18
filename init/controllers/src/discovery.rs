//! Finds the path of an object by its kind. The API server knows which kinds there are.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use hyper::StatusCode;
use kube::objects::or_empty;
use kube::{Api, ApiError, Refusal};
use serde::Deserialize;
use serde_json::Value;

#[derive(Debug, Default)]
pub(super) struct Discovery {
    /// By API version and kind.
    known: BTreeMap<(String, String), Resource>,
}

#[derive(Deserialize)]
struct ResourceList {
    #[serde(deserialize_with = "or_empty")]
    resources: Vec<Resource>,
}

#[derive(Debug, Deserialize)]
struct Resource {
    name: String,
    kind: String,
    #[serde(default, rename = "namespaced")]
    is_namespaced: bool,
}

impl Discovery {
    /// Returns the path of an object. An unknown kind is a refusal: its definition may follow.
    pub(super) async fn path(&mut self, api: &mut Api, object: &Value) -> Result<String, ApiError> {
        let text = |field| object.pointer(field).and_then(Value::as_str).unwrap_or_default();
        let (version, kind, name) = (text("/apiVersion"), text("/kind"), text("/metadata/name"));
        let root = if version.contains('/') { format!("/apis/{version}") } else { format!("/api/{version}") };
        let key = (version.to_owned(), kind.to_owned());
        if !self.known.contains_key(&key) {
            match api.get(&root).await {
                Err(ApiError::Refused { status: StatusCode::NOT_FOUND, .. }) => {}
                list => self.known.extend(resources(version, list?)),
            }
        }
        let Some(Resource { name: collection, is_namespaced, .. }) = self.known.get(&key) else {
            let request = format!("{kind} {name}");
            let message = format!("the API server does not know {kind} of {version}");
            let refusal = Refusal { message, causes: Vec::new(), is_busy: false };
            return Err(ApiError::Refused { request, status: StatusCode::NOT_FOUND, refusal });
        };
        let namespace = match (is_namespaced, text("/metadata/namespace")) {
            (false, _) => String::new(),
            (true, "") => "/namespaces/default".to_owned(),
            (true, namespace) => format!("/namespaces/{}", segment(namespace)),
        };
        Ok(format!("{root}{namespace}/{collection}/{}", segment(name)))
    }
}

fn resources(version: &str, list: ResourceList) -> impl Iterator<Item = ((String, String), Resource)> {
    // Others are parts of an object, such as `pods/log`.
    let objects = list.resources.into_iter().filter(|resource| !resource.name.contains('/'));
    objects.map(|resource| ((version.to_owned(), resource.kind.clone()), resource))
}

/// Encodes a name for a path.
fn segment(name: &str) -> String {
    let mut encoded = String::new();
    for byte in name.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~:".contains(&byte) {
            encoded.push(char::from(byte));
        } else {
            let _ = write!(encoded, "%{byte:02X}");
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::fake::with_api;
    use super::*;

    #[test]
    fn objects_are_found_by_their_kind() {
        let reply = |_: &str, path: &str, _: Value| match path {
            "/api/v1" => {
                let resources = json!([
                    { "name": "pods/log", "kind": "Pod", "namespaced": true },
                    { "name": "pods", "kind": "Pod", "namespaced": true },
                    { "name": "nodes", "kind": "Node", "namespaced": false },
                ]);
                (StatusCode::OK, json!({ "resources": resources }))
            }
            _ => (StatusCode::NOT_FOUND, json!({})),
        };
        let object = |version: &str, kind: &str, metadata: Value| json!({ "apiVersion": version, "kind": kind, "metadata": metadata });
        with_api(reply, async |mut api| {
            let mut discovery = Discovery::default();
            for (object, path) in [
                (object("v1", "Pod", json!({ "name": "a" })), "/api/v1/namespaces/default/pods/a"),
                (
                    object("v1", "Pod", json!({ "name": "a", "namespace": "b" })),
                    "/api/v1/namespaces/b/pods/a",
                ),
                (object("v1", "Node", json!({ "name": "a?b/c:d" })), "/api/v1/nodes/a%3Fb%2Fc:d"),
            ] {
                assert_eq!(discovery.path(&mut api, &object).await.unwrap(), path);
            }
            let error =
                discovery.path(&mut api, &object("x.example/v1", "Pool", json!({ "name": "a" }))).await;
            let error = error.unwrap_err().to_string();
            assert!(error.contains("does not know Pool of x.example/v1"), "{error}");
        });
    }
}
