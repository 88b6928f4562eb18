//! `[image]` components: OCI images, unpacked in the root file system.
//!
//! /usr/share/slipway/images/NAME has the image's layout without the layer blob, and the unpacked layer in `rootfs/`.
//! containerd runs pods from there, without an import at boot.

use anyhow::{Result, ensure};
use image_format::manifest::{ImagePath, Kind, Manifest, Node};
use image_format::oci::{self, Image, Layer, Process};
use machine_config::Arch;

use super::Part;
use crate::profile::ComponentName;
use crate::profile::component::ImageSource;

const IMAGES: &str = "/usr/share/slipway/images";

/// Returns the files and the image. `rootfs` has the files of the component inside.
pub(super) fn part(
    name: &ComponentName,
    source: &ImageSource,
    rootfs: &Part,
    arch: Arch,
) -> Result<(Part, Image)> {
    let program = source.entrypoint.first().map(String::as_str).unwrap_or_default();
    let found = program.parse().ok().and_then(|path: ImagePath| rootfs.manifest.resolve(&path));
    ensure!(
        found.is_some_and(|(_, node)| matches!(node.kind, Kind::File { .. }) && node.mode & 0o111 != 0),
        "component {} has no program {program:?} to run",
        source.component
    );
    ensure!(
        source.name.rsplit('/').next().is_some_and(|last| last.contains(':')) && source.name.contains('/'),
        "{:?} is no full image name with a tag, such as registry.k8s.io/pause:3.10",
        source.name
    );
    let layer = Layer::of(&rootfs.manifest, &rootfs.contents)?;
    let image = Image { name: source.name.clone(), process: process(source), layer };
    let home: ImagePath = format!("{IMAGES}/{name}").parse()?;
    let mut part = Part { manifest: Manifest::new(), contents: rootfs.contents.clone() };
    for (path, bytes) in oci::write(&image, arch.debian())? {
        let node = part.contents.add_bytes(bytes, 0o644);
        part.manifest.insert(home.join(&path)?, node)?;
    }
    let unpacked = home.join("rootfs")?;
    for (path, node) in rootfs.manifest.iter() {
        part.manifest.insert(unpacked.join(path.as_str())?, Node::clone(node))?;
    }
    Ok((part, image))
}

fn process(source: &ImageSource) -> Process {
    Process {
        user: source.user.clone().unwrap_or_default(),
        env: source.environment.iter().map(|(name, value)| format!("{name}={value}")).collect(),
        entrypoint: source.entrypoint.clone(),
        cmd: source.arguments.clone(),
        working_dir: source
            .working_directory
            .as_ref()
            .map(|path| path.to_string_lossy().into_owned())
            .unwrap_or_default(),
    }
}
