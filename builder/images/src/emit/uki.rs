//! The unified kernel image: systemd's stub, kernel, initramfs and command line in one file that firmware starts.
//!
//! The command line has the slot's root hash, so one signature covers everything that a machine runs.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use image_format::medium;

use super::artifact::Artifact;
use super::boot_files::Kernel;
use super::boot_tools::BootTools;
use crate::build::inputs::Inputs;

#[derive(Debug)]
pub struct Uki<'a> {
    tools: &'a BootTools,
    /// Option of ukify and file.
    files: Vec<(&'static str, PathBuf)>,
    cmdline: &'a str,
    os_release: &'a str,
    inputs: Inputs,
}

impl<'a> Uki<'a> {
    /// Boot menus show the name in `os_release`, the contents of the role's `/etc/os-release`.
    pub fn new(
        tools: &'a BootTools,
        kernel: &'a Kernel,
        initramfs: &'a Path,
        cmdline: &'a str,
        os_release: &'a str,
    ) -> Result<Self> {
        let stub = tools.loader(&format!("usr/lib/systemd/boot/efi/linux{}.efi.stub", tools.arch.efi()));
        let mut files =
            vec![("stub", stub), ("linux", kernel.image.clone()), ("initrd", initramfs.to_owned())];
        files.extend(kernel.microcode.clone().map(|file| ("microcode", file)));
        let mut inputs = Inputs::new("uki 1");
        for (option, file) in &files {
            inputs.add(*option, std::fs::read(file).with_context(|| format!("reading {}", file.display()))?);
        }
        inputs.add("command line", cmdline);
        inputs.add("os-release", os_release);
        inputs.add("tools", tools.key());
        Ok(Self { tools, files, cmdline, os_release, inputs })
    }
}

impl Artifact for Uki<'_> {
    const FILE: &'static str = medium::KERNEL;

    fn inputs(&self) -> Inputs {
        self.inputs.clone()
    }

    fn write(&self, path: &Path) -> Result<()> {
        let (directory, name) = (path.parent(), path.file_name());
        let (directory, name) = (directory.context("no directory")?, name.context("no file name")?);
        let mut options = vec![
            format!("--output=/out/{}", name.display()),
            format!("--efi-arch={}", self.tools.arch.efi()),
            format!("--cmdline={}", self.cmdline),
            format!("--os-release={}", self.os_release),
        ];
        let mut mounts = Vec::new();
        for (option, file) in &self.files {
            options.push(format!("--{option}=/in/{option}"));
            mounts.push((file.as_path(), format!("/in/{option}")));
        }
        let mounts: Vec<_> = mounts.iter().map(|(file, at)| (*file, at.as_str())).collect();
        let command: Vec<&str> =
            ["ukify", "build"].into_iter().chain(options.iter().map(String::as_str)).collect();
        self.tools.run(&command, &mounts, directory).context("making the unified kernel image").map(drop)
    }
}
