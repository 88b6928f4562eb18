//! Finds the key that has encrypted the Secrets of a snapshot.
//!
//! Old revisions and free pages can have older keys, so only the newest one says what the snapshot needs.

use std::io::{self, Read};

/// The API server begins each encrypted value with this, the key's number and a colon.
const PREFIX: &[u8] = b"k8s:enc:secretbox:v1:key";
/// In etcd's protobuf, this byte and a length come before a value. The prefix elsewhere is text, such as in a ConfigMap.
const VALUE_TAG: u8 = 0x2a;
/// Of a tag, a length, the prefix and a number.
const OVERLAP: usize = 64;
const CHUNK: u64 = 1 << 20;

pub(super) fn newest(mut snapshot: impl Read) -> io::Result<Option<u32>> {
    let (mut bytes, mut newest) = (Vec::new(), None);
    while snapshot.by_ref().take(CHUNK).read_to_end(&mut bytes)? > 0 {
        let tags = bytes.iter().enumerate().filter(|(_, byte)| **byte == VALUE_TAG);
        newest = newest.max(tags.filter_map(|(at, _)| number(bytes.get(at + 1..)?)).max());
        bytes.drain(..bytes.len().saturating_sub(OVERLAP));
    }
    Ok(newest)
}

/// Reads the number of the key from a length and the value after it.
fn number(bytes: &[u8]) -> Option<u32> {
    let length = bytes.iter().take(4).position(|byte| *byte < 0x80)? + 1;
    let rest = bytes.get(length..)?.strip_prefix(PREFIX)?;
    let digits = rest.iter().take(11).position(|byte| *byte == b':')?;
    std::str::from_utf8(rest.get(..digits)?).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(number: u32) -> Vec<u8> {
        [&[VALUE_TAG, 0x81, 0x02], PREFIX, format!("{number}:").as_bytes()].concat()
    }

    #[test]
    fn the_newest_key_of_values_is_found_also_between_two_chunks() {
        for padding in [0, (1 << 20) - 70, (1 << 20) - 45, (1 << 20) - 30] {
            let text = b"help: values begin with k8s:enc:secretbox:v1:key99:".to_vec();
            let snapshot = [vec![0; padding], value(2), value(12), value(1), text].concat();
            assert_eq!(newest(snapshot.as_slice()).unwrap(), Some(12), "{padding}");
        }
        assert_eq!(newest(&[VALUE_TAG; 100][..]).unwrap(), None);
    }
}
