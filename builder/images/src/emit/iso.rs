//! The ISO image: boots from a CD and, written to it with `dd`, from a USB stick, with UEFI and BIOS.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use image_format::esp;
use image_format::medium::{DIRECTORY, VOLUME};

use super::boot_files::{BootFiles, open};
use super::boot_tools::BootTools;

const FILE_DATE: &str = "2023111422132000";

/// For BIOS. File names are short, because ISOLINUX reads the plain names of ISO 9660.
const ISOLINUX: [(&str, &str); 2] = [
    ("isolinux/isolinux.bin", "usr/lib/ISOLINUX/isolinux.bin"),
    ("isolinux/ldlinux.c32", "usr/lib/syslinux/modules/bios/ldlinux.c32"),
];

pub(super) fn write(files: &BootFiles, tools: &BootTools, directory: &Path) -> Result<()> {
    let work = tempfile::tempdir_in(directory).context("creating a directory for the ISO's files")?;
    let esp = work.path().join("esp.img");
    write_esp(files, &esp).context("writing the boot image for UEFI")?;
    let mut contents = vec![("boot/esp.img".to_owned(), esp)];
    if files.arch.has_bios() {
        contents.extend(for_bios(files, tools, work.path().join("isolinux.cfg"))?);
    }
    contents.extend(files.medium().map(|(name, file)| (format!("{DIRECTORY}/{name}"), file.to_owned())));
    contents.sort();

    let inputs: Vec<(&Path, String)> =
        contents.iter().map(|(name, file)| (file.as_path(), format!("/in/{name}"))).collect();
    let output = format!("/out/{}.iso", files.arch.qualify(&files.role));
    // The volume's own dates follow SOURCE_DATE_EPOCH.
    let mut command = vec!["xorriso", "-as", "mkisofs", "-o", &output, "-V", VOLUME];
    command.extend(["-r", "--set_all_file_dates", FILE_DATE]);
    if files.arch.has_bios() {
        command.extend(["-isohybrid-mbr", "/usr/lib/ISOLINUX/isohdpfx.bin", "-partition_offset", "16"]);
        command.extend(["-b", "isolinux/isolinux.bin", "-c", "isolinux/boot.cat"]);
        command.extend(["-no-emul-boot", "-boot-load-size", "4", "-boot-info-table"]);
        command.extend([
            "-eltorito-alt-boot",
            "-e",
            "boot/esp.img",
            "-no-emul-boot",
            "-isohybrid-gpt-basdat",
        ]);
    } else {
        command.extend(["-e", "boot/esp.img", "-no-emul-boot", "-efi-boot-part", "--efi-boot-image"]);
    }
    command.push("/in");
    let mounts: Vec<(&Path, &str)> = inputs.iter().map(|(file, name)| (*file, name.as_str())).collect();
    tools.run(&command, &mounts, directory).context("writing the ISO image").map(drop)
}

fn for_bios(files: &BootFiles, tools: &BootTools, config: PathBuf) -> Result<Vec<(String, PathBuf)>> {
    let BootFiles { cmdline, kernel, .. } = files;
    let initrd = if kernel.microcode.is_some() { "ucode.img,initrd.img" } else { "initrd.img" };
    let text = format!("default slipway\nlabel slipway\nkernel vmlinuz\ninitrd {initrd}\nappend {cmdline}\n");
    fs::write(&config, text).with_context(|| format!("writing {}", config.display()))?;
    let mut contents = vec![
        ("isolinux/isolinux.cfg".to_owned(), config),
        ("isolinux/vmlinuz".to_owned(), kernel.image.clone()),
        ("isolinux/initrd.img".to_owned(), files.initramfs.clone()),
    ];
    contents.extend(ISOLINUX.map(|(name, file)| (name.to_owned(), tools.file(file))));
    contents.extend(kernel.microcode.iter().map(|file| ("isolinux/ucode.img".to_owned(), file.clone())));
    Ok(contents)
}

/// A small boot partition, with the kernel in the boot loader's place.
fn write_esp(files: &BootFiles, path: &Path) -> Result<()> {
    let mut uki = open(&files.uki)?;
    let mut volume = File::options().read(true).write(true).create_new(true).open(path)?;
    volume.set_len(esp::size_for(uki.metadata()?.len()))?;
    let mut contents: [(&str, &mut dyn Read); 1] = [(files.arch.boot_loader(), &mut uki)];
    Ok(esp::write(&mut volume, 512, &mut contents, 0)?)
}
