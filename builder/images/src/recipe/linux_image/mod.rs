//! `[linux-image]`: Debian's signed kernel, with the drivers and firmware that servers need.
//!
//! Images do not contain [`BOOT`]: `slipway build` writes its files to OUT/kernel, and [`INITRAMFS`] into the initramfs.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use image_format::modules;
use machine_config::Arch;
use walkdir::WalkDir;

use super::{CC, Job, image_path};
use crate::build::BuildContext;
use crate::build::inputs::Inputs;
use crate::build::output::{Content, Output};
use crate::profile::component::LinuxImageSource;
use crate::profile::{Component, Source};
use crate::sandbox::Sandbox;

mod microcode;
mod selection;

/// Files that start a machine.
pub const BOOT: &str = "/boot";
/// The kernel's part of the initramfs.
pub const INITRAMFS: &str = "/boot/initramfs";

/// Beside the kernel for arm64. The firmware looks for these names.
pub const PI4_DEVICE_TREES: [&str; 2] = ["bcm2711-rpi-4-b.dtb", "bcm2711-rpi-400.dtb"];
const MODULES: &str = "usr/lib/modules";
const FIRMWARE: &str = "usr/lib/firmware";
/// Files beside the modules from which depmod makes the index.
const DEPMOD_INPUTS: [&str; 3] = ["modules.builtin", "modules.builtin.modinfo", "modules.order"];
/// Files that no program on a machine reads.
const NOT_IN_IMAGES: [&str; 3] = ["modules.order", "modules.symbols", "modules.symbols.bin"];
/// The index in the initramfs, which only our own program reads.
const INITRAMFS_INDEX: [&str; 3] = ["modules.alias", "modules.dep", "modules.softdep"];

pub(super) fn inputs(
    context: &BuildContext,
    component: &Component,
    source: &LinuxImageSource,
) -> Result<Inputs> {
    let mut inputs = Inputs::new("linux-image 2");
    inputs.add("component.toml", super::described(&Source::LinuxImage(source.clone()))?);
    for package in context.lock.component_packages(component)? {
        inputs.add_digest(format!("package {}", package.name), package.sha256);
    }
    context.add_tools(&mut inputs, CC)?;
    Ok(inputs)
}

pub(super) fn build(
    context: &BuildContext,
    component: &Component,
    source: &LinuxImageSource,
    job: &Job,
) -> Result<Vec<Output>> {
    let packages = context.lock.component_packages(component)?;
    let release = packages.iter().find_map(|package| package.name.strip_prefix("linux-image-"));
    let release = release.context("the lock holds no linux-image-* package: run `slipway lock`")?;
    let name = component.name.as_str();
    let left_out = [PathBuf::from("/usr/share")];
    let tree =
        crate::deb::unpack_packages(&context.store, name, &packages, &[], &left_out, &context.progress)?;
    let mut owners = BTreeMap::new();
    for package in packages.iter().filter(|package| source.firmware.contains(&package.name)) {
        let blob = context.store.blob(&package.name, &package.sha256)?;
        owners
            .extend(crate::deb::archive::paths(&blob)?.into_iter().map(|path| (path, package.name.clone())));
    }
    let mut sandbox = Sandbox::new(&job.work)?;
    sandbox.tools(&context.tools(CC)?).readable(&tree, "/source");
    let build = Build { sandbox, tree: &tree, release, job };

    build.step(&["depmod", "-b", "/source", "-o", "/build/all", release])?;
    let index = build.directory("all").join("modules.dep");
    let index = fs::read_to_string(&index).with_context(|| format!("reading {}", index.display()))?;
    let index = modules::parse(&index);
    let in_slot = selection::in_slot(&index, source)?;
    let in_initramfs = selection::in_initramfs(&index, source)?;

    let mut outputs =
        build.modules("slot", &in_slot, Path::new("/"), |name| !NOT_IN_IMAGES.contains(&name))?;
    let is_read = |name: &str| INITRAMFS_INDEX.contains(&name);
    outputs.extend(build.modules("initramfs", &in_initramfs, Path::new(INITRAMFS), is_read)?);
    outputs.extend(build.firmware("slot", Path::new("/").join(FIRMWARE), &owners)?);
    // The initramfs has no link from /lib to /usr/lib, and the kernel looks in /lib.
    outputs.extend(build.firmware("initramfs", Path::new(INITRAMFS).join("lib/firmware"), &owners)?);
    for (from, to) in [("vmlinuz", "vmlinuz"), ("config", "vmlinuz.config")] {
        let content = Content::Copied(tree.join(format!("boot/{from}-{release}")));
        outputs.push(build.output(&Path::new(BOOT).join(to), content)?);
    }
    if component.arch == Arch::Arm64 {
        for name in PI4_DEVICE_TREES {
            let content =
                Content::Copied(tree.join(format!("usr/lib/linux-image-{release}/broadcom/{name}")));
            outputs.push(build.output(&Path::new(BOOT).join(name), content)?);
        }
        return Ok(outputs);
    }
    let microcode = Content::Bytes(microcode::archive(&tree.join(FIRMWARE))?);
    outputs
        .push(Output { package: None, ..build.output(&Path::new(BOOT).join("microcode.cpio"), microcode)? });
    Ok(outputs)
}

