//! What a bug report needs of one machine.

use std::fmt::Write as _;
use std::time::Duration;

use anyhow::{Context as _, Result};
use node_api::Verb;
use node_api::reply::LogLine;
use node_api::request::LogQuery;
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use super::{File, Parts};
use crate::node::{ApiRequest, Connection, Machine, Target};

const DOCUMENTS: [(&str, Verb); 13] = [
    ("version", Verb::Version),
    ("status", Verb::Status),
    ("services", Verb::Services),
    ("config", Verb::Config),
    ("network", Verb::Network),
    ("processes", Verb::Processes),
    ("mounts", Verb::Mounts),
    ("disks", Verb::Disks),
    ("boot", Verb::Boot),
    ("certificates", Verb::Certificates),
    ("upgrade", Verb::Upgrade),
    ("audit-log", Verb::AuditLog),
    ("etcd", Verb::Etcd),
];
/// Of each service.
const LOG_LINES: u64 = 2000;
const WITHIN: Duration = Duration::from_secs(180);

/// After an error or the time limit, the files until then are kept.
pub(super) async fn collect(target: &Target, machine: &Machine) -> Parts {
    let mut parts = Parts::default();
    let open = async || Connection::open(target, machine).await;
    let outcome =
        timeout_at(Instant::now() + WITHIN, ask(open, &mut parts)).await.context("no answer in time");
    if let Err(error) = outcome.flatten() {
        parts.missing.push(format!("{error:#}"));
    }
    parts
}

async fn ask(open: impl AsyncFn() -> Result<Connection>, parts: &mut Parts) -> Result<()> {
    let (mut connection, mut services) = (open().await?, Vec::<(String, bool)>::new());
    for (name, verb) in DOCUMENTS {
        if verb == Verb::Etcd && services.iter().all(|(service, _)| service != "etcd") {
            continue;
        }
        match connection.document::<Value>(&ApiRequest::new(verb)).await {
            Ok(mut document) => {
                if verb == Verb::Services {
                    let of = |it: &Value| {
                        Some((
                            it["name"].as_str()?.to_owned(),
                            it["state"] == "ready" || it["state"] == "done",
                        ))
                    };
                    services = document["services"].as_array().into_iter().flatten().filter_map(of).collect();
                }
                reduce(verb, &mut document);
                parts.files.push((format!("{name}.json"), File::Json(document)));
            }
            Err(error) => {
                parts.missing.push(format!("{name}: {error:#}"));
                connection = open().await?;
            }
        }
    }
    for (service, _) in services.iter().filter(|(_, is_good)| !is_good) {
        let explanation = connection.document(&ApiRequest::for_service(Verb::Explain, service)).await?;
        parts.files.push((format!("explain/{service}.json"), File::Json(explanation)));
    }
    let (mut lines, mut events) = (connection.lines(&ApiRequest::new(Verb::Events)).await?, Vec::new());
    while let Some(event) = lines.next().await? {
        events.push(event);
    }
    parts.files.push(("events.json".to_owned(), File::Json(Value::Array(events))));
    for service in ["init", "kernel"].into_iter().chain(services.iter().map(|(name, _)| name.as_str())) {
        let text =
            log(&mut connection, service).await.with_context(|| format!("the logs from {service} on"))?;
        parts.files.extend((!text.is_empty()).then(|| (format!("logs/{service}.log"), File::Text(text))));
    }
    Ok(())
}

fn reduce(verb: Verb, document: &mut Value) {
    match verb {
        // Pods and debug containers get passwords as arguments.
        Verb::Processes => {
            let all = document.get_mut("processes").and_then(Value::as_array_mut).into_iter().flatten();
            let foreign =
                all.filter(|process| process["service"].as_str().is_none_or(|service| service == "debug"));
            foreign.filter_map(Value::as_object_mut).for_each(|process| drop(process.remove("command")));
        }
        // In a parsed document, secret fields can be found by name.
        Verb::Config => {
            if let Some(text) = document.get_mut("text") {
                *text = toml::from_str(text.as_str().unwrap_or_default()).unwrap_or_default();
            }
        }
        _ => {}
    }
}

async fn log(connection: &mut Connection, service: &str) -> Result<String> {
    let query = LogQuery { service: Some(service.to_owned()), tail: Some(LOG_LINES), ..LogQuery::default() };
    let (mut lines, mut text) =
        (connection.lines(&ApiRequest::new(Verb::Logs).with_query(&query)?).await?, String::new());
    while let Some(LogLine { time, text: line, continued, .. }) = lines.next().await? {
        // Joined, or a secret could be split.
        if continued && text.pop().is_some() {
            writeln!(text, "{line}")?;
        } else {
            writeln!(text, "{time} {line}")?;
        }
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_services_keep_their_arguments() {
        let process = |service: Option<&str>| json!({ "service": service, "command": "a" });
        let mut reply =
            json!({ "processes": [process(Some("etcd")), process(Some("debug")), process(None)] });
        reduce(Verb::Processes, &mut reply);
        assert_eq!(
            reply["processes"],
            json!([process(Some("etcd")), { "service": "debug" }, { "service": null }])
        );
    }
}
