//! Stands in for mke2fs and the kernel in tests of power cuts.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use image_format::disk::MARKER_AT;
use node_common::disks::{Disk, write_at};

use crate::content;

/// Writes the superblock of a new ext4 file system, in place of mke2fs.
pub(super) fn format(disk: &mut impl Disk, at: u64, label: &str) {
    let mut superblock = [0; 1024];
    superblock[56..58].copy_from_slice(&[0x53, 0xef]);
    superblock[120..120 + label.len()].copy_from_slice(label.as_bytes());
    write_at(disk, at + 1024, &superblock).unwrap();
    disk.sync().unwrap();
}

/// Changes the superblock as a mount does.
pub(super) fn mount(disk: &mut impl Disk, at: u64) {
    write_at(disk, at + 1024 + 136, b"/state").unwrap();
}

/// The label of the file system at `at`, and whether it was mounted.
pub(super) fn label(disk: &File, at: u64) -> (String, bool) {
    let mut head = [0; 2048];
    disk.read_exact_at(&mut head, at).unwrap();
    content::ext(&head).map_or_else(Default::default, |ext| (ext.label, ext.was_mounted))
}

pub(super) fn has_marker(disk: &File) -> bool {
    let mut sector = [0; 512];
    disk.read_exact_at(&mut sector, MARKER_AT).unwrap();
    sector != [0; 512]
}
