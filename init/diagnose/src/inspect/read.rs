//! Reads files and directories from a list of allowed paths.
//!
//! The list is the first barrier. The second is that this agent has no right to read a key or a volume.

use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use node_api::inspect::Contents;
use node_api::limits::{READ_BYTES_MAX, READ_ENTRIES_MAX};

/// Directories with the names in them that may be read, each with all below it. `#` stands for a process id. Left out:
/// `environ` and `cmdline` of processes, and `/sys/firmware`, where hypervisors put user data.
const ALLOWED: [(&str, &str); 9] = [
    ("", "etc"),
    (
        "proc",
        "buddyinfo cgroups cmdline cpuinfo crypto devices diskstats filesystems interrupts loadavg mdstat meminfo \
         modules partitions pressure softirqs stat swaps uptime version vmstat zoneinfo",
    ),
    ("proc/#", "cgroup limits mountinfo mounts net oom_score oom_score_adj sched stat statm status wchan"),
    ("proc/sys", "fs kernel net vm"),
    ("run", "cni flannel"),
    ("run/slipway", "etc haproxy machine-id network"),
    ("sys", "block bus class dev devices module"),
    ("sys/fs", "cgroup"),
    ("usr/share", "slipway zoneinfo"),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Access {
    None,
    /// A directory on the way to allowed paths.
    List,
    Read,
}

/// `path` is relative to the root, and has no links.
fn access(path: &Path) -> Access {
    let parts: Vec<_> = path.iter().map(|part| part.to_string_lossy()).collect();
    let of_one = |directory: &str, name: &str| {
        let allowed: Vec<&str> = directory.split('/').filter(|part| !part.is_empty()).chain([name]).collect();
        let is_same = |(allowed, part): (&&str, &std::borrow::Cow<'_, str>)| match *allowed {
            "#" => part.parse::<u32>().is_ok(),
            allowed => allowed == part,
        };
        match allowed.iter().zip(&parts).all(is_same) {
            false => Access::None,
            true if parts.len() < allowed.len() => Access::List,
            true => Access::Read,
        }
    };
    let all =
        ALLOWED.iter().flat_map(|(directory, names)| names.split(' ').map(|name| of_one(directory, name)));
    all.max().unwrap_or(Access::None)
}

/// The path without links, if it is allowed.
fn resolve(root: &Path, path: &Path) -> std::io::Result<Option<(PathBuf, Access)>> {
    let real = path.canonicalize()?;
    let access = real.strip_prefix(root).map_or(Access::None, access);
    Ok((access != Access::None).then_some((real, access)))
}

pub(super) fn read(root: &Path, asked: &str) -> Result<Contents, String> {
    let failed = |error: std::io::Error| format!("reading {asked}: {error}");
    let relative =
        Path::new(asked).strip_prefix("/").map_err(|_| format!("{asked} does not begin with /"))?;
    let (real, access) = match resolve(root, &root.join(relative)) {
        Ok(found) => found.ok_or_else(|| refusal(asked))?,
        // The error must not tell which other files exist.
        Err(error) if access(relative) == Access::Read && !asked.contains("..") => return Err(failed(error)),
        Err(_) => return Err(refusal(asked)),
    };
    // A link that has appeared since the check makes this fail.
    let file = node_sys::no_links::open(&real).map_err(failed)?;
    let kind = file.metadata().map_err(failed)?.file_type();
    if kind.is_dir() {
        return list(root, &real).map_err(failed).map(Contents::Directory);
    } else if !kind.is_file() || access != Access::Read {
        return Err(format!("{asked} is neither a file nor a directory"));
    }
    let mut bytes = Vec::new();
    file.take(READ_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(failed)?;
    match bytes.len() as u64 > READ_BYTES_MAX {
        true => Err(format!("{asked} has more than {} MiB", READ_BYTES_MAX >> 20)),
        false => Ok(Contents::File(STANDARD.encode(bytes))),
    }
}

/// Names the command that can read a log.
fn refusal(asked: &str) -> String {
    let is_below = |directory| Path::new(asked).starts_with(directory);
    let hint = if is_below("/var/log/audit") {
        "Kubernetes' audit log can contain Secrets, so it needs an admin and a debug container: \
         slipway debug MACHINE IMAGE -- cat /host/var/log/audit/kube-apiserver.log"
    } else if is_below(node_common::paths::AUDIT_LOG) {
        "use slipway audit-log"
    } else if is_below("/var/log") {
        "use slipway logs for services, and kubectl logs for pods"
    } else {
        "slipway read / lists them"
    };
    format!("{asked} is not among the allowed paths: {hint}")
}

fn list(root: &Path, directory: &Path) -> std::io::Result<Vec<String>> {
    let mut names = Vec::new();
    for (number, entry) in fs::read_dir(directory)?.enumerate() {
        if number >= READ_ENTRIES_MAX {
            return Err(std::io::Error::other(format!("it has more than {READ_ENTRIES_MAX} entries")));
        }
        let entry = entry?;
        if let Ok(Some((real, _))) = resolve(root, &entry.path()) {
            names.push(format!("{}{}", entry.file_name().display(), if real.is_dir() { "/" } else { "" }));
        }
    }
    names.sort();
    Ok(names)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn machine() -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        let files =
            ["run/slipway/etc/hosts", "run/slipway/pki/ca.key", "proc/1/environ", "proc/1/status", "etc/x"];
        for file in files.map(|file| root.path().join(file)) {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "hi").unwrap();
        }
        for (link, target) in [("etc/hosts", "../run/slipway/etc/hosts"), ("etc/pki", "../run/slipway/pki")] {
            symlink(target, root.path().join(link)).unwrap();
        }
        symlink("/", root.path().join("etc/outside")).unwrap();
        root
    }

    #[test]
    fn links_are_followed_only_to_allowed_paths() {
        let root = machine();
        for path in ["/etc/hosts", "/proc/1/status"] {
            assert_eq!(read(root.path(), path), Ok(Contents::File("aGk=".to_owned())));
        }
        for path in [
            "/etc/pki/ca.key",
            "/etc/../run/slipway/pki/ca.key",
            "/run/slipway/pki",
            "/run/slipway/pki/none",
            "/proc/1/environ",
            "/etc/outside/proc/version",
        ] {
            assert!(read(root.path(), path).unwrap_err().contains("not among the allowed"), "{path}");
        }
        assert!(read(root.path(), "/etc/none").unwrap_err().contains("No such file"));
    }

    #[test]
    fn directories_list_only_what_may_be_read() {
        let root = machine();
        for (path, names) in [("/", "etc/ proc/ run/"), ("/etc", "hosts x"), ("/proc/1", "status")] {
            let names = names.split(' ').map(str::to_owned).collect();
            assert_eq!(read(root.path(), path), Ok(Contents::Directory(names)));
        }
    }

    #[test]
    fn a_large_file_is_refused() {
        let root = machine();
        fs::File::create(root.path().join("etc/x")).unwrap().set_len(READ_BYTES_MAX + 1).unwrap();
        assert!(read(root.path(), "/etc/x").unwrap_err().contains("more than 4 MiB"));
    }

    #[test]
    fn the_refusal_of_a_log_names_the_command_that_reads_it() {
        for (path, command) in [
            ("/var/log/audit/kube-apiserver.log", "slipway debug"),
            ("/state/audit-log", "slipway audit-log"),
            ("/var/log/pods", "kubectl logs"),
        ] {
            assert!(read(machine().path(), path).unwrap_err().contains(command), "{path}");
        }
    }
}
