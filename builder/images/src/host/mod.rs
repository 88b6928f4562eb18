//! Checks this computer before a build downloads anything, and names each obstacle with its remedy.
//!
//! Limits for disk and memory are low ones: they refuse only builds that would fail.

mod disk;
pub mod memory;

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Result, ensure};
use indicatif::HumanBytes;
use machine_config::Arch;

use crate::build::BuildContext;
use crate::profile::{Component, ComponentName, Source};
use crate::recipe::tool_set;
use crate::sandbox::Sandbox;

/// Components with so many `cpu-seconds` are large Go programs or `init`, whose compilers need [`MEMORY_MIN`].
const LARGE: u32 = 300;
const MEMORY_MIN: u64 = 2 << 30;

/// What a command is about to do.
#[derive(Debug, Clone, Copy)]
pub struct Work<'a> {
    pub components: &'a BTreeSet<ComponentName>,
    /// Roles that get an image in `out`.
    pub roles: &'a [String],
    pub out: &'a Path,
    /// The programs for boot media run in the sandbox.
    pub runs_tools: bool,
}

/// Returns the components that the store lacks, or fails with all obstacles.
pub fn check<'a>(build: &'a BuildContext, work: Work<'_>) -> Result<Vec<&'a Component>> {
    let mut obstacles = Vec::new();
    let mut missing = Vec::new();
    let mut known = work.components.clone();
    for name in work.components {
        let component = build.profiles.component(name)?;
        // Rust's version is part of the key.
        if is_rust(component) && build.rust().is_err() {
            known.remove(name);
            missing.push(component);
        }
    }
    missing.extend(build.missing(&known)?);

    let is_compiled = |it: &&Component| tool_set(it).is_some() || matches!(it.source, Source::Go(_));
    if work.runs_tools || missing.iter().any(is_compiled) {
        obstacles.extend(sandbox(build).err().map(|error| format!("{error:#}")));
    }
    if missing.iter().any(|component| is_rust(component)) {
        obstacles.extend(build.rust().and_then(|rust| rust.check()).err().map(|error| format!("{error:#}")));
    }
    obstacles.extend(disk::obstacles(build, &missing, work)?);
    obstacles.extend(memory_obstacle(&missing, memory::usable()));
    ensure!(obstacles.is_empty(), "this computer is not ready for the build:\n- {}", obstacles.join("\n- "));
    Ok(missing)
}

/// Fails unless the locked tools run on this computer.
pub fn platform() -> Result<()> {
    ensure!(cfg!(all(target_os = "linux", target_arch = "x86_64")), "builds and labs need Linux on x86-64");
    Ok(())
}

/// Fails unless this user can enter the sandbox.
pub fn sandbox(build: &BuildContext) -> Result<()> {
    platform()?;
    let work = tempfile::tempdir_in(build.store.root().join("tmp"))?;
    Ok(Sandbox::new(work.path())?.probe()?)
}

/// Whether it needs the host's Rust.
fn is_rust(component: &Component) -> bool {
    matches!(component.source, Source::Cargo(_)) && component.arch == Arch::X86_64
}

fn memory_obstacle(missing: &[&Component], usable: Option<u64>) -> Option<String> {
    // A kernel has many small files.
    let is_large = |it: &&&Component| it.cpu_seconds >= LARGE && !matches!(it.source, Source::Kernel(_));
    let large = missing.iter().find(is_large)?;
    let usable = usable.filter(|usable| *usable < MEMORY_MIN)?;
    Some(format!(
        "compiling {} needs at least {} of memory, and {} are free: end other programs, raise the container's limit, \
         or use the images of a release",
        large.name,
        HumanBytes(MEMORY_MIN),
        HumanBytes(usable)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::profile::Profiles;

    #[test]
    fn little_memory_is_an_obstacle_only_for_large_programs() {
        let profiles = Profiles::load(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")).unwrap();
        let obstacle = |name: &str, usable| memory_obstacle(&[&profiles.components[name]], usable);
        let text = obstacle("kubernetes-server", Some(1 << 30)).unwrap();
        assert!(text.contains("kubernetes-server") && text.contains("1.00 GiB are free"), "{text}");
        assert_eq!(obstacle("kubernetes-server", Some(4 << 30)), None);
        assert_eq!(obstacle("kubernetes-server", None), None);
        assert_eq!(obstacle("haproxy", Some(1 << 30)), None);
    }
}
