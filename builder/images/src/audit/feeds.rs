//! A directory with the feeds and the time of their download.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use jiff::{SignedDuration, Timestamp};
use progress::{Amount, Outcome, Progress};

use crate::sbom::installed::Ecosystem;
use crate::store::{Downloader, Store};

/// Debian's feed has no date, and a copy of a file has a new one.
pub const DATE_FILE: &str = "downloaded";
/// Debian's is the largest, with less than 100 MiB.
pub(super) const BYTES_MAX: u64 = 1 << 30;

#[derive(Debug, Clone, Copy)]
pub struct Feed<'a> {
    pub ecosystem: Ecosystem,
    pub file: &'a str,
    pub url: &'a str,
}

pub const ALL: [Feed<'static>; 3] = [
    Feed {
        ecosystem: Ecosystem::Debian,
        file: "debian.json",
        url: "https://security-tracker.debian.org/tracker/data/json",
    },
    Feed { ecosystem: Ecosystem::Go, file: "go.zip", url: "https://vuln.go.dev/vulndb.zip" },
    Feed {
        ecosystem: Ecosystem::Rust,
        file: "rust.zip",
        url: "https://github.com/rustsec/advisory-db/archive/refs/heads/osv.zip",
    },
];

/// The date comes last, so that an interrupted download never makes old files look new.
pub fn download(feeds: &[Feed<'_>], directory: &Path, store: &Store, progress: &Progress) -> Result<()> {
    let writing = || format!("writing to {}", directory.display());
    fs::create_dir_all(directory).with_context(writing)?;
    let (downloader, now) = (Downloader::new(store)?, Timestamp::now());
    for feed in feeds {
        let task = progress.task("fetch", feed.file, Amount::Unknown);
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o644);
        let mut file =
            tempfile::Builder::new().permissions(mode).tempfile_in(directory).with_context(writing)?;
        downloader.save(feed.url, BYTES_MAX, file.as_file_mut())?;
        file.persist(directory.join(feed.file)).with_context(writing)?;
        task.finish(Outcome::Done(String::new()));
    }
    fs::write(directory.join(DATE_FILE), format!("{now:.0}\n")).with_context(writing)
}

pub(super) fn check_age(directory: &Path, max_age: SignedDuration, now: Timestamp) -> Result<()> {
    let path = directory.join(DATE_FILE);
    let reading = || format!("reading {} (slipway audit --download DIR writes it)", path.display());
    let date: Timestamp =
        fs::read_to_string(&path).with_context(reading)?.trim().parse().with_context(reading)?;
    let (age, name) = (now.duration_since(date), directory.display());
    ensure!(
        age.as_hours() > -24,
        "the feeds in {name} are from {date}, which is in the future: check the clocks"
    );
    ensure!(
        age <= max_age,
        "the feeds in {name} are {} days old: download them again, or allow that with --max-age",
        age.as_hours() / 24
    );
    Ok(())
}
