//! Reads /proc and /sys. Processes and disks that disappear meanwhile are skipped.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use machine_config::service::{Table, UnitId};
use node_api::reply::{Cpu, Disk, DiskHealth, Link, Memory, Mount, Pressure, Process, Usage};
use node_common::disk_requests;
use node_common::disks::PARTITION_NAMES;

use trust::pki::CertInfo;

use super::certificates::ExpiringCert;
use super::{disks, memory, mounts, network, processes, usage};
use node_common::cgroup;
use node_common::paths;

#[derive(Debug, Clone)]
pub struct Host {
    root: PathBuf,
}

impl Default for Host {
    fn default() -> Self {
        Self::at(Path::new("/"))
    }
}

impl Host {
    pub fn at(root: &Path) -> Self {
        Self { root: root.to_owned() }
    }

    /// Empty if the file cannot be read.
    pub fn text(&self, path: &str) -> String {
        self.read(path).unwrap_or_default()
    }

    pub fn path(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }

    fn read(&self, path: &str) -> Option<String> {
        fs::read(self.path(path)).ok().map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    }

    pub fn disk_health(&self) -> BTreeMap<String, DiskHealth> {
        let text = self.read(disk_requests::HEALTH.trim_start_matches('/'));
        text.and_then(|text| serde_json::from_slice(text.as_bytes()).ok()).unwrap_or_default()
    }

    pub fn disk_layers(&self) -> node_api::reply::DiskLayers {
        serde_json::from_slice(self.text(disk_requests::LAYERS).as_bytes()).unwrap_or_default()
    }

