//! Profiles are written for x86-64. This translates them for another architecture.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use machine_config::Arch;

use super::{Component, Extension, Profiles, Source};

impl Profiles {
    /// Extensions must be added before.
    pub fn use_arch(&mut self, arch: Arch) -> Result<()> {
        for name in self.roles.values().flat_map(|role| role.extensions.keys()).filter(|_| arch != self.arch)
        {
            ensure!(
                !self.extensions.get(name).is_some_and(Extension::compiles_modules),
                "the kernel modules of the extension {name} cannot be compiled for {arch}"
            );
        }
        self.arch = arch;
        self.components.values_mut().for_each(|component| *component = component.for_arch(arch));
        Ok(())
    }
}

impl Component {
    #[must_use]
    pub fn for_arch(&self, arch: Arch) -> Self {
        // User-mode Linux runs on the host.
        if arch == self.arch || matches!(self.source, Source::Kernel(_)) {
            return self.clone();
        }
        let translate = |path: &mut PathBuf| {
            *path = path.to_string_lossy().replace(self.arch.triplet(), arch.triplet()).into()
        };
        let mut source = self.source.clone();
        match &mut source {
            Source::Deb(deb) => deb.include.iter_mut().for_each(translate),
            Source::Files(files) => {
                files.symlinks.iter_mut().flat_map(|it| [&mut it.path, &mut it.target]).for_each(translate)
            }
            Source::LinuxImage(image) => {
                let other = std::mem::take(&mut image.arm64);
                image.package = image.package.replace(self.arch.debian(), arch.debian());
                image.microcode.clear();
                for list in
                    [&mut image.leave_out, &mut image.keep, &mut image.initramfs, &mut image.not_in_initramfs]
                {
                    list.retain(|entry| !other.without.contains(entry));
                }
                image.keep.extend(other.keep);
                image.initramfs.extend(other.initramfs);
            }
            _ => {}
        }
        Self { source, arch, ..self.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fetch::Sources;
    use crate::lock::Lock;

    #[test]
    fn each_architecture_downloads_only_its_own_packages_for_images() {
        for arch in Arch::ALL {
            let mut profiles =
                Profiles::load(concat!(env!("CARGO_MANIFEST_DIR"), "/../..").as_ref()).unwrap();
            profiles.use_arch(arch).unwrap();
            let (lock, sources) =
                (Lock::load(&profiles.lock_path()).unwrap(), Sources::of_release(&profiles).unwrap());
            for package in sources.components.iter().flat_map(|it| lock.component_packages(it).unwrap()) {
                assert!([arch.debian(), "all"].contains(&&*package.architecture), "{package:?}");
            }
            assert_eq!(sources.tools.iter().any(|set| !set.arm64_packages.is_empty()), arch == Arch::Arm64);
        }
    }
}
