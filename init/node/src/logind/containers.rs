//! Finds the pods that a shutdown kills. The API may be gone by then, so this reads containerd's records.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use node_common::files;
use serde::Deserialize;

/// The kubelet makes a link `POD_NAMESPACE_CONTAINER-ID.log` for each container.
const LOGS: &str = "var/log/containers";
const RECORDS: &str = "var/lib/containerd/io.containerd.grpc.v1.cri/containers";
const RECORD_BYTES_MAX: u64 = 64 * 1024;
const BY_SIGKILL: i32 = 137;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Record {
    finished_at: i64,
    exit_code: i32,
}

#[derive(Debug, Default)]
pub(super) struct Containers {
    /// The record and the pod of each.
    running: BTreeMap<PathBuf, String>,
    killed: BTreeSet<String>,
}

impl Containers {
    pub(super) fn running(root: &Path) -> io::Result<Self> {
        let mut all = Self::default();
        for link in fs::read_dir(root.join(LOGS))? {
            if let Some((id, pod)) = link?.file_name().to_str().and_then(id_and_pod) {
                all.running.insert(root.join(RECORDS).join(id).join("status"), pod);
            }
        }
        all.update();
        // These ended before the shutdown.
        all.killed.clear();
        Ok(all)
    }

    /// Must run often, because the kubelet soon removes the containers of deleted pods.
    pub(super) fn update(&mut self) {
        self.running.retain(|path, pod| {
            match files::read(path, RECORD_BYTES_MAX).map(|bytes| serde_json::from_slice(&bytes)) {
                Ok(Ok(Record { finished_at: 1.., exit_code })) => {
                    self.killed.extend((exit_code == BY_SIGKILL).then(|| pod.clone()));
                    false
                }
                Ok(_) => true,
                Err(error) => error.kind() != ErrorKind::NotFound,
            }
        });
    }

    /// The pods that were killed or still run.
    pub(super) fn unfinished(&self) -> BTreeSet<&str> {
        self.killed.iter().chain(self.running.values()).map(String::as_str).collect()
    }
}

fn id_and_pod(link: &str) -> Option<(&str, String)> {
    let (pod, rest) = link.strip_suffix(".log")?.split_once('_')?;
    Some((rest.rsplit_once('-')?.1, format!("{}/{pod}", rest.split_once('_')?.0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pods_that_this_shutdown_has_not_stopped_in_time_are_named() {
        let root = tempfile::tempdir().unwrap();
        let write = |id: &str, finished: i64, status: i32| {
            let (logs, record) = (root.path().join(LOGS), root.path().join(RECORDS).join(id));
            [&logs, &record].iter().for_each(|path| fs::create_dir_all(path).unwrap());
            fs::write(logs.join(format!("{id}-0_my-shop_main-{id}.log")), "").unwrap();
            fs::write(record.join("status"), format!(r#"{{"FinishedAt":{finished},"ExitCode":{status}}}"#))
                .unwrap();
        };
        write("earlier", 1, BY_SIGKILL);
        ["quick", "slow", "stuck"].iter().for_each(|id| write(id, 0, 0));
        let mut containers = Containers::running(root.path()).unwrap();
        write("quick", 2, 143);
        write("slow", 2, BY_SIGKILL);
        containers.update();
        fs::remove_dir_all(root.path().join(RECORDS).join("slow")).unwrap();
        containers.update();
        assert_eq!(Vec::from_iter(containers.unfinished()), ["my-shop/slow-0", "my-shop/stuck-0"]);
    }
}
