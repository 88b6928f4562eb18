//! Generates `openapi.json` from the routes and types. A test checks that the file is up to date.

use schemars::generate::{SchemaGenerator, SchemaSettings};
use serde_json::{Map, Value, json};

use crate::verb::{Method, Route, SERVICE, Shape, TABLE, Verb};
use crate::{PORT, Role, inspect, reply, request};

const SCHEMAS: &str = "/components/schemas";

pub fn openapi() -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.definitions_path = SCHEMAS.into();
        settings.meta_schema = None;
    });
    let mut schemas = settings.into_generator();
    let mut paths: Map<String, Value> = Map::new();
    for route in TABLE {
        let method = match route.method {
            Method::Get => "get",
            Method::Post => "post",
        };
        let path = paths.entry(route.path).or_insert_with(|| json!({}));
        if let Some(path) = path.as_object_mut() {
            path.insert(method.to_owned(), operation(route, &mut schemas));
        }
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Slipway node API",
            "version": "1",
            "description": "API of one machine. TLS 1.3 with client certificates, whose organization (O=) is the role: \
                            slipway:reader, slipway:upgrader, slipway:operator or slipway:admin.",
            "license": { "name": "Apache-2.0 OR MIT", "identifier": "Apache-2.0" },
        },
        "servers": [{ "url": format!("https://{{machine}}:{PORT}"),
            "variables": { "machine": { "default": "localhost", "description": "name or address of the machine" } } }],
        "security": [{ "client_certificate": [] }],
        "paths": paths,
        "components": {
            "securitySchemes": { "client_certificate": { "type": "mutualTLS" } },
            "schemas": schemas.take_definitions(true),
        },
    })
}

fn operation(route: &Route, schemas: &mut SchemaGenerator) -> Value {
    let or = if route.role > Role::Upgrader && Role::Upgrader.may(route.verb) { " or upgrader" } else { "" };
    let mut operation = json!({
        "operationId": operation_id(route.verb),
        "summary": route.about,
        "description": format!("Needs the role {}{or}.", route.role),
        "x-slipway-role": route.role,
        "responses": {
            "200": { "description": "success", "content": content(route, schemas) },
            "default": {
                "description": "error",
                "content": { "application/json": { "schema": schemas.subschema_for::<reply::ErrorReply>() } },
            },
        },
    });
    let parameters = parameters(route, schemas);
    if !parameters.is_empty() {
        operation["parameters"] = Value::Array(parameters);
    }
    if matches!(route.verb, Verb::EtcdUpload | Verb::UpgradeOffer | Verb::UpgradeWrite) {
        operation["requestBody"] = json!({ "required": true, "content": { "application/octet-stream": {} } });
    }
    if let Some(body) = body(route.verb, schemas) {
        let (kind, required) = match route.verb {
            Verb::Configure | Verb::TryConfig => ("text/plain", true),
            Verb::Probe | Verb::Read | Verb::Capture | Verb::Debug => ("application/json", true),
            verb => (
                "application/json",
                matches!(verb, Verb::Signal | Verb::EtcdRestore | Verb::WipeDisk | Verb::AdoptDisk),
            ),
        };
        operation["requestBody"] = json!({ "required": required, "content": { kind: { "schema": body } } });
    }
    operation
}

fn operation_id(verb: Verb) -> String {
    format!("{verb:?}").to_lowercase()
}

fn content(route: &Route, schemas: &mut SchemaGenerator) -> Value {
    let kind = match route.shape {
        Shape::Document => "application/json",
        Shape::Lines => "application/x-ndjson",
        Shape::Metrics => return json!({ "text/plain": { "schema": { "type": "string" } } }),
        Shape::File => return json!({ "application/octet-stream": {} }),
    };
    let schema = match route.verb {
        Verb::Version => schemas.subschema_for::<reply::Version>(),
        Verb::Status => schemas.subschema_for::<reply::Status>(),
        Verb::Services => schemas.subschema_for::<reply::Services>(),
        Verb::Service => schemas.subschema_for::<reply::Service>(),
        Verb::Explain => schemas.subschema_for::<reply::Explanation>(),
        Verb::Logs | Verb::Dmesg => schemas.subschema_for::<reply::LogLine>(),
        Verb::Events => schemas.subschema_for::<reply::Event>(),
        Verb::Processes => schemas.subschema_for::<reply::Processes>(),
        Verb::Mounts => schemas.subschema_for::<reply::Mounts>(),
        Verb::Disks | Verb::WipeDisk => schemas.subschema_for::<reply::Disks>(),
        Verb::AdoptDisk => schemas.subschema_for::<reply::Adoption>(),
        Verb::Network => schemas.subschema_for::<reply::Network>(),
        Verb::Boot => schemas.subschema_for::<reply::Boot>(),
        Verb::Config => schemas.subschema_for::<reply::Config>(),
        Verb::Configure | Verb::TryConfig => schemas.subschema_for::<reply::ConfigChange>(),
        Verb::Certificates => schemas.subschema_for::<reply::Certificates>(),
        Verb::Start
        | Verb::Stop
        | Verb::Restart
        | Verb::Reload
        | Verb::Reset
        | Verb::Signal
        | Verb::Hold
        | Verb::Release
        | Verb::UpgradeBoot
        | Verb::UpgradeRollback
        | Verb::ResetMachine
        | Verb::Reboot
        | Verb::Shutdown => schemas.subschema_for::<reply::Accepted>(),
        Verb::Etcd
        | Verb::EtcdDefrag
        | Verb::EtcdLead
        | Verb::EtcdRemove
        | Verb::EtcdUpload
        | Verb::EtcdRecover
        | Verb::EtcdRestore => schemas.subschema_for::<reply::Etcd>(),
        Verb::Upgrade | Verb::UpgradePrevious | Verb::UpgradeWrite => {
            schemas.subschema_for::<reply::Upgrade>()
        }
        Verb::UpgradeOffer => schemas.subschema_for::<reply::MissingBlocks>(),
        Verb::ShutdownState => schemas.subschema_for::<reply::ShutdownState>(),
        Verb::Members => schemas.subschema_for::<reply::Members>(),
        Verb::Sbom => schemas.subschema_for::<Map<String, Value>>(),
        Verb::AuditLog => schemas.subschema_for::<reply::AuditLog>(),
        Verb::Probe => schemas.subschema_for::<inspect::Probes>(),
        Verb::Read => schemas.subschema_for::<inspect::Contents>(),
        Verb::Capture => schemas.subschema_for::<inspect::Captured>(),
        Verb::Debug => schemas.subschema_for::<inspect::DebugOutput>(),
        Verb::Metrics | Verb::EtcdSnapshot => return json!({}),
    };
    json!({ kind: { "schema": schema } })
}

