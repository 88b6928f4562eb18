//! Volumes with user data. The input has the start of each sector from the primary descriptor on.

use std::os::unix::fs::FileExt as _;

const SECTOR: usize = 2048;
const FIRST_SECTOR: usize = 16;
const PREFIX: usize = 256;
const LIMIT: u64 = 100;

fn read(input: &[u8]) -> Option<Vec<u8>> {
    let volume = tempfile::tempfile().unwrap();
    volume.set_len(1 << 20).unwrap();
    for (sector, bytes) in (FIRST_SECTOR..).zip(input.chunks(PREFIX)) {
        volume.write_all_at(bytes, (sector * SECTOR) as u64).unwrap();
    }
    provision::config::user_data::read(&volume, LIMIT)?.ok()
}

pub(super) fn run(input: &[u8]) {
    assert!(read(input).is_none_or(|file| file.len() as u64 <= LIMIT));
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let volume = image_format::iso9660::volume("cidata", &[("user-data", b"config")]).unwrap();
    let seed = Vec::from_iter(
        volume.chunks(SECTOR).skip(FIRST_SECTOR).take(16).flat_map(|sector| sector[..PREFIX].to_vec()),
    );
    assert_eq!(read(&seed).unwrap(), b"config");
    vec![seed]
}
