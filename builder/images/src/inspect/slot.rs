//! Verifies and lists a slot image: like the kernel, it compares every block with the hash tree.

use std::fs::File;
use std::io::BufReader;
use std::os::unix::fs::FileExt as _;

use anyhow::{Context as _, Result};
use image_format::Digest;
use image_format::erofs::Tree;
use image_format::verity::{BLOCK_LEN, verify};
use serde::{Deserialize, Serialize};

use super::entry::{Entry, Kind};
use crate::emit::Slot;

const IMAGE_FILE: &str = "/usr/share/slipway/image.toml";

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct SlotReport {
    pub image: ImageFile,
    pub root_hash: Digest,
    /// Offset of the verity superblock: the size of the file system.
    pub hash_offset: u64,
    /// Bytes of superblock and hash tree.
    pub hash_bytes: u64,
    pub uuid: uuid::Uuid,
    pub files: Vec<Entry>,
}

/// `/usr/share/slipway/image.toml`
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct ImageFile {
    pub role: String,
    pub version: String,
    /// The lock's date.
    pub built: String,
}

impl SlotReport {
    pub(super) fn read(file: &File) -> Result<Self> {
        let slot = Slot::read(file)?;
        // The hash tree follows the superblock's block.
        let mut tree = vec![0; usize::try_from(slot.superblock.hash_area_len())? - BLOCK_LEN];
        file.read_exact_at(&mut tree, slot.superblock.top_block_offset(slot.hash_offset))
            .context("reading the hash tree")?;
        let mut data = BufReader::with_capacity(1 << 20, file);
        verify(&slot.superblock, &slot.root, &mut data, &mut &tree[..])?;
        // The blocks are verified: now read the files.
        let mut tree = Tree::open(BufReader::new(file))?;
        let mut files = Vec::new();
        let mut image = None;
        for (path, inode) in tree.list()? {
            if path.as_str() == IMAGE_FILE {
                let text = String::from_utf8(tree.read(&path, &inode)?).context("reading image.toml")?;
                image = Some(machine_config::nesting::from_str(&text).context("parsing image.toml")?);
            }
            files.push(Entry {
                path: path.to_string(),
                kind: Kind::of_mode(inode.mode),
                mode: inode.mode & 0o7777,
                uid: inode.uid,
                gid: inode.gid,
                size: inode.size,
                target: None,
            });
        }
        Ok(Self {
            image: image.with_context(|| format!("the image has no {IMAGE_FILE}"))?,
            root_hash: slot.root,
            hash_offset: slot.hash_offset,
            hash_bytes: slot.superblock.hash_area_len(),
            uuid: uuid::Uuid::from_bytes(tree.superblock().uuid),
            files,
        })
    }
}
