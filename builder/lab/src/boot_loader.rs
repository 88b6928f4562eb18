//! Boots disks under User-mode Linux, which has no firmware: does what UEFI and systemd-boot do on real machines.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use fatfs::{FileSystem, FsOptions};
use fscommon::StreamSlice;
use gptman::GPT;
use image_format::boot_entries::{BootEntry, DIRECTORY, FileName};
use image_format::disk::ESP;
use image_format::uki;
use lab::Selected;

const INITRAMFS: &str = "initramfs";

/// The lab's [`lab::BootLoader`].
pub fn select(disk: &Path, directory: &Path) -> Result<Selected, Box<dyn std::error::Error>> {
    boot(disk, &directory.join(INITRAMFS)).map_err(Into::into)
}

/// Selects an entry, counts the boot, and writes the entry's initramfs to a file.
fn boot(disk: &Path, initramfs: &Path) -> Result<Selected> {
    let disk = File::options().read(true).write(true).open(disk).context("opening the disk")?;
    let system = FileSystem::new(esp(disk)?, FsOptions::new()).context("reading the boot partition")?;
    let entries = system.root_dir().open_dir(DIRECTORY).with_context(|| format!("opening {DIRECTORY}"))?;
    let mut found = Vec::new();
    for file in entries.iter() {
        let file = file.with_context(|| format!("listing {DIRECTORY}"))?;
        let name = file.file_name();
        // systemd-boot ignores other files, too.
        if file.is_file()
            && let Some(parsed) = FileName::parse(&name)
            && let Ok([os_release]) = sections(file.to_file(), [".osrel"])
        {
            found.push((BootEntry::new(parsed, &String::from_utf8_lossy(&os_release)), name));
        }
    }
    let selected = found.into_iter().min().with_context(|| format!("{DIRECTORY} has no boot entry"))?;
    let (BootEntry { file, .. }, before) = selected;
    let entry = file.booted().to_string();
    entries.rename(&before, &entries, &entry).with_context(|| format!("renaming {before} to {entry}"))?;

    let reading = || format!("reading {entry}");
    let image = entries.open_file(&entry).with_context(reading)?;
    let [cmdline, initrd] = sections(image, [".cmdline", ".initrd"]).with_context(reading)?;
    std::fs::write(initramfs, initrd).with_context(|| format!("writing {}", initramfs.display()))?;
    // The lab adds its own console. Those of real machines do not exist.
    let cmdline = String::from_utf8_lossy(&cmdline);
    let words = cmdline.trim_end_matches('\0').split_ascii_whitespace();
    let cmdline: Vec<&str> = words.filter(|word| !word.starts_with("console=")).collect();
    Ok(Selected { entry, initramfs: initramfs.to_owned(), cmdline: cmdline.join(" ") })
}

/// The EFI system partition.
fn esp(mut disk: File) -> Result<StreamSlice<File>> {
    let table = GPT::find_from(&mut disk).context("reading the partition table")?;
    let found = table.iter().find(|(_, partition)| partition.partition_type_guid == ESP.kind);
    let (number, _) = found.context("the disk has no EFI system partition")?;
    let range = table.get_partition_byte_range(number).context("reading the partition table")?;
    StreamSlice::new(disk, *range.start(), range.end() + 1).context("reading the boot partition")
}

/// Reads sections of a unified kernel image.
fn sections<const N: usize>(mut image: impl Read + Seek, names: [&str; N]) -> Result<[Vec<u8>; N]> {
    let mut head = Vec::new();
    image.by_ref().take(uki::HEAD).read_to_end(&mut head).context("reading the header")?;
    let mut sections = [const { Vec::new() }; N];
    for (section, name) in sections.iter_mut().zip(names) {
        let place = uki::section(&head, name).with_context(|| format!("there is no section {name}"))?;
        let length = place.end - place.start;
        let reading = || format!("reading section {name}");
        image.seek(SeekFrom::Start(place.start)).with_context(reading)?;
        let read = image.by_ref().take(length).read_to_end(section).with_context(reading)?;
        ensure!(read as u64 == length, "section {name} is truncated");
    }
    Ok(sections)
}

#[cfg(test)]
mod tests {
    use image_format::disk::{self, DISK_BYTES, Guids};
    use image_format::esp;

    use super::*;

    /// A unified kernel image without a kernel.
    fn image(version: &str) -> Vec<u8> {
        let os_release = format!("ID=slipway\nVERSION_ID={version}\n");
        let cmdline = format!("console=ttyS0 slipway.root={version} panic=10\0");
        uki::with_sections(&[
            (".osrel", os_release.as_bytes()),
            (".cmdline", cmdline.as_bytes()),
            (".initrd", format!("initramfs {version}").as_bytes()),
        ])
    }

    /// A disk with these files in its boot partition.
    fn disk(files: &[(&str, &[u8])]) -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("disk");
        let mut disk = File::options().read(true).write(true).create_new(true).open(path).unwrap();
        disk.set_len(DISK_BYTES).unwrap();
        let guids = Guids { disk: [1; 16], partitions: [2, 3, 4, 5, 6, 7].map(|byte| [byte; 16]) };
        disk::write_table(&mut disk, 512, &guids).unwrap();
        let mut contents: Vec<&[u8]> = files.iter().map(|(_, content)| *content).collect();
        let mut files: Vec<(&str, &mut dyn Read)> = files
            .iter()
            .zip(&mut contents)
            .map(|((path, _), content)| (*path, content as &mut dyn Read))
            .collect();
        esp::write(&mut super::esp(disk).unwrap(), 512, &mut files, 1).unwrap();
        directory
    }

    fn boot_again(disk: &tempfile::TempDir) -> Selected {
        select(&disk.path().join("disk"), disk.path()).unwrap()
    }

    #[test]
    fn an_update_that_never_works_gets_its_tries_and_then_the_old_version_is_booted() {
        let (old, new) = (image("1.0"), image("1.1"));
        let disk = disk(&[
            ("EFI/Linux/slipway-1.0.efi", &old),
            ("EFI/Linux/slipway-1.1+2.efi", &new),
            ("EFI/Linux/slipway-1.2.efi", b"not complete"),
        ]);
        let entries: Vec<_> = (0..4).map(|_| boot_again(&disk).entry).collect();
        assert_eq!(
            entries,
            ["slipway-1.1+1-1.efi", "slipway-1.1+0-2.efi", "slipway-1.0.efi", "slipway-1.0.efi"]
        );
    }

    #[test]
    fn the_entry_has_the_initramfs_and_the_arguments_without_consoles() {
        let disk = disk(&[("EFI/Linux/slipway-1.0.efi", &image("1.0"))]);
        let selected = boot_again(&disk);
        assert_eq!(selected.cmdline, "slipway.root=1.0 panic=10");
        assert_eq!(std::fs::read(selected.initramfs).unwrap(), b"initramfs 1.0");
    }

    #[test]
    fn a_disk_without_an_entry_does_not_boot() {
        let disk = disk(&[("EFI/Linux/README", b"")]);
        let error = select(&disk.path().join("disk"), disk.path()).unwrap_err().to_string();
        assert_eq!(error, "EFI/Linux has no boot entry");
    }
}
