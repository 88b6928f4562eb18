//! Finds sections in a unified kernel image, which is a PE file.

use std::ops::Range;

use sha2::{Digest as _, Sha256};

/// The headers are at the beginning.
pub const HEAD: u64 = 4096;
/// In `.osrel`: the system ignores settings of its machine's config that it does not know. Those of 35c7354 refuse them.
pub const IGNORES_SETTINGS: &str = "SLIPWAY_IGNORES=settings";
/// In `.osrel`, before the newest schema of machine configs that the system reads. Systems without it read 2 at most.
pub const READS_SCHEMA: &str = "SLIPWAY_SCHEMA=";
/// In `.osrel` of systems that open disks with LUKS2 and md RAID.
pub const READS_SECOND_LAYOUT: &str = "SLIPWAY_DISK_LAYOUT=2";
/// In `.osrel` after 0.3.0, before the date of the system's packages in seconds since 1970.
pub const BUILT: &str = "SLIPWAY_BUILT=";
/// Sections begin at multiples of this.
const ALIGNMENT: usize = 512;
/// Offset of the PE header.
const HEADER_AT: usize = 0x3c;
/// In the PE header: number of sections, size of the optional header, and size of the signatures.
const SECTIONS: usize = 6;
const OPTIONAL_LENGTH: usize = 20;
const OPTIONAL: usize = 24;
const SIGNATURES_LENGTH: usize = 172;
const SECTION: usize = 40;

/// The place of a section, such as `.cmdline`, by the first [`HEAD`] bytes of the file.
#[must_use]
pub fn section(head: &[u8], name: &str) -> Option<Range<u64>> {
    let header = header(head)?;
    let count = number(head, header.checked_add(SECTIONS)?)? & 0xffff;
    let optional = number(head, header.checked_add(OPTIONAL_LENGTH)?)? & 0xffff;
    let table = header.checked_add(OPTIONAL)?.checked_add(usize::try_from(optional).ok()?)?;
    let mut sections = head.get(table..)?.chunks_exact(SECTION).take(usize::try_from(count).ok()?);
    let is_wanted = |section: &&[u8]| {
        let found = section.get(..8).unwrap_or_default();
        found.strip_prefix(name.as_bytes()).is_some_and(|rest| rest.iter().all(|byte| *byte == 0))
    };
    let section = sections.find(is_wanted)?;
    // The section is padded in the file.
    let length = number(section, 8)?.min(number(section, 16)?);
    let start = u64::from(number(section, 20)?);
    Some(start..start.checked_add(length.into())?)
}

/// The value of PCR 11 after systemd-stub has started this file. The order is that of the specification.
#[must_use]
pub fn pcr_11(image: &[u8]) -> [u8; 32] {
    let extend = |pcr: [u8; 32], bytes: &[u8]| -> [u8; 32] {
        Sha256::new().chain_update(pcr).chain_update(Sha256::digest(bytes)).finalize().into()
    };
    let contents = |name| {
        let place = section(image, name).filter(|place| !place.is_empty())?;
        Some((name, image.get(usize::try_from(place.start).ok()?..usize::try_from(place.end).ok()?)?))
    };
    let measured = ".linux .osrel .cmdline .initrd .ucode .splash .dtb .uname .sbat .pcrpkey"
        .split(' ')
        .filter_map(contents);
    measured.fold([0; 32], |pcr, (name, bytes)| extend(extend(pcr, format!("{name}\0").as_bytes()), bytes))
}

/// Whether the file has a signature for Secure Boot.
#[must_use]
pub fn is_signed(head: &[u8]) -> bool {
    let length = header(head).and_then(|header| number(head, header.checked_add(SIGNATURES_LENGTH)?));
    length.is_some_and(|length| length != 0)
}

/// A file with these sections, for tests. No firmware starts it.
#[must_use]
pub fn with_sections(sections: &[(&str, &[u8])]) -> Vec<u8> {
    let mut image = vec![0; HEADER_AT];
    image.extend(64_u32.to_le_bytes());
    image.extend(b"PE\0\0\x64\x86");
    image.extend((sections.len() as u16).to_le_bytes());
    image.extend([0; 12]);
    // The optional header is empty, except for its length.
    image.extend(240_u32.to_le_bytes());
    image.resize(image.len() + 240, 0);
    let mut at = HEAD as usize;
    for (name, content) in sections {
        image.extend(name.bytes().chain(std::iter::repeat(0)).take(8));
        let length = content.len() as u32;
        image.extend([length, 0, length, at as u32].iter().flat_map(|number| number.to_le_bytes()));
        image.extend([0; 16]);
        at = (at + content.len()).next_multiple_of(ALIGNMENT);
    }
    image.resize(HEAD as usize, 0);
    for (_, content) in sections {
        image.resize(image.len().next_multiple_of(ALIGNMENT), 0);
        image.extend_from_slice(content);
    }
    image
}

fn header(head: &[u8]) -> Option<usize> {
    let header = usize::try_from(number(head, HEADER_AT)?).ok()?;
    head.get(header..)?.starts_with(b"PE\0\0").then_some(header)
}

fn number(bytes: &[u8], at: usize) -> Option<u32> {
    let bytes = bytes.get(at..at.checked_add(4)?)?;
    Some(u32::from_le_bytes(bytes.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sections_and_signatures_are_found() {
        let unsigned = with_sections(&[(".osrel", b"ID=slipway"), (".cmdline", b"quiet")]);
        let mut program = unsigned.clone();
        program[64 + SIGNATURES_LENGTH] = 1;
        let text = |name| {
            let place = section(&program, name)?;
            program.get(place.start as usize..place.end as usize)
        };
        assert_eq!(text(".cmdline"), Some(&b"quiet"[..]));
        assert_eq!(text(".osrel"), Some(&b"ID=slipway"[..]));
        assert_eq!(text(".cmd"), None);
        assert!(is_signed(&program) && !is_signed(&unsigned));
    }

    #[test]
    fn truncated_headers_have_no_sections() {
        let program = with_sections(&[(".cmdline", b"quiet")]);
        for length in 0..360 {
            assert_eq!(section(&program[..length], ".initrd"), None);
        }
    }
}
