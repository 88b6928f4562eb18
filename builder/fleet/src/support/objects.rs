//! What a bug report needs of Kubernetes: only the named fields, so never variables, arguments or annotations.

use anyhow::Result;
use serde_json::{Map, Value};

use super::scrub::Known;
use super::{File, Parts};
use crate::kubernetes::Kubernetes;

/// The resource, a query, and paths of fields. A path goes through each element of a list.
const WANTED: [(&str, &str, &str); 3] = [
    (
        "nodes",
        "",
        "metadata.name metadata.labels metadata.creationTimestamp spec.taints spec.unschedulable spec.podCIDR status.addresses \
         status.allocatable status.capacity status.conditions status.nodeInfo",
    ),
    (
        "pods",
        "",
        "metadata.namespace metadata.name metadata.creationTimestamp metadata.deletionTimestamp spec.nodeName spec.hostNetwork \
         status.phase status.reason status.podIP status.conditions status.containerStatuses.name \
         status.containerStatuses.image status.containerStatuses.ready status.containerStatuses.restartCount \
         status.containerStatuses.state.waiting status.containerStatuses.lastState.terminated.reason \
         status.containerStatuses.lastState.terminated.exitCode",
    ),
    (
        "events",
        "fieldSelector=type%3DWarning&",
        "involvedObject.kind involvedObject.namespace involvedObject.name reason message count firstTimestamp lastTimestamp",
    ),
];

/// Also adds the values of all Secrets to `known`.
pub(super) async fn collect(api: &Kubernetes, known: &mut Known, parts: &mut Parts) -> Result<()> {
    // First: without them, messages about pods could give a Secret away.
    api.for_each("/api/v1/secrets", "", |secret| known.add_secret(&secret)).await?;
    for (resource, query, paths) in WANTED {
        let paths: Vec<Vec<&str>> = paths.split_whitespace().map(|path| path.split('.').collect()).collect();
        let (paths, mut items) = (Vec::from_iter(paths.iter().map(Vec::as_slice)), Vec::new());
        api.for_each(&format!("/api/v1/{resource}"), query, |mut object| {
            let names = ["namespace", "name"].map(|field| object["metadata"][field].as_str());
            names.into_iter().flatten().for_each(|name| known.add_name(name));
            shorten_message(&mut object);
            let containers = ["containers", "initContainers"].map(|list| object["spec"][list].as_array());
            let variables = containers
                .into_iter()
                .flatten()
                .flatten()
                .filter_map(|container| container["env"].as_array());
            variables
                .flatten()
                .filter(|it| it.get("value").is_some())
                .for_each(|variable| known.add_from(variable));
            items.push(select(&object, &paths));
        })
        .await?;
        parts.files.push((format!("{resource}.json"), File::Json(Value::Array(items))));
    }
    Ok(())
}

/// A probe's command and output follow the first colon, and can have several lines.
fn shorten_message(event: &mut Value) {
    if matches!(event["reason"].as_str(), Some("Unhealthy" | "ProbeWarning"))
        && let Some(Value::String(message)) = event.get_mut("message")
    {
        message.truncate(message.find(':').unwrap_or(message.len()));
    }
}

fn select(value: &Value, paths: &[&[&str]]) -> Value {
    match value {
        _ if paths.iter().any(|path| path.is_empty()) => value.clone(),
        Value::Array(items) => items.iter().map(|item| select(item, paths)).collect(),
        Value::Object(fields) => {
            let field = |(name, value): (&String, &Value)| {
                let below: Vec<&[&str]> =
                    paths.iter().filter_map(|path| path.strip_prefix(&[name.as_str()])).collect();
                (!below.is_empty()).then(|| (name.clone(), select(value, &below)))
            };
            Value::Object(fields.iter().filter_map(field).collect::<Map<_, _>>())
        }
        _ => Value::Null,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_named_fields_are_taken() {
        let pod = json!({ "spec": { "env": "x" }, "status": { "list": [{ "name": "a", "message": "x" }], "phase": "Up" } });
        let selected = select(&pod, &[&["status", "list", "name"], &["status", "phase"]]);
        assert_eq!(selected, json!({ "status": { "list": [{ "name": "a" }], "phase": "Up" } }));
    }

    #[test]
    fn events_lose_the_output_of_probes() {
        let mut event = json!({ "reason": "Unhealthy", "message": "Readiness probe failed: a\nPLANTED" });
        shorten_message(&mut event);
        assert_eq!(event["message"], "Readiness probe failed");
    }
}
