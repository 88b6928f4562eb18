//! Signed EFI programs, and the firmware's signature lists.

use image_format::authenticode::signed;
use update::secure_boot::{is_trusted, list, signer};

const PROGRAM: &[u8] = include_bytes!("../../../../init/tests/data/signed.efi");

pub(super) fn run(input: &[u8]) {
    if is_trusted(input, &allowed(), &[]) == Some(true) {
        let covered = |program| signed(program).unwrap().covered.concat();
        assert_eq!(covered(input), covered(PROGRAM), "a changed program is trusted");
    }
    assert_eq!(is_trusted(PROGRAM, input, input), Some(false), "a revoked signer is trusted");
}

fn allowed() -> Vec<u8> {
    list(signer(PROGRAM).unwrap())
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    assert_eq!(is_trusted(PROGRAM, &allowed(), &[]), Some(true));
    vec![PROGRAM.to_vec(), allowed()]
}
