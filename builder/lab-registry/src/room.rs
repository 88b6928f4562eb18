//! Whether new images fit on the disks of nodes. The kubelet evicts pods from a disk that is almost full.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::Path;

use anyhow::{Context as _, Result};
use serde::Deserialize;

use super::{ImageStore, Manifest};

/// Part of the disk that the kubelet keeps free by default (`imagefs.available`).
const KEPT_PERCENT: u64 = 15;

/// The contents of a store before images were added.
#[derive(Debug)]
pub struct Before {
    names: BTreeMap<String, Manifest>,
    files: BTreeSet<String>,
}

impl Before {
    pub fn new(store: &ImageStore) -> Result<Self> {
        Ok(Self { names: store.names()?, files: files(store)? })
    }

    /// Bytes that a node needs for the added images: containerd keeps their layers, and unpacks them. Nodes have the layers
    /// of earlier images already.
    pub fn needed(&self, store: &ImageStore) -> Result<u64> {
        let mut needed = 0_u64;
        for name in files(store)?.difference(&self.files) {
            let path = store.directory.join(name);
            let size = sizes(&path).with_context(|| format!("reading {}", path.display()))?;
            needed = needed.saturating_add(size);
        }
        Ok(needed)
    }

    /// Removes the added images.
    pub fn restore(&self, store: &ImageStore) -> Result<()> {
        store.set_names(&self.names)?;
        for name in files(store)?.difference(&self.files) {
            let path = store.directory.join(name);
            fs::remove_file(&path).with_context(|| format!("removing {}", path.display()))?;
        }
        Ok(())
    }
}

/// The names of blobs.
fn files(store: &ImageStore) -> Result<BTreeSet<String>> {
    let listing = || format!("listing {}", store.directory.display());
    if !store.directory.exists() {
        return Ok(BTreeSet::new());
    }
    let mut found = BTreeSet::new();
    for entry in fs::read_dir(&store.directory).with_context(listing)? {
        let name = entry.with_context(listing)?.file_name().to_string_lossy().into_owned();
        if name.parse::<image_format::Digest>().is_ok() {
            found.insert(name);
        }
    }
    Ok(found)
}

/// The size of a blob and of its contents. The last four bytes of a gzip file have the latter.
fn sizes(path: &Path) -> std::io::Result<u64> {
    let mut file = File::open(path)?;
    let size = file.metadata()?.len();
    let mut start = Vec::new();
    file.by_ref().take(2).read_to_end(&mut start)?;
    let mut contents = size;
    if start == [0x1f, 0x8b] && size > 4 {
        let mut end = [0; 4];
        file.seek(SeekFrom::End(-4))?;
        file.read_exact(&mut end)?;
        contents = u32::from_le_bytes(end).into();
    }
    Ok(size.saturating_add(contents))
}

/// The part of the kubelet's `stats/summary` that matters here.
#[derive(Deserialize)]
struct Summary {
    node: NodeStats,
}

#[derive(Deserialize)]
struct NodeStats {
    runtime: Runtime,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Runtime {
    image_fs: ImageFs,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ImageFs {
    available_bytes: u64,
    capacity_bytes: u64,
}

/// Bytes that a node has for images, from its kubelet's `stats/summary`.
pub fn free(summary: &str) -> Result<u64> {
    let summary: Summary = serde_json::from_str(summary).context("parsing the kubelet's summary")?;
    let ImageFs { available_bytes, capacity_bytes } = summary.node.runtime.image_fs;
    Ok(available_bytes.saturating_sub(capacity_bytes / 100 * KEPT_PERCENT))
}

#[cfg(test)]
mod tests {
    use std::io::{Cursor, Write as _};

    use super::*;

    #[test]
    fn only_new_layers_need_room_and_a_refused_image_leaves_no_trace() {
        let directory = tempfile::tempdir().unwrap();
        let store = ImageStore::of(directory.path());
        let old = Before::new(&store).unwrap();
        store.add_blob(&mut Cursor::new(vec![1; 1000]), |_| ()).unwrap();
        assert_eq!(old.needed(&store).unwrap(), 2000);

        let before = Before::new(&store).unwrap();
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(&vec![0; 1_000_000]).unwrap();
        let layer = gzip.finish().unwrap();
        store.add_blob(&mut Cursor::new(&layer), |_| ()).unwrap();
        store.add_blob(&mut Cursor::new(vec![1; 1000]), |_| ()).unwrap();
        let manifest = Manifest { digest: "sha256:0".to_owned(), media_type: String::new() };
        store.add_name("app:1".to_owned(), manifest).unwrap();
        assert_eq!(before.needed(&store).unwrap(), 1_000_000 + layer.len() as u64);
        before.restore(&store).unwrap();
        assert_eq!((before.needed(&store).unwrap(), store.names().unwrap().len()), (0, 0));
        assert_eq!(old.needed(&store).unwrap(), 2000);
    }

    #[test]
    fn a_node_keeps_part_of_its_disk_free() {
        let summary =
            r#"{"node":{"nodeName":"w1","runtime":{"imageFs":{"availableBytes":500,"capacityBytes":2000}}}}"#;
        assert_eq!(free(summary).unwrap(), 200);
        assert!(free("{}").is_err());
    }
}