struct Build<'a> {
    sandbox: Sandbox,
    /// The unpacked packages.
    tree: &'a Path,
    /// As `uname -r` prints it.
    release: &'a str,
    job: &'a Job,
}

impl Build<'_> {
    fn step(&self, command: &[&str]) -> Result<()> {
        Ok(self.sandbox.run(command, "/build", &self.job.log)?)
    }

    /// The host path of the modules in `/build/NAME`, where depmod expects them.
    fn directory(&self, name: &str) -> PathBuf {
        self.sandbox.build_dir().join(name).join("lib/modules").join(self.release)
    }

    fn output(&self, path: &Path, content: Content) -> Result<Output> {
        let package = Some(format!("linux-image-{}", self.release));
        Ok(Output { path: image_path(path)?, mode: 0o644, content, package })
    }

    /// Makes an index for some modules. Returns the modules and those files of the index that `keep` accepts, below
    /// `root` of the image.
    fn modules(
        &self,
        name: &str,
        paths: &selection::Paths<'_>,
        root: &Path,
        keep: impl Fn(&str) -> bool,
    ) -> Result<Vec<Output>> {
        let (from, to) = (self.tree.join(MODULES).join(self.release), self.directory(name));
        for path in paths.iter().copied().chain(DEPMOD_INPUTS) {
            let copying = || format!("copying {path}");
            let to = to.join(path);
            fs::create_dir_all(to.parent().unwrap_or(&to)).with_context(copying)?;
            fs::copy(from.join(path), to).with_context(copying)?;
        }
        self.step(&["depmod", "-b", &format!("/build/{name}"), self.release])?;
        let home = root.join(MODULES).join(self.release);
        let mut outputs = Vec::new();
        for entry in WalkDir::new(&to).sort_by_file_name() {
            let entry = entry.with_context(|| format!("listing {}", to.display()))?;
            let is_wanted = entry.depth() > 1 || keep(&entry.file_name().to_string_lossy());
            if entry.file_type().is_file() && is_wanted {
                let relative = entry.path().strip_prefix(&to).unwrap_or(entry.path());
                outputs.push(self.output(&home.join(relative), Content::Made(entry.path().to_owned()))?);
            }
        }
        Ok(outputs)
    }

    /// The firmware that the modules in `/build/NAME` name, as far as the packages have it, for `directory` of the image.
    fn firmware(
        &self,
        name: &str,
        directory: PathBuf,
        owners: &BTreeMap<PathBuf, String>,
    ) -> Result<Vec<Output>> {
        let list = format!(
            "find /build/{name} -name '*.ko*' -print0 | xargs -0 modinfo -F firmware | sort -u > /build/firmware"
        );
        self.step(&["sh", "-c", &list]).context("listing the firmware of the modules")?;
        let names = fs::read_to_string(self.sandbox.build_dir().join("firmware"))
            .context("reading the list of firmware")?;
        let mut outputs = Vec::new();
        for name in names.lines() {
            let path = Path::new(FIRMWARE).join(name);
            // Links become files: the image can lack their targets.
            if self.tree.join(&path).is_file() {
                let content = Content::Copied(self.tree.join(&path));
                let package = owners.get(&Path::new("/").join(path)).cloned();
                outputs.push(Output { package, ..self.output(&directory.join(name), content)? });
            }
        }
        Ok(outputs)
    }
}
