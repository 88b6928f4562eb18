//! The disk image: the disk of a VM, or a file to write to a machine's disk.
//!
//! In the formats of VMs, STATE and DATA are empty: the first boot formats them and gives the disk new identifiers. The raw
//! file ends before them, so it can be written over a machine's disk.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use flate2::Compression;
use flate2::write::GzEncoder;
use fscommon::StreamSlice;
use image_format::disk::{self, DISK_BYTES, ESP, Guids, PARTITIONS, SHORT_IMAGE_BYTES, SLOT_A};
use image_format::{bios, esp};
use uuid::Uuid;

use super::boot_files::{BootFiles, open};
use super::boot_tools::BootTools;
use super::slot::NAMESPACE;

pub const RAW: &str = "disk.raw";
pub const QCOW2: &str = "disk.qcow2";

const SECTOR_SIZE: u16 = 512;

pub(super) fn write(files: &BootFiles, tools: &BootTools, directory: &Path) -> Result<()> {
    convert(&["-O", "qcow2"], QCOW2, files, tools, directory)?;
    let path = directory.join(RAW);
    write_raw(files, &[], SHORT_IMAGE_BYTES, &path).with_context(|| format!("writing {}", path.display()))
}

/// Writes only `disk.FORMAT`. `options` are for qemu-img.
pub(super) fn write_as(
    format: &str,
    options: &str,
    files: &BootFiles,
    tools: &BootTools,
    directory: &Path,
) -> Result<()> {
    convert(&["-O", format, "-o", options], &format!("disk.{format}"), files, tools, directory)
}

/// Azure takes only fixed disks of whole MiB. Without `force_size`, qemu-img rounds the size to cylinders.
pub(super) fn write_vhd(files: &BootFiles, tools: &BootTools, directory: &Path) -> Result<()> {
    write_as("vpc", "subformat=fixed,force_size", files, tools, directory)?;
    fs::rename(directory.join("disk.vpc"), directory.join("disk.vhd")).context("renaming the image")
}

/// Google Cloud takes a GNU tar with a `disk.raw` of whole GiB.
pub(super) fn write_gce(files: &BootFiles, directory: &Path) -> Result<()> {
    let (raw, path) = (directory.join(RAW), directory.join("disk.tar.gz"));
    let write = || -> Result<()> {
        write_raw(files, &[], DISK_BYTES, &raw)?;
        let (mut header, size) = (tar::Header::new_gnu(), DISK_BYTES.next_multiple_of(1 << 30));
        header.set_size(size);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_entry_type(tar::EntryType::Regular);
        let mut archive = tar::Builder::new(GzEncoder::new(File::create(&path)?, Compression::fast()));
        archive.append_data(&mut header, RAW, File::open(&raw)?.chain(io::repeat(0)).take(size))?;
        archive.into_inner()?.finish()?;
        Ok(fs::remove_file(&raw)?)
    };
    write().with_context(|| format!("writing {}", path.display()))
}

fn convert(
    options: &[&str],
    name: &str,
    files: &BootFiles,
    tools: &BootTools,
    directory: &Path,
) -> Result<()> {
    let path = directory.join(RAW);
    write_raw(files, &[], DISK_BYTES, &path).with_context(|| format!("writing {}", path.display()))?;
    let (from, to) = (format!("/out/{RAW}"), format!("/out/{name}"));
    tools.run(&[&["qemu-img", "convert", "-f", "raw"], options, &[&from, &to]].concat(), &[], directory)?;
    fs::remove_file(path).context("removing the raw image")
}

/// `firmware` has further files for the boot partition.
pub(super) fn write_raw(
    files: &BootFiles,
    firmware: &[(&str, PathBuf)],
    bytes: u64,
    path: &Path,
) -> Result<()> {
    let id = |name: &str| Uuid::new_v5(&NAMESPACE, format!("{name} {}", files.root).as_bytes());
    let mut disk = File::options().read(true).write(true).create_new(true).open(path)?;
    disk.set_len(bytes)?;
    let guids = Guids {
        disk: id("disk").to_bytes_le(),
        partitions: PARTITIONS.map(|partition| id(partition.name).to_bytes_le()),
    };
    let write_table = if bytes < DISK_BYTES { disk::write_short_table } else { disk::write_table };
    write_table(&mut disk, SECTOR_SIZE.into(), &guids)?;

    let (mut loaders, mut uki) = (vec![(files.arch.boot_loader(), open(&files.loader)?)], open(&files.uki)?);
    for (name, file) in firmware {
        loaders.push((name, open(file)?));
    }
    let start = disk::start(&ESP);
    let mut volume = StreamSlice::new(&mut disk, start, start + ESP.bytes)?;
    let (volume_id, ..) = id("volume").as_fields();
    esp::write_system(&mut volume, SECTOR_SIZE, &mut loaders, files.generation, &mut uki, volume_id)
        .context("writing the boot partition")?;

    if files.arch.has_bios() {
        let loader = fs::read(&files.bios_loader)
            .with_context(|| format!("reading {}", files.bios_loader.display()))?;
        bios::write_core(&mut disk, &loader).and_then(|()| bios::write_boot_code(&mut disk, &loader))?;
    }

    let mut slot = open(&files.slot)?;
    let size = slot.metadata()?.len();
    ensure!(size <= SLOT_A.bytes, "the slot image has {size} bytes, its partition {}", SLOT_A.bytes);
    disk.seek(SeekFrom::Start(disk::start(&SLOT_A)))?;
    io::copy(&mut slot, &mut disk).context("writing the slot")?;
    Ok(())
}
