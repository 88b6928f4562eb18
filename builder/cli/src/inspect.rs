//! `slipway inspect`

use std::path::PathBuf;

use images::inspect::{self, Contents, DiskReport, Entry, FileSystemReport, ImageFile};
use images::inspect::{InitramfsReport, Kind, PartitionReport, Report, SlotReport};

use crate::Context;
use crate::build::table;

/// Files of this partition are always listed.
const STATE: &str = "slipway-state";

#[derive(Debug, clap::Args)]
pub struct Args {
    /// A slot image, initramfs, output directory of a role, machine disk or config disk
    path: PathBuf,
    /// List all files, even in large file systems
    #[arg(long)]
    files: bool,
}

pub fn run(args: Args, context: &Context) -> anyhow::Result<()> {
    let report = inspect::look(&args.path)?;
    if context.json {
        println!("{}", serde_json::to_string(&report)?);
    } else {
        print!("{}", text(&report, args.files));
    }
    Ok(())
}

/// Formats a report. `all` lists the files of large file systems, too.
fn text(report: &Report, all: bool) -> String {
    match report {
        Report::Artifacts(report) => format!(
            "{}\n{}\ncommand line {}\nkernels      {}\n\n{}\n",
            slot(&report.slot, all),
            initramfs(&report.initramfs),
            report.index.cmdline,
            if report.kernels.is_empty() { "none built".to_owned() } else { report.kernels.join(", ") },
            table(&report.sizes)
        ),
        Report::Slot(report) => slot(report, all),
        Report::Initramfs(report) => initramfs(report),
        Report::Disk(report) => disk(report, all),
        Report::FileSystem(report) => file_system(report, true),
    }
}

fn slot(report: &SlotReport, all: bool) -> String {
    let ImageFile { role, version, built } = &report.image;
    format!(
        "slot image of role {role}, version {version}, inputs of {built}\n\
         root hash    {}\n\
         file system  {} bytes, {} files, UUID {}\n\
         hash tree    {} bytes at offset {}, every block matches\n{}",
        report.root_hash,
        report.hash_offset,
        report.files.len(),
        report.uuid,
        report.hash_bytes,
        report.hash_offset,
        if all { lines(&report.files) } else { String::new() }
    )
}

fn initramfs(report: &InitramfsReport) -> String {
    let form = if report.compressed { "zstd" } else { "not compressed" };
    format!("initramfs, {} bytes, {form}\n{}", report.size, lines(&report.files))
}

fn disk(report: &DiskReport, all: bool) -> String {
    let mut text = format!("disk with {} partitions\n", report.partitions.len());
    for PartitionReport { number, name, offset, size, contents } in &report.partitions {
        text.push_str(&format!("\npartition {number} {name:?}: {size} bytes at {offset}\n"));
        match contents {
            Contents::Ext4(report) => text.push_str(&file_system(report, all || name == STATE)),
            Contents::Unreadable(reason) => text.push_str(&format!("  not readable as ext4: {reason}\n")),
        }
    }
    text
}

fn file_system(report: &FileSystemReport, all: bool) -> String {
    let FileSystemReport { label, uuid, files } = report;
    let files_text = if all { lines(files) } else { String::new() };
    format!("ext4 {label:?}, UUID {uuid}, {} files\n{files_text}", files.len())
}

/// Formats one indented line per entry, like `ls`.
fn lines(entries: &[Entry]) -> String {
    entries.iter().map(|entry| format!("  {}\n", line(entry))).collect()
}

fn line(entry: &Entry) -> String {
    let kind = match entry.kind {
        Kind::File => '-',
        Kind::Directory => 'd',
        Kind::Symlink => 'l',
        Kind::Special => '?',
    };
    let Entry { path, mode, uid, gid, size, target, .. } = entry;
    let target = target.as_ref().map(|target| format!(" -> {target}")).unwrap_or_default();
    format!("{kind} {mode:04o} {uid:>5}:{gid:<5} {size:>11} {path}{target}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_a_machines_state_are_always_listed() {
        let partition = |name: &str| {
            let (path, kind) = (format!("/{name}/serial"), Kind::File);
            let file = Entry { path, kind, mode: 0o600, uid: 0, gid: 0, size: 2, target: None };
            let files = vec![file];
            let contents = FileSystemReport { label: String::new(), uuid: String::new(), files };
            let (name, contents) = (name.to_owned(), Contents::Ext4(contents));
            PartitionReport { number: 1, name, offset: 0, size: 0, contents }
        };
        let report = Report::Disk(DiskReport { partitions: vec![partition(STATE), partition("data")] });
        assert!(text(&report, false).contains("\n  - 0600     0:0               2 /slipway-state/serial\n"));
        assert!(!text(&report, false).contains("/data/serial"));
        assert!(text(&report, true).contains("/data/serial"));
    }
}
