//! Keeps the arguments of a network boot on the machine's disk: the address of `slipway serve`, and the NIC.
//!
//! An installed machine boots without them, and needs them to request a config after a reset.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use image_format::disk::ARGUMENTS_AT;
use machine_config::link::Link;

use super::observe;
use super::partition::{Disk, write_at};

/// One sector, so that the text is whole.
pub(super) const LENGTH: usize = 512;
const PREFIX: &str = "slipway was booted with: ";
const KEPT: [&str; 3] = ["slipway.config=", "BOOTIF=", Link::ARGUMENT];

pub(super) fn store(disk: &mut impl Disk) -> io::Result<()> {
    match encode(&fs::read_to_string("/proc/cmdline")?) {
        Some(sector) => write_at(disk, ARGUMENTS_AT, &sector),
        None => Ok(()),
    }
}

pub(super) fn copy(from: &Path, to: &mut impl Disk) -> io::Result<()> {
    let mut sector = [0; LENGTH];
    File::open(from)?.read_exact_at(&mut sector, ARGUMENTS_AT)?;
    write_at(to, ARGUMENTS_AT, &sector)
}

/// Reads the arguments from the disk that the system runs from.
pub fn read() -> Option<String> {
    let mut sector = [0; LENGTH];
    let disk = File::open(observe::booted_disk().ok()??).ok()?;
    disk.read_exact_at(&mut sector, ARGUMENTS_AT).ok()?;
    decode(&sector)
}

fn encode(cmdline: &str) -> Option<[u8; LENGTH]> {
    let words = cmdline.split_ascii_whitespace().filter(|word| KEPT.iter().any(|key| word.starts_with(key)));
    let words: Vec<&str> = words.collect();
    let text = format!("{PREFIX}{}\n", words.join(" "));
    let mut sector = [0; LENGTH];
    sector.get_mut(..text.len())?.copy_from_slice(text.as_bytes());
    (!words.is_empty()).then_some(sector)
}

fn decode(sector: &[u8]) -> Option<String> {
    let text = sector.strip_prefix(PREFIX.as_bytes())?.split(|byte| *byte == b'\n').next()?;
    String::from_utf8(text.to_vec()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_of_the_server_and_the_nic_are_kept() {
        let cmdline =
            "slipway.root=ab slipway.config=http://10.77.0.1:8080/enrol BOOTIF=01-52-54-00-4d-00-10 quiet\n";
        let sector = encode(cmdline).unwrap();
        let kept = "slipway.config=http://10.77.0.1:8080/enrol BOOTIF=01-52-54-00-4d-00-10";
        assert_eq!(decode(&sector).as_deref(), Some(kept));
        assert_eq!(encode("slipway.root=ab quiet"), None);
        assert_eq!(encode(&format!("slipway.config={}", "x".repeat(LENGTH))), None);
        assert_eq!(decode(&[0; LENGTH]), None);
    }
}
