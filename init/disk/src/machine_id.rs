//! The machine id of machine-id(5): random, stored in STATE. The kubelet reports it.

use std::io;
use std::path::Path;

use node_common::{files, paths};

use super::{StorageError, random_uuid};

const STORED: &str = "/state/machine-id";

/// Creates the id on the first boot, and copies it to where /etc/machine-id points.
pub(super) fn provision() -> Result<(), StorageError> {
    let path = Path::new(STORED);
    let text = match files::read_text(path, 64) {
        Ok(text) if is_valid(text.trim_end()) => text,
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
        _ => {
            let text = random_uuid()?.iter().map(|byte| format!("{byte:02x}")).collect::<String>() + "\n";
            files::replace(path, text.as_bytes(), 0o444)?;
            text
        }
    };
    files::replace(Path::new(paths::MACHINE_ID), text.as_bytes(), 0o444)?;
    Ok(())
}

fn is_valid(text: &str) -> bool {
    text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machines_of_every_release_keep_their_id() {
        let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/releases").read_dir().unwrap();
        let mut samples = Vec::from_iter(releases.map(|it| it.unwrap().path().join("state/machine-id")));
        samples.retain(|sample| sample.exists());
        assert!(!samples.is_empty());
        for sample in samples {
            assert!(is_valid(files::read_text(&sample, 64).unwrap().trim_end()));
        }
    }

    #[test]
    fn a_machine_id_has_32_hex_digits() {
        assert!(is_valid("0123456789abcdef0123456789abcdef"));
        assert!(!is_valid("0123456789ABCDEF0123456789abcdef"));
        assert!(!is_valid(""));
    }
}
