//! The objects that every new cluster gets, as functions of the machine config.
//!
//! Nodes wait for the first ones, which let them join, so those are applied first.

mod apply;
mod dns;
mod rights;
pub(super) mod token;

use std::net::IpAddr;

use ipnet::IpNet;
use machine_config::MachineConfig;
use machine_config::machine::ControlPlaneConfig;
use serde_json::{Value, json};

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Object {
    pub path: String,
    pub body: Value,
    /// A field that keeps its value after an operator or a controller has changed it, such as `.spec.replicas`.
    pub editable: Option<&'static str>,
}

impl Object {
    fn editable(self, field: &'static str) -> Self {
        Self { editable: Some(field), ..self }
    }

    /// The body without the editable field.
    pub(super) fn without_editable(&self) -> Value {
        let mut body = self.body.clone();
        let path = self.editable.unwrap_or_default().replace('.', "/");
        let (parent, field) = path.rsplit_once('/').unwrap_or_default();
        if let Some(Value::Object(parent)) = body.pointer_mut(parent) {
            parent.remove(field);
        }
        body
    }
}

/// Returns all objects. The cluster's DNS forwards other names to `resolvers`.
pub(super) fn all(config: &MachineConfig, plane: &ControlPlaneConfig, resolvers: &[IpAddr]) -> Vec<Object> {
    let mut objects = rights::for_joining();
    if !config.cluster.pools.is_empty() {
        objects.extend(rights::for_pools());
    }
    objects.extend(token::objects(config, plane));
    objects.extend(rights::for_members());
    objects.extend(dns::objects(config, resolvers));
    objects.extend(rights::for_upgraders());
    objects.extend(config.cluster.more_services.iter().map(service_cidr));
    objects
}

/// Makes an object in a collection such as `/api/v1/nodes`.
fn object(collection: &str, body: Value) -> Object {
    let name = body.pointer("/metadata/name").and_then(Value::as_str).unwrap_or_default();
    Object { path: format!("{collection}/{name}"), body, editable: None }
}

fn service_cidr(subnet: &IpNet) -> Object {
    let name = format!("slipway-{subnet}").replace(['.', ':', '/'], "-");
    let body = json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "ServiceCIDR",
        "metadata": { "name": name },
        "spec": { "cidrs": [subnet] },
    });
    object("/apis/networking.k8s.io/v1/servicecidrs", body)
}

#[cfg(test)]
mod tests {
    use fixture::config;
    use machine_config::Part;

    use super::*;

    pub(super) fn objects() -> Vec<Object> {
        let config = config(Part::ControlPlane);
        let plane = config.parts.control_plane.as_ref().unwrap();
        all(&config, plane, &[[10, 77, 0, 1].into()])
    }

    #[test]
    fn every_object_has_a_name_and_the_path_of_its_kind() {
        for Object { path, body, .. } in objects() {
            for field in ["/apiVersion", "/kind", "/metadata/name"] {
                assert!(
                    body.pointer(field).and_then(Value::as_str).is_some_and(|text| !text.is_empty()),
                    "{path} {field}"
                );
            }
            let version = body["apiVersion"].as_str().unwrap();
            let root = if version == "v1" { "/api/v1/".to_owned() } else { format!("/apis/{version}/") };
            assert!(path.starts_with(&root), "{path}: {version}");
            let namespace = body.pointer("/metadata/namespace").and_then(Value::as_str);
            assert_eq!(namespace.is_some(), path.contains("/namespaces/"), "{path}");
            let kind = body["kind"].as_str().unwrap().to_lowercase();
            assert!(path.contains(&format!("/{kind}s/")), "{path}: {kind}");
            assert!(path.ends_with(body.pointer("/metadata/name").unwrap().as_str().unwrap()));
        }
    }

    #[test]
    fn the_corefile_and_the_number_of_dns_servers_are_left_to_operators() {
        let editable: Vec<Object> =
            objects().into_iter().filter(|object| object.editable.is_some()).collect();
        let fields: Vec<_> = editable.iter().filter_map(|object| object.editable).collect();
        assert_eq!(fields, [".data.Corefile", ".spec.replicas"]);
        assert!(
            editable[0].body["data"]["Corefile"].is_string() && editable[1].body["spec"]["replicas"] == 1
        );
        let [dns, deployment] = [0, 1].map(|n| editable[n].without_editable());
        assert!(dns["data"]["Corefile"].is_null() && dns["data"]["fallback"].is_string());
        assert!(deployment["spec"]["replicas"].is_null() && deployment["spec"]["template"].is_object());
    }

    #[test]
    fn every_object_is_listed_once() {
        let mut paths: Vec<String> = objects().into_iter().map(|object| object.path).collect();
        let all = paths.len();
        paths.sort();
        paths.dedup();
        assert_eq!(paths.len(), all);
    }

    #[test]
    fn the_permission_to_join_is_applied_before_the_tokens() {
        let objects = objects();
        let at = |needle: &str| objects.iter().position(|object| object.path.contains(needle)).unwrap();
        assert!(at("node-bootstrapper") < at("bootstrap-token-"));
    }
}
