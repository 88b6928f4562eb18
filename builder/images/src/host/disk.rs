//! The disk space that a build needs in the store and in the output directory.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::{Context as _, Result};
use indicatif::HumanBytes;
use rustix::fs::statvfs;

use super::Work;
use crate::build::BuildContext;
use crate::fetch::{self, Sources};
use crate::profile::{Component, Source};
use crate::{gomod, size};

/// A package is stored, and unpacked to more than twice its size.
const PER_PACKAGE_BYTE: u64 = 3;
/// Go's modules and compiled packages for each of a component's `cpu-seconds`, in the first build.
const PER_GO_SECOND: u64 = 5 << 20;
/// The sources and objects of other compilers.
const PER_SECOND: u64 = 1 << 20;

pub(super) fn obstacles(build: &BuildContext, missing: &[&Component], work: Work<'_>) -> Result<Vec<String>> {
    let mut images = 0;
    for role in work.roles.iter().filter(|role| !work.out.join(role).exists()) {
        images += size::budget(build.profiles.role(role)?) / 2;
    }
    let store = build.store.root();
    let out = std::path::absolute(work.out).with_context(|| format!("finding {}", work.out.display()))?;
    let places = [
        (store, in_store(build, missing)?, "name another store with --store DIR"),
        (out.ancestors().find(|path| path.exists()).unwrap_or(&out), images, "work in another directory"),
    ];
    let mut by_device: BTreeMap<u64, (&Path, u64, &str)> = BTreeMap::new();
    for (path, bytes, remedy) in places {
        let device = path.metadata().with_context(|| format!("reading {}", path.display()))?.dev();
        by_device.entry(device).or_insert((path, 0, remedy)).1 += bytes;
    }
    let mut obstacles = Vec::new();
    for (path, needed, remedy) in by_device.into_values() {
        let disk = statvfs(path).with_context(|| format!("measuring the disk of {}", path.display()))?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        // Some network file systems have no size.
        if disk.f_blocks > 0 && free < needed {
            obstacles.push(format!(
                "the disk of {} has {} free, and the build needs at least {}: free some space, or {remedy}",
                path.display(),
                HumanBytes(free),
                HumanBytes(needed)
            ));
        }
        #[cfg(target_os = "linux")]
        if path == store
            && missing.iter().any(|it| it.cpu_seconds > 0)
            && disk.f_flag.contains(rustix::fs::StatVfsMountFlags::NOEXEC)
        {
            obstacles
                .push(format!("{} is mounted with noexec, but has the compilers: {remedy}", path.display()));
        }
    }
    Ok(obstacles)
}

fn in_store(build: &BuildContext, missing: &[&Component]) -> Result<u64> {
    let packages = fetch::missing_bytes(build, &Sources::of(&build.profiles, missing.to_vec())?)?;
    // Later builds find most modules and compiled packages in the store.
    let is_first = build.lock.go.as_ref().is_some_and(|go| gomod::goroot(&build.store, go).is_err());
    let compiled = missing.iter().map(|component| {
        let is_go = matches!(component.source, Source::Go(_));
        u64::from(component.cpu_seconds) * if is_go && is_first { PER_GO_SECOND } else { PER_SECOND }
    });
    Ok(packages * PER_PACKAGE_BYTE + compiled.sum::<u64>())
}
