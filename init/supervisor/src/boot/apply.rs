//! Executes [`super::plan`]. The functions return their problems as texts.

use std::fs::{self, Permissions};
use std::io;
use std::num::NonZero;
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::path::Path;
use std::thread::available_parallelism;

use machine_config::service::{Group, Table};
use node_sys::{mount, power, process};

use super::plan::{DIRECTORIES, LINKS, MOUNT_POINTS, MOUNTS, Mount, Need, SYSCTLS, conntrack_max};
use node_common::{cgroup, console, directories, paths};

pub(crate) const CONSOLE: &str = "/dev/console";

/// Mounts the kernel's file systems. In a container they are mounted already, and stay as they are.
#[must_use]
pub fn mounts() -> Vec<String> {
    let mut problems = Vec::new();
    for Mount { kind, target, options, data, need } in MOUNTS {
        if MOUNT_POINTS.contains(&target) {
            // If this fails, the mount fails, too.
            let _ = fs::create_dir_all(target);
        }
        if mount::is_mount_point(Path::new(target)).unwrap_or(false) {
            continue;
        }
        let done = mount::mount(kind, Path::new(target), kind, options, data);
        keep(&mut problems, need, || format!("mounting {kind} on {target}"), done);
    }
    problems
}

/// Links, directories, cgroups, device files and sysctls.
#[must_use]
pub fn rest() -> Vec<String> {
    let mut problems = Vec::new();
    let mut must = |doing: &str, done: io::Result<()>| {
        keep(&mut problems, Need::Required, || doing.to_owned(), done);
    };
    must("sharing mounts", mount::make_shared(Path::new("/")));
    for (link, target) in LINKS {
        must(&format!("linking {link}"), symlink(target, link));
    }
    for directory in DIRECTORIES {
        must(&format!("making {directory}"), fs::create_dir_all(directory));
    }
    must("delegating cgroup controllers", cgroup::delegate_controllers());
    // Pods of the same user would share the kernel's default limit. Each service and pod has its own, by cgroup.
    must("removing the limit of processes per user", process::allow_any_number());
    must("taking ctrl-alt-del", power::ask_before_restart());
    problems.extend(modules::make_nodes());
    problems.extend(sysctls());
    problems
}

/// Sets all sysctls. Some exist only when their module is loaded.
#[must_use]
pub fn sysctls() -> Vec<String> {
    let mut problems = Vec::new();
    let connections = conntrack_max(available_parallelism().map_or(1, NonZero::get)).to_string();
    let conntrack = ("net/netfilter/nf_conntrack_max", connections.as_str(), Need::Optional);
    for (path, value, need) in SYSCTLS.into_iter().chain([conntrack]) {
        if Path::new(paths::OWN_SYSCTLS).join(path.replace('/', ".")).exists() {
            continue;
        }
        let done = fs::write(Path::new("/proc/sys").join(path), value);
        if done.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::ReadOnlyFilesystem) {
            problems.push("the kernel's settings are read-only and stay as they are".to_owned());
            break;
        }
        keep(&mut problems, need, || format!("setting {path} to {value}"), done);
    }
    problems
}

/// Creates the services' directories on /run, and shares the consoles with their group.
#[must_use]
pub fn shared(table: &Table) -> Vec<String> {
    let mut problems = Vec::new();
    for directory in directories::below(table, &["/run/", "/sys/"]) {
        let doing = || format!("making {}", directory.path.display());
        keep(&mut problems, Need::Required, doing, directories::make(&directory));
    }
    for console in console::devices(Path::new(CONSOLE)).iter().filter(|console| console.exists()) {
        let shared = chown(console, None, Some(Group::Console.number()))
            .and_then(|()| fs::set_permissions(console, Permissions::from_mode(0o620)));
        keep(&mut problems, Need::Required, || format!("sharing {}", console.display()), shared);
    }
    problems
}

fn keep(problems: &mut Vec<String>, need: Need, doing: impl FnOnce() -> String, done: io::Result<()>) {
    if let (Need::Required, Err(error)) = (need, done) {
        problems.push(format!("{}: {error}", doing()));
    }
}
