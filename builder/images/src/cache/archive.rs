//! A component's directory in the store as a `.tar.zst` file. Equal components give equal bytes.

use std::fs::File;
use std::path::Path;

use anyhow::{Result, ensure};
use image_format::manifest::Kind;
use walkdir::WalkDir;

use crate::build::Built;
use crate::build::output::digest_of;

/// Fails if a file differs from the manifest, so that a damaged store does not spread to a team.
pub(super) fn pack(built: &Built, to: &File) -> Result<()> {
    for (path, node) in built.manifest.iter() {
        if let Kind::File { sha256, size } = node.kind {
            let is_whole = digest_of(&built.file(path))? == (sha256, size);
            ensure!(is_whole, "{path} is damaged: remove {} and try again", built.directory.display());
        }
    }
    let mut archive = tar::Builder::new(zstd::Encoder::new(to, zstd::DEFAULT_COMPRESSION_LEVEL)?);
    archive.mode(tar::HeaderMode::Deterministic);
    archive.follow_symlinks(false);
    archive.sparse(false);
    for entry in WalkDir::new(&built.directory).min_depth(1).sort_by_file_name() {
        let path = entry?.into_path();
        archive.append_path_with_name(&path, path.strip_prefix(&built.directory)?)?;
    }
    archive.into_inner()?.finish()?;
    Ok(())
}

pub(super) fn unpack(archive: File, directory: &Path) -> std::io::Result<()> {
    tar::Archive::new(zstd::Decoder::new(archive)?).unpack(directory)
}
