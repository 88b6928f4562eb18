//! The disk image for a Raspberry Pi 4. Its firmware starts U-Boot, which gives systemd-boot the interface of UEFI.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result};
use image_format::disk::SHORT_IMAGE_BYTES;

use super::{BootFiles, BootTools, disk};
use crate::recipe::linux_image::PI4_DEVICE_TREES;

/// With `gpu_mem=16`, the firmware would look for other files.
const CONFIG: &str = "arm_64bit=1\nenable_uart=1\nupstream_kernel=1\ngpu_mem=32\nkernel=u-boot.bin\n";
const FIRMWARE: [(&str, &str); 3] =
    [("start4.elf", "raspi-firmware"), ("fixup4.dat", "raspi-firmware"), ("u-boot.bin", "u-boot/rpi_4")];

pub(super) fn write(files: &BootFiles, tools: &BootTools, directory: &Path) -> Result<()> {
    let (config, path) = (tempfile::NamedTempFile::new()?, directory.join("pi4.img"));
    fs::write(&config, CONFIG).context("writing config.txt")?;
    let mut firmware = vec![("config.txt", config.path().to_owned())];
    firmware.extend(FIRMWARE.map(|(name, from)| (name, tools.loader(&format!("usr/lib/{from}/{name}")))));
    firmware.extend(PI4_DEVICE_TREES.map(|name| (name, files.kernel.image.with_file_name(name))));
    disk::write_raw(files, &firmware, SHORT_IMAGE_BYTES, &path)
        .with_context(|| format!("writing {}", path.display()))
}
