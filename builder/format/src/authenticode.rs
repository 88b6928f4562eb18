//! Signatures in EFI programs, which are PE files.

/// Offset of the PE header.
const HEADER_AT: usize = 0x3c;
/// In the PE header: the checksum, and offset and size of the signatures in a 64-bit program.
const CHECKSUM: std::ops::Range<usize> = 88..92;
const SIGNATURES: std::ops::Range<usize> = 168..176;

/// Returns a 64-bit program as it was before it was signed, with a checksum of zero. `None` if it is no such program.
#[must_use]
pub fn without_signature(program: &[u8]) -> Option<Vec<u8>> {
    let header = usize::try_from(number(program, HEADER_AT)?).ok()?;
    if program.get(header..header + 4)? != b"PE\0\0" || program.get(header + 24..header + 26)? != [0x0b, 0x02]
    {
        return None;
    }
    let mut bare = program.to_vec();
    let signatures = usize::try_from(number(program, header + SIGNATURES.start)?).ok()?;
    if signatures != 0 {
        bare.truncate(signatures);
    }
    // Signatures begin at a multiple of 8.
    bare.resize(bare.len().next_multiple_of(8), 0);
    for field in [CHECKSUM, SIGNATURES] {
        bare.get_mut(header + field.start..header + field.end)?.fill(0);
    }
    Some(bare)
}

#[derive(Debug, PartialEq, Eq)]
pub struct Signed<'a> {
    /// The signed bytes, if the program's sections have no gaps.
    pub covered: [&'a [u8]; 3],
    /// The first one, as PKCS #7.
    pub signature: &'a [u8],
}

/// `None` unless a 64-bit program ends with its signatures.
#[must_use]
pub fn signed(program: &[u8]) -> Option<Signed<'_>> {
    let header = usize::try_from(number(program, HEADER_AT)?).ok()?;
    let field = |at: usize| usize::try_from(number(program, header.checked_add(at)?)?).ok();
    let (start, length) = (field(SIGNATURES.start)?, field(SIGNATURES.start + 4)?);
    let signatures = program.get(start..).filter(|signatures| signatures.len() == length)?;
    let covered = [
        program.get(..header + CHECKSUM.start)?,
        program.get(header + CHECKSUM.end..header + SIGNATURES.start)?,
        program.get(header + SIGNATURES.end..start)?,
    ];
    // After its length, revision and type.
    Some(Signed { covered, signature: signatures.get(8..)? })
}

fn number(bytes: &[u8], at: usize) -> Option<u32> {
    let bytes = bytes.get(at..at.checked_add(4)?)?;
    Some(u32::from_le_bytes(bytes.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A header without sections, and some code.
    fn program() -> Vec<u8> {
        let mut program = vec![0x90; 1001];
        program[HEADER_AT..HEADER_AT + 4].copy_from_slice(&64_u32.to_le_bytes());
        program[64..68].copy_from_slice(b"PE\0\0");
        program[88..90].copy_from_slice(&[0x0b, 0x02]);
        program[64 + 88..64 + 92].fill(7);
        program[64 + 168..64 + 176].fill(0);
        program
    }

    #[test]
    fn signature_and_checksum_do_not_count() {
        let bare = program();
        let mut signed = bare.clone();
        signed.resize(1008, 0);
        signed.extend(b"a signature");
        signed[64 + 88..64 + 92].fill(9);
        signed[64 + 168..64 + 172].copy_from_slice(&1008_u32.to_le_bytes());
        signed[64 + 172..64 + 176].copy_from_slice(&11_u32.to_le_bytes());
        assert_eq!(without_signature(&signed), without_signature(&bare));
        let parts = super::signed(&signed).unwrap();
        assert_eq!((parts.covered.concat().len(), parts.signature), (1008 - 4 - 8, &b"ure"[..]));
        assert_eq!(super::signed(&bare), None);
        signed[500] = 0;
        assert_ne!(without_signature(&signed), without_signature(&bare));
    }

    #[test]
    fn other_files_and_truncated_programs_are_refused() {
        assert_eq!(without_signature(b"#!/bin/sh"), None);
        assert_eq!(without_signature(&program()[..200]), None);
        let mut far = program();
        far[HEADER_AT..HEADER_AT + 4].fill(0xff);
        assert_eq!(without_signature(&far), None);
    }
}
