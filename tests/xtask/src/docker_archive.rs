//! Container images of one layer, as `docker save` writes them.

use std::path::PathBuf;

use anyhow::{Context, Result};
use image_format::Digest;
use serde_json::json;

/// A layer with the files of `directories`, and symbolic links with their targets.
pub fn layer(directories: &[PathBuf], links: &[(&str, &str)]) -> Result<Vec<u8>> {
    let mut layer = tar::Builder::new(Vec::new());
    layer.follow_symlinks(false);
    layer.sparse(false);
    for directory in directories {
        layer.append_dir_all("", directory).with_context(|| format!("archiving {}", directory.display()))?;
    }
    for (name, target) in links {
        let mut header = header(0);
        header.set_entry_type(tar::EntryType::Symlink);
        layer.append_link(&mut header, name, target).with_context(|| format!("archiving {name}"))?;
    }
    layer.into_inner().context("writing a layer")
}

pub fn image(layer: &[u8], entrypoint: &str, names: &[&str]) -> Result<Vec<u8>> {
    let config = json!({
        "architecture": "amd64",
        "os": "linux",
        "config": { "Entrypoint": [entrypoint], "Env": ["PATH=/usr/sbin:/usr/bin"] },
        "rootfs": { "type": "layers", "diff_ids": [format!("sha256:{}", Digest::of(layer))] },
    });
    let manifest = json!([{ "Config": "config.json", "RepoTags": names, "Layers": ["layer.tar"] }]);
    let (config, manifest) = (config.to_string(), manifest.to_string());
    let mut archive = tar::Builder::new(Vec::new());
    for (name, bytes) in
        [("config.json", config.as_bytes()), ("layer.tar", layer), ("manifest.json", manifest.as_bytes())]
    {
        archive
            .append_data(&mut header(bytes.len()), name, bytes)
            .with_context(|| format!("archiving {name}"))?;
    }
    archive.into_inner().context("writing an image")
}

fn header(size: usize) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_size(size as u64);
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    header
}
