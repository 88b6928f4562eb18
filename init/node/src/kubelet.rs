//! The service `kubelet`: removes checkpoints of other settings, and becomes the kubelet.
//!
//! The kubelet refuses to start if its CPU manager or memory manager has a checkpoint of other settings.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};

use node_common::files::{self, FileError};
use node_common::{paths, process};
use serde_json::Value;

const KUBELET: &str = "/usr/bin/kubelet";
const ROOT: &str = "/var/lib/kubelet";
const CONFIG_BYTES_MAX: u64 = 1024 * 1024;
/// Each checkpoint, with the fields of the config that it depends on.
const CHECKPOINTS: [(&str, &[&str]); 2] = [
    (
        "cpu_manager_state",
        &[
            "/cpuManagerPolicy",
            "/cpuManagerPolicyOptions",
            "/reservedSystemCPUs",
            "/kubeReserved/cpu",
            "/systemReserved/cpu",
        ],
    ),
    ("memory_manager_state", &["/memoryManagerPolicy", "/reservedMemory"]),
];

/// Returns only after an error.
pub fn main(arguments: &[String]) -> ExitCode {
    process::run(|| -> Result<(), FileError> {
        let config = files::read(&Path::new(paths::KUBERNETES).join("kubelet.json"), CONFIG_BYTES_MAX)?;
        // With a full disk the kubelet must still start, to free space.
        if let Err(error) =
            remove_outdated(Path::new(ROOT), &serde_json::from_slice(&config).unwrap_or_default())
        {
            tracing::warn!(%error, "checking the kubelet's checkpoints");
        }
        Err(FileError::new("running", Path::new(KUBELET), Command::new(KUBELET).args(arguments).exec()))
    })
}

fn remove_outdated(root: &Path, config: &Value) -> Result<(), FileError> {
    for (checkpoint, fields) in CHECKPOINTS {
        let settings: Value = fields.iter().map(|field| config.pointer(field).cloned()).collect();
        let (settings, record) = (settings.to_string(), root.join(format!("{checkpoint}.settings")));
        if files::read_text(&record, CONFIG_BYTES_MAX).is_ok_and(|before| before != settings) {
            tracing::info!(checkpoint, "removed, because its settings have changed");
            files::remove(&root.join(checkpoint))?;
        }
        files::replace(&record, settings.as_bytes(), 0o600)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_checkpoint_goes_only_when_its_own_settings_change() {
        let root = tempfile::tempdir().unwrap();
        let paths = CHECKPOINTS.map(|(name, _)| root.path().join(name));
        paths.iter().for_each(|path| std::fs::write(path, "{}").unwrap());
        let left = |config: Value| {
            remove_outdated(root.path(), &config).unwrap();
            paths.each_ref().map(|path| path.exists())
        };
        assert_eq!(left(json!({})), [true, true]);
        assert_eq!(left(json!({ "maxPods": 5 })), [true, true]);
        assert_eq!(left(json!({ "cpuManagerPolicy": "static" })), [false, true]);
    }
}
