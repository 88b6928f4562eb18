//! What a machine reads from a disk before it can trust the disk.

use std::io::Cursor;

use disk::content;
use disk::mirror::Superblock;
use disk::record::Record;
use trust::disk_secret::Wrapped;

pub(super) fn run(input: &[u8]) {
    let _ = Superblock::parse(input);
    let _ = content::read(&mut Cursor::new(input), input.len() as u64);
    if let Ok(record) = Record::parse(input) {
        let _ = record.config();
        assert_eq!(Record::parse(&serde_json::to_vec(&record).unwrap()).unwrap(), record);
    }
    let _ = Wrapped::in_luks_header(&[&b"LUKS\xba\xbe"[..], &[0; 4090], input].concat());
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let mut superblock = vec![0; 260];
    // The magic number, the version, the checksum, and the number of roles.
    for (at, word) in [(0, 0xa92b_4efc_u32), (4, 1), (216, 0xa92b_4eff), (220, 2)] {
        superblock[at..at + 4].copy_from_slice(&word.to_le_bytes());
    }
    assert!(Superblock::parse(&superblock).is_some());
    let record =
        Record { raid: Some(Default::default()), dm_raid: Some(Default::default()), ..Record::default() };
    let token = format!(r#"{{"tokens":{{"0":{}}}}}"#, Wrapped("AAAA".to_owned()).luks_token());
    let table = [&[0; 512][..], b"EFI PART\0\0\x01\0\x5c\0\0\0", &[0; 1520]].concat();
    vec![superblock, serde_json::to_vec(&record).unwrap(), token.into_bytes(), table]
}
