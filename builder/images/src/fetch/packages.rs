//! Downloads Debian packages, several at once.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

use crate::lock::{Lock, LockedPackage, LockedSuite};
use crate::mirror::Servers;
use crate::profile::{Component, Suite, ToolSet};
use crate::store::{Downloader, Origin, RemoteFile, Store};
use image_format::Digest;
use indicatif::HumanBytes;
use progress::{Amount, Outcome, Progress};

/// Parallel downloads: enough to hide a mirror's latency.
const PARALLEL: usize = 4;

#[derive(Debug, Clone)]
pub struct PackageDownload {
    /// `component haproxy` or `tool set cc`
    needed_by: String,
    package: LockedPackage,
}

impl PackageDownload {
    #[must_use]
    pub fn new(needed_by: &str, package: &LockedPackage) -> Self {
        Self { needed_by: needed_by.to_owned(), package: package.clone() }
    }

    #[must_use]
    pub fn digest(&self) -> &Digest {
        &self.package.sha256
    }

    /// In bytes.
    pub(super) fn size(&self) -> u64 {
        self.package.size
    }

    pub(super) fn name(&self) -> String {
        format!("{}: {} {}", self.needed_by, self.package.name, self.package.version)
    }

    fn file(&self, servers: &Servers, suites: &BTreeMap<Suite, LockedSuite>) -> RemoteFile {
        let package = &self.package;
        RemoteFile {
            name: self.name(),
            urls: servers.urls(&package.suite, suites.get(&package.suite), &package.path),
            digest: package.sha256,
            size: package.size,
        }
    }
}

#[derive(Debug, Default, Clone, Copy)]
pub struct Summary {
    pub downloaded: usize,
    /// Transferred bytes, without those of an interrupted download.
    pub bytes: u64,
    pub from_store: usize,
}

/// Every package of components and tool sets, once.
pub(super) fn needed(
    lock: &Lock,
    components: &[&Component],
    tools: &[&ToolSet],
) -> anyhow::Result<Vec<PackageDownload>> {
    let mut found: BTreeMap<Digest, PackageDownload> = BTreeMap::new();
    let mut add = |needed_by: String, packages: Vec<&LockedPackage>| {
        for package in packages {
            found.entry(package.sha256).or_insert_with(|| PackageDownload::new(&needed_by, package));
        }
    };
    for component in components {
        add(format!("component {}", component.name), lock.component_packages(component)?);
    }
    for set in tools {
        add(format!("tool set {}", set.name), lock.tool_packages(set)?);
    }
    Ok(found.into_values().collect())
}

/// Downloads packages, the largest first. After an error, running downloads are kept for the next try.
pub fn download_packages(
    mut downloads: Vec<PackageDownload>,
    servers: &Servers,
    suites: &BTreeMap<Suite, LockedSuite>,
    store: &Store,
    progress: &Progress,
) -> anyhow::Result<Summary> {
    let downloader = Downloader::new(store)?;
    let all = downloads.len();
    downloads.retain(|download| !store.has_blob(download.digest()));
    downloads.sort_by(|one, two| {
        (two.package.size, &one.package.name).cmp(&(one.package.size, &two.package.name))
    });
    let total = downloads.iter().map(|download| download.package.size).sum();
    let task = progress.task("fetch", &format!("{} packages", downloads.len()), Amount::Bytes(total));
    task.set(0);
    let next = AtomicUsize::new(0);
    let summary = Summary { from_store: all - downloads.len(), ..Summary::default() };
    let outcome: Mutex<anyhow::Result<Summary>> = Mutex::new(Ok(summary));
    let worker = || {
        while let Some(download) = downloads.get(next.fetch_add(1, Ordering::Relaxed)) {
            let file = download.file(servers, suites);
            let part = progress.detail("fetch", &download.package.name, Amount::Bytes(file.size));
            let reported = Cell::new(0);
            let result = downloader.fetch(&file, &|done| {
                part.set(done);
                // A download that starts again does not take the total back.
                task.advance(done.saturating_sub(reported.get()));
                reported.set(done.max(reported.get()));
            });
            if result.is_ok() {
                part.finish(Outcome::Done(String::new()));
            }
            let mut outcome = outcome.lock().unwrap_or_else(PoisonError::into_inner);
            match (&mut *outcome, result) {
                (Ok(summary), Ok(Origin::Store)) => summary.from_store += 1,
                (Ok(summary), Ok(Origin::Server { resumed_at })) => {
                    summary.downloaded += 1;
                    summary.bytes += file.size.saturating_sub(resumed_at);
                }
                (Ok(_), Err(error)) => *outcome = Err(error),
                (Err(_), _) => {}
            }
            if outcome.is_err() {
                return;
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..PARALLEL {
            scope.spawn(worker);
        }
    });
    let summary = outcome.into_inner().unwrap_or_else(PoisonError::into_inner)?;
    task.finish(Outcome::Done(HumanBytes(summary.bytes).to_string()));
    Ok(summary)
}
