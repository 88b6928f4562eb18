//! Compose: merges the components of a role into one root file system.

mod generated;
mod pod_image;
mod policy;
mod services;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result};
use image_format::manifest::{ImagePath, Manifest, Merged};
use image_format::oci;
use machine_config::Arch;

use crate::build::Built;
use crate::file_contents::FileContents;
use crate::lock::Lock;
use crate::profile::{ComponentName, Profiles, Role, Source};
use crate::recipe::linux_image::INITRAMFS;
use crate::sbom;

pub use generated::TrustedKey;
pub use services::ServicesError;

/// The owner of generated files.
pub const GENERATED: &str = "slipway";

/// A role's root file system.
#[derive(Debug, Clone)]
pub struct Rootfs {
    pub arch: Arch,
    pub role: Role,
    /// Builder version and a digest of the contents.
    pub version: String,
    /// The lock's date. Machines never set their clock to an earlier time.
    pub built: jiff::Timestamp,
    pub tree: Merged,
    /// Files of components for the initramfs.
    pub initramfs: Manifest,
    pub contents: FileContents,
    pub images: BTreeMap<ComponentName, oci::Image>,
    /// As SPDX. The tree has the same text.
    pub sbom: String,
    /// The Debian package of each file that has one.
    pub packages: BTreeMap<ImagePath, String>,
}

#[derive(Debug, Clone, Default)]
struct Part {
    manifest: Manifest,
    contents: FileContents,
}

/// The components to build for roles. A pod image counts as the component inside it.
pub fn needs(roles: &[String], profiles: &Profiles) -> Result<BTreeSet<ComponentName>> {
    let mut needed = BTreeSet::new();
    for role in roles {
        let role = profiles.role(role)?;
        for name in role.components.iter().chain(&role.images) {
            needed.insert(match &profiles.component(name)?.source {
                Source::Image(image) => image.component.clone(),
                _ => name.clone(),
            });
        }
    }
    Ok(needed)
}

/// `replaced` has other contents for files of components, and further modules of the kernel.
pub fn compose(
    role: &Role,
    profiles: &Profiles,
    lock: &Lock,
    built: &BTreeMap<ComponentName, Built>,
    trusted: &[TrustedKey],
    mut replaced: BTreeMap<ImagePath, Vec<u8>>,
) -> Result<Rootfs> {
    let composing = || format!("composing role {}", role.name);
    let mut tree = Merged::new();
    let mut contents = FileContents::default();
    let mut packages = BTreeMap::new();
    let mut initramfs = Manifest::new();
    for name in &role.components {
        let built = finished(built, name)?;
        let mut part = stored(built);
        for (path, node) in std::mem::take(&mut part.manifest).iter() {
            let new = replaced.remove(path).map(|bytes| part.contents.add_bytes(bytes, node.mode));
            part.manifest.insert(path.clone(), new.unwrap_or_else(|| node.clone()))?;
        }
        if name.as_str() == crate::make::KERNEL {
            for (path, bytes) in replaced.extract_if(.., |path, _| path.as_str().contains("/kernel/")) {
                part.manifest.insert(path, part.contents.add_bytes(bytes, 0o644))?;
            }
        }
        for (path, node) in part.manifest.iter() {
            if let Some(path) = path.as_str().strip_prefix(INITRAMFS).filter(|path| path.starts_with('/')) {
                initramfs.insert(path.parse()?, node.clone()).with_context(composing)?;
            }
        }
        packages.extend(built.packages.clone());
        tree.add(name.as_str(), &policy::apply(name, &part.manifest)?).with_context(composing)?;
        contents.add_all(part.contents);
    }
    let mut images = BTreeMap::new();
    for name in &role.images {
        let Source::Image(source) = &profiles.component(name)?.source else {
            anyhow::bail!("role {}: {name} is listed in images, but has no [image] table", role.name);
        };
        let rootfs = stored(finished(built, &source.component)?);
        let (part, image) = pod_image::part(name, source, &rootfs, profiles.arch)
            .with_context(|| format!("composing pod image {name}"))?;
        tree.add(name.as_str(), &policy::apply(name, &part.manifest)?).with_context(composing)?;
        contents.add_all(part.contents);
        images.insert(name.clone(), image);
    }
    let services = services::gather(role, profiles).with_context(composing)?;
    services::check_programs(&services, tree.manifest()).with_context(composing)?;
    let listed = sbom::Contents::of(role, profiles, lock, built)?;
    let (built, addons) = (lock.date()?, &profiles.addons);
    let info =
        generated::ImageInfo { role, services: &services, trusted, addons, built, packages: listed.digest() };
    let (mut part, version) = generated::part(&info, tree.manifest()).with_context(composing)?;
    let sbom = listed.into_document(&role.name, &version, built)?;
    let node = part.contents.add_bytes(sbom.clone(), 0o644);
    part.manifest.insert(format!("{}/{}", generated::HOME, sbom::FILE).parse()?, node)?;
    tree.add(GENERATED, &part.manifest).with_context(composing)?;
    contents.add_all(part.contents);
    Ok(Rootfs {
        arch: profiles.arch,
        role: role.clone(),
        version,
        built,
        tree,
        initramfs,
        contents,
        images,
        sbom,
        packages,
    })
}

fn finished<'a>(built: &'a BTreeMap<ComponentName, Built>, name: &ComponentName) -> Result<&'a Built> {
    built.get(name).with_context(|| format!("component {name} was not built"))
}

fn stored(built: &Built) -> Part {
    let mut contents = FileContents::default();
    contents.add_tree(&built.manifest, &built.directory.join("files"));
    Part { manifest: built.manifest.clone(), contents }
}

#[cfg(test)]
mod tests;