fn body(verb: Verb, schemas: &mut SchemaGenerator) -> Option<Value> {
    let schema = match verb {
        Verb::Signal => schemas.subschema_for::<request::SignalRequest>(),
        Verb::Reboot | Verb::Shutdown => schemas.subschema_for::<request::EndRequest>(),
        Verb::ResetMachine => schemas.subschema_for::<request::ResetRequest>(),
        Verb::WipeDisk => schemas.subschema_for::<request::WipeRequest>(),
        Verb::AdoptDisk => schemas.subschema_for::<request::AdoptRequest>(),
        // A signed config.
        Verb::Configure | Verb::TryConfig => schemas.subschema_for::<String>(),
        Verb::EtcdRemove => schemas.subschema_for::<request::EtcdRemoveRequest>(),
        Verb::EtcdSnapshot => schemas.subschema_for::<request::EtcdSnapshotRequest>(),
        Verb::EtcdRestore => schemas.subschema_for::<request::EtcdRestoreRequest>(),
        Verb::Probe => schemas.subschema_for::<inspect::ProbeRequest>(),
        Verb::Read => schemas.subschema_for::<inspect::ReadRequest>(),
        Verb::Capture => schemas.subschema_for::<inspect::CaptureRequest>(),
        Verb::Debug => schemas.subschema_for::<inspect::DebugRequest>(),
        _ => return None,
    };
    Some(schema.into())
}

fn parameters(route: &Route, schemas: &mut SchemaGenerator) -> Vec<Value> {
    let mut parameters = Vec::new();
    if route.path.contains(SERVICE) {
        parameters
            .push(json!({ "name": "service", "in": "path", "required": true, "schema": { "type": "string" },
            "description": "service name" }));
    }
    let query = match route.verb {
        Verb::Logs | Verb::Dmesg => schemas.root_schema_for::<request::LogQuery>(),
        Verb::Events => schemas.root_schema_for::<request::EventQuery>(),
        _ => return parameters,
    };
    let properties = query.get("properties").and_then(Value::as_object);
    for (name, schema) in properties.into_iter().flatten() {
        // dmesg always shows the service `kernel`.
        if route.verb == Verb::Dmesg && name == "service" {
            continue;
        }
        let mut schema = schema.clone();
        let about = schema.as_object_mut().and_then(|schema| schema.remove("description"));
        parameters.push(json!({ "name": name, "in": "query", "schema": schema, "description": about }));
    }
    parameters
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn openapi_json_is_up_to_date() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/openapi.json");
        let written = format!("{:#}\n", openapi());
        if std::env::var_os("SLIPWAY_WRITE").is_some() {
            std::fs::write(path, &written).unwrap();
        }
        let kept = std::fs::read_to_string(path).unwrap_or_default();
        assert!(
            kept == written,
            "init/api/openapi.json is out of date: SLIPWAY_WRITE=1 cargo test -p node-api writes it"
        );
    }

    #[test]
    fn all_references_in_the_document_resolve() {
        fn references(value: &Value, found: &mut Vec<String>) {
            match value {
                Value::Object(map) => {
                    found.extend(map.get("$ref").and_then(Value::as_str).map(str::to_owned));
                    map.values().for_each(|value| references(value, found));
                }
                Value::Array(list) => list.iter().for_each(|value| references(value, found)),
                _ => {}
            }
        }
        let document = openapi();
        let mut found = Vec::new();
        references(&document, &mut found);
        assert!(found.len() > 30);
        for reference in found {
            let pointer = reference.strip_prefix('#').unwrap();
            assert!(document.pointer(pointer).is_some(), "{reference}");
        }
    }
}
