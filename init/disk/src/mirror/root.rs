//! Mirrors the root file system. The slots are read-only and equal, so they need no superblocks.

use std::path::Path;

use node_sys::dm;

use crate::{StorageError, device, format};

/// Lets the running system read from either of two slots with the same contents.
pub fn mirror_root([first, second]: [&Path; 2]) -> Result<(), StorageError> {
    let table = format!("raid1 2 0 nosync 2 - {} - {}", first.display(), second.display());
    let target = dm::Target { kind: "raid", sectors: format::size(first)? >> 9, parameters: &table };
    let both = dm::create("slot-mirror", target).map_err(device("mirroring", first))?.display().to_string();
    // The second and third word are the devices of the data and the hashes.
    let change = |table: &str| {
        Vec::from_iter(
            table.split(' ').enumerate().map(|(n, word)| if matches!(n, 1 | 2) { &both } else { word }),
        )
        .join(" ")
    };
    dm::change_read_only("slot", "verity", change).map_err(device("mirroring", "/".as_ref()))
}