    /// Sorted.
    fn names(&self, directory: &str) -> Vec<String> {
        let Ok(entries) = fs::read_dir(self.path(directory)) else { return Vec::new() };
        let mut names: Vec<String> =
            entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok()).collect();
        names.sort_unstable();
        names
    }

    pub fn processes(&self) -> Vec<Process> {
        let process = |pid: &String| {
            pid.parse::<u32>().ok()?;
            let text = |file: &str| self.read(&format!("proc/{pid}/{file}"));
            processes::parse(processes::Texts {
                stat: &text("stat")?,
                status: &text("status")?,
                cgroup: &text("cgroup").unwrap_or_default(),
                cmdline: text("cmdline").unwrap_or_default().as_bytes(),
            })
        };
        let mut found: Vec<Process> = self.names("proc").iter().filter_map(process).collect();
        found.sort_unstable_by_key(|process| process.pid);
        found
    }

    /// Skips the size of network file systems, which may hang.
    pub fn mounts(&self) -> Vec<Mount> {
        let mut found = mounts::parse(&self.text("proc/self/mounts"));
        for mount in &mut found {
            if matches!(mount.kind.as_str(), "nfs" | "nfs4" | "cifs" | "ceph" | "9p")
                || mount.kind.starts_with("fuse")
            {
                continue;
            }
            if let Ok((size, available)) = node_sys::mount::space(&self.path(&mount.target))
                && size > 0
            {
                (mount.size_bytes, mount.available_bytes) = (Some(size), Some(available));
            }
        }
        found
    }

    pub fn disks(&self) -> Vec<Disk> {
        let disk = |name: &String| {
            let directory = format!("sys/block/{name}");
            let partitions = self.names(&directory).into_iter().filter_map(|part| {
                let file = |file: &str| self.read(&format!("{directory}/{part}/{file}"));
                file("partition")?;
                let mut found = disks::partition(&part, file)?;
                found.label = found.label.or_else(|| self.read(&format!("{PARTITION_NAMES}/{part}")));
                Some(found)
            });
            let file = |file: &str| self.read(&format!("{directory}/{file}"));
            disks::disk(name, file, self.names(&format!("{directory}/holders")), partitions.collect())
        };
        self.names("sys/block").iter().filter_map(disk).collect()
    }

    /// `addresses` by link index.
    pub fn links(&self, addresses: &BTreeMap<u32, Vec<String>>) -> Vec<Link> {
        let link = |name: &String| {
            let file = |file: &str| self.read(&format!("sys/class/net/{name}/{file}"));
            let index = file("ifindex")?.trim().parse().ok()?;
            network::link(name, file, addresses.get(&index).cloned().unwrap_or_default())
        };
        let mut links: Vec<Link> = self.names("sys/class/net").iter().filter_map(link).collect();
        links.sort_unstable_by_key(|link| link.index);
        links
    }

    pub fn resolvers(&self) -> Vec<String> {
        network::resolvers(&self.text("etc/resolv.conf"))
    }

    /// Dependencies of each service.
    pub fn needs(&self) -> BTreeMap<String, Vec<String>> {
        let table = fs::read(self.path(paths::SERVICES)).ok().and_then(|bytes| Table::decode(&bytes).ok());
        let units = table.map(|table| table.units).unwrap_or_default();
        let name = |id: &UnitId| Some(units.get(id.index())?.name.to_string());
        units
            .iter()
            .map(|unit| {
                let needs = unit.milestones.iter().filter_map(name).collect();
                (unit.name.to_string(), needs)
            })
            .collect()
    }

    pub fn usage(&self, service: &str) -> Option<Usage> {
        usage::usage(|file| self.read(&format!("{}/{service}/{file}", cgroup::SERVICES)))
    }

    pub fn memory(&self) -> Memory {
        memory::memory(&self.text("proc/meminfo"))
    }

    pub fn cpu(&self) -> Option<Cpu> {
        memory::cpu(&self.text("proc/stat"))
    }

    pub fn load(&self) -> [f64; 3] {
        memory::load(&self.text("proc/loadavg"))
    }

    pub fn pressure(&self) -> Vec<Pressure> {
        ["cpu", "memory", "io"]
            .into_iter()
            .filter_map(|resource| {
                memory::pressure(resource, &self.read(&format!("proc/pressure/{resource}"))?)
            })
            .collect()
    }

    /// The readable certificates.
    pub fn certificates(&self, directories: &[&str]) -> Vec<ExpiringCert> {
        let mut found = Vec::new();
        for directory in directories {
            for file in self.names(directory) {
                let Some(name) = file.strip_suffix(".crt") else { continue };
                let Some(text) = self.read(&format!("{directory}/{file}")) else { continue };
                if let Ok(info) = CertInfo::from_pem(&text) {
                    // The machine has no key to issue the certificate of its node API.
                    let renews_itself = *directory != paths::API && !info.is_authority;
                    let directory = directory.rsplit('/').next().unwrap_or_default();
                    let name = format!("{directory}/{name}");
                    found.push(ExpiringCert { name, expires: info.not_after, renews_itself });
                }
            }
        }
        found
    }

    pub fn kernel(&self) -> String {
        self.text("proc/sys/kernel/osrelease").trim().to_owned()
    }

    pub fn boot_id(&self) -> String {
        self.text("proc/sys/kernel/random/boot_id").trim().replace('-', "")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_of_this_machine_can_be_read() {
        let host = Host::default();
        let own = std::process::id();
        let found = host.processes();
        assert!(found.iter().any(|process| process.pid == own && !process.command.is_empty()));
        assert!(host.mounts().iter().any(|mount| mount.target == "/"));
        assert!(host.links(&BTreeMap::new()).iter().any(|link| link.name == "lo"));
        assert!(host.memory().total_bytes > host.memory().available_bytes);
        assert_eq!(host.boot_id().len(), 32);
    }

    #[test]
    fn missing_files_give_empty_lists() {
        let dir = tempfile::tempdir().unwrap();
        let host = Host::at(dir.path());
        assert!(host.processes().is_empty() && host.mounts().is_empty() && host.disks().is_empty());
        assert!(host.pressure().is_empty() && host.usage("x").is_none());
    }
}
