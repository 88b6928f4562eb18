//! What Kubernetes reports about a Node, such as `DiskPressure`.

use node_api::reply::Alarm;
use serde::Deserialize;
use serde_json::Value;

#[derive(Deserialize)]
struct Condition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
    message: Option<String>,
}

fn conditions(node: &Value) -> Vec<Condition> {
    Vec::deserialize(&node["status"]["conditions"]).unwrap_or_default()
}

pub fn is_ready(node: &Value) -> bool {
    conditions(node).iter().any(|condition| condition.kind == "Ready" && condition.status == "True")
}

pub fn alarms(node: &Value) -> Vec<Alarm> {
    conditions(node).into_iter().filter_map(alarm).collect()
}

/// Every condition but `Ready` is a problem if it is true.
fn alarm(Condition { kind, status, message }: Condition) -> Option<Alarm> {
    let text = match (kind.as_str(), status.as_str()) {
        ("Ready", "True") => return None,
        ("Ready", _) => "the Node is not Ready".to_owned(),
        (kind, "True") => format!("the Node has {kind}"),
        _ => return None,
    };
    let message = message.map_or_else(String::new, |message| format!(": {message}"));
    Some(Alarm { service: "kubelet".to_owned(), text: text + &message })
}
