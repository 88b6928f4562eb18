//! The CNI plugin `pod-address` tells `network-policies` which pod has an address, before the pod's containers start.
//!
//! Its conflist runs it after the plugins that create the pod's network.

use std::io::{Read as _, Write as _};
use std::net::IpAddr;
use std::path::Path;
use std::process::ExitCode;

use node_common::files::{self, FileError};
use serde::Deserialize;
use serde_json::{Value, json};

/// containerd runs the program with this name.
pub const PROGRAM: &str = "pod-address";
const SIZE_LIMIT: u64 = 1024 * 1024;

/// Error codes of the CNI specification.
const DECODING: u32 = 6;
const INVALID_CONFIG: u32 = 7;
const IO: u32 = 5;
const INVALID_ENVIRONMENT: u32 = 4;

struct PluginError {
    code: u32,
    message: String,
}

impl From<FileError> for PluginError {
    fn from(error: FileError) -> Self {
        Self { code: IO, message: node_common::process::chain(&error) }
    }
}

/// Plugins of the same network run before this one; `prev_result` is their result.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Config {
    cni_version: String,
    prev_result: Option<Value>,
}

pub fn main() -> ExitCode {
    let variable = |name: &str| std::env::var(name).unwrap_or_default();
    let mut config = Vec::new();
    let read = std::io::stdin().lock().take(SIZE_LIMIT).read_to_end(&mut config);
    let done = match read {
        Ok(_) => run(Path::new(node_common::paths::POD_ADDRESSES), &config, &variable),
        Err(error) => Err(PluginError { code: IO, message: format!("reading the configuration: {error}") }),
    };
    let (output, code) = match done {
        Ok(output) => (output, ExitCode::SUCCESS),
        Err(error) => {
            let output = json!({ "cniVersion": "1.0.0", "code": error.code, "msg": error.message });
            (Some(output), ExitCode::FAILURE)
        }
    };
    if let Some(output) = output {
        // containerd reports a missing result.
        let _ = std::io::stdout().write_all(output.to_string().as_bytes());
    }
    code
}

fn run(
    directory: &Path,
    config: &[u8],
    variable: &dyn Fn(&str) -> String,
) -> Result<Option<Value>, PluginError> {
    let command = variable("CNI_COMMAND");
    if command == "VERSION" {
        return Ok(Some(json!({ "cniVersion": "1.0.0", "supportedVersions": ["0.4.0", "1.0.0"] })));
    }
    let config: Config = serde_json::from_slice(config).map_err(|error| PluginError {
        code: DECODING,
        message: format!("parsing the configuration: {error}"),
    })?;
    let addresses = addresses(config.prev_result.as_ref());
    let sandbox = variable("CNI_CONTAINERID");
    match command.as_str() {
        "ADD" => {
            let pod = pod(&variable("CNI_ARGS"), &sandbox)?;
            if addresses.is_empty() {
                let message = format!("{PROGRAM} must follow a plugin that gives the pod an address");
                return Err(PluginError { code: INVALID_CONFIG, message });
            }
            for address in addresses {
                files::replace(&directory.join(address.to_string()), pod.as_bytes(), 0o644)?;
            }
            let mut result = config.prev_result.unwrap_or_default();
            if let Some(result) = result.as_object_mut() {
                result.insert("cniVersion".to_owned(), config.cni_version.into());
            }
            Ok(Some(result))
        }
        "DEL" => {
            for address in addresses {
                let path = directory.join(address.to_string());
                // The kubelet deletes a sandbox repeatedly. Another pod can have its address by then.
                let is_own =
                    files::read_text(&path, SIZE_LIMIT).is_ok_and(|text| text.trim_end().ends_with(&sandbox));
                if is_own {
                    files::remove(&path)?;
                }
            }
            Ok(None)
        }
        _ => Ok(None),
    }
}

fn addresses(result: Option<&Value>) -> Vec<IpAddr> {
    let ips = result.and_then(|result| result["ips"].as_array()).into_iter().flatten();
    let texts = ips.filter_map(|ip| ip["address"].as_str());
    texts.filter_map(|text| text.split('/').next()?.parse().ok()).collect()
}

/// containerd describes the pod as `NAME=VALUE;…`.
fn pod(arguments: &str, sandbox: &str) -> Result<String, PluginError> {
    let value = |name: &str| {
        let mut pairs = arguments.split(';').filter_map(|pair| pair.split_once('='));
        let value =
            pairs.find(|(key, _)| *key == name).map(|(_, value)| value).filter(|value| !value.is_empty());
        let message = || format!("the container runtime gave no {name} in CNI_ARGS");
        value.ok_or_else(|| PluginError { code: INVALID_ENVIRONMENT, message: message() })
    };
    let (namespace, name, uid) = (value("K8S_POD_NAMESPACE")?, value("K8S_POD_NAME")?, value("K8S_POD_UID")?);
    Ok(format!("{namespace}/{name} {uid} {sandbox}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = r#"{ "cniVersion": "1.0.0", "name": "cbr0", "type": "pod-address",
        "prevResult": { "cniVersion": "1.0.0", "ips": [{ "address": "10.244.1.5/24", "gateway": "10.244.1.1" }] } }"#;

    fn call(directory: &Path, command: &str, sandbox: &str) -> Result<Option<Value>, String> {
        let variable = |name: &str| match name {
            "CNI_COMMAND" => command.to_owned(),
            "CNI_CONTAINERID" => sandbox.to_owned(),
            "CNI_ARGS" => {
                "IgnoreUnknown=1;K8S_POD_NAMESPACE=shop;K8S_POD_NAME=web-1;K8S_POD_UID=7c".to_owned()
            }
            _ => String::new(),
        };
        run(directory, CONFIG.as_bytes(), &variable).map_err(|error| error.message)
    }

    #[test]
    fn a_new_pod_is_recorded_and_the_result_of_the_other_plugins_returned() {
        let directory = tempfile::tempdir().unwrap();
        let result = call(directory.path(), "ADD", "abc").unwrap().unwrap();
        assert_eq!(result["ips"][0]["address"], "10.244.1.5/24");
        let text = std::fs::read_to_string(directory.path().join("10.244.1.5")).unwrap();
        assert_eq!(text, "shop/web-1 7c abc\n");
    }

    #[test]
    fn a_late_delete_keeps_the_address_of_the_next_pod() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("10.244.1.5");
        call(directory.path(), "ADD", "next").unwrap();
        call(directory.path(), "DEL", "earlier").unwrap();
        assert!(file.exists());
        call(directory.path(), "DEL", "next").unwrap();
        assert!(!file.exists());
        call(directory.path(), "DEL", "next").unwrap();
    }

    #[test]
    fn a_pod_without_a_name_does_not_start() {
        let error = pod("IgnoreUnknown=1;K8S_POD_NAMESPACE=shop", "abc").map_err(|error| error.message);
        assert_eq!(error.unwrap_err(), "the container runtime gave no K8S_POD_NAME in CNI_ARGS");
    }
}
