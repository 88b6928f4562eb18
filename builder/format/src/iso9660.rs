//! Writes a small ISO 9660 volume (ECMA-119) with files in its root directory, for CD drives of virtual machines.

use std::io::{self, ErrorKind};

const SECTOR: usize = 2048;
/// Sectors. The first 16 are for boot code.
const PRIMARY: u32 = 16;
const TERMINATOR: u32 = 17;
/// The path table, once in each byte order.
const PATHS_LITTLE: u32 = 18;
const PATHS_BIG: u32 = 19;
const ROOT: u32 = 20;
/// Sectors of zeros at the end, as other tools add: drives fail reads ahead that pass the end of the disc.
const PADDING: usize = 150;
/// Characters in the name of a file at level 2 of the standard.
const NAME_MAX: usize = 30;
const LABEL_MAX: usize = 32;
const DIRECTORY: u8 = 2;

/// `files` are names and contents. Names get capitals, and `_` for other characters than letters and digits.
///
/// # Errors
/// If a name is too long, a file too large, or the directory larger than a sector.
pub fn volume(label: &str, files: &[(&str, &[u8])]) -> io::Result<Vec<u8>> {
    let mut files: Vec<_> = files.iter().map(|(name, bytes)| (plain(name), *bytes)).collect();
    files.sort();
    let mut image = vec![0; (ROOT as usize + 1) * SECTOR];
    let root = |name: &[u8]| record(name, ROOT, SECTOR as u32, DIRECTORY);
    // The directory itself, and its parent.
    let mut directory = [root(&[0]), root(&[1])].concat();
    for (name, bytes) in files {
        if name.len() > NAME_MAX {
            return Err(invalid(format!("the name {name} has more than {NAME_MAX} characters")));
        }
        let (start, length) = (number(image.len() / SECTOR)?, number(bytes.len())?);
        directory.extend(record(format!("{name}.;1").as_bytes(), start, length, 0));
        image.extend(bytes);
        image.resize(image.len().next_multiple_of(SECTOR), 0);
    }
    if directory.len() > SECTOR || label.len() > LABEL_MAX {
        return Err(invalid(format!("the volume {label} has too many files, or too long a label")));
    }
    image.resize(image.len() + PADDING * SECTOR, 0);
    let primary = primary(&plain(label), number(image.len() / SECTOR)?, &root(&[0]));
    for (sector, bytes) in [
        (PRIMARY, primary),
        (TERMINATOR, b"\xffCD001\x01".to_vec()),
        (PATHS_LITTLE, [&[1, 0][..], &ROOT.to_le_bytes(), &1_u16.to_le_bytes()].concat()),
        (PATHS_BIG, [&[1, 0][..], &ROOT.to_be_bytes(), &1_u16.to_be_bytes()].concat()),
        (ROOT, directory),
    ] {
        image[sector as usize * SECTOR..][..bytes.len()].copy_from_slice(&bytes);
    }
    Ok(image)
}

fn primary(label: &str, sectors: u32, root: &[u8]) -> Vec<u8> {
    const PATH_TABLE_BYTES: u32 = 10;
    let mut descriptor = vec![0; SECTOR];
    let mut put = |at: usize, bytes: &[u8]| descriptor[at..][..bytes.len()].copy_from_slice(bytes);
    put(0, b"\x01CD001\x01");
    put(8, format!("{:32}{label:32}", "").as_bytes());
    put(80, &both32(sectors));
    // The only volume of its set.
    put(120, &[both16(1), both16(1), both16(SECTOR as u16)].concat());
    put(132, &both32(PATH_TABLE_BYTES));
    put(140, &PATHS_LITTLE.to_le_bytes());
    put(148, &PATHS_BIG.to_be_bytes());
    put(156, root);
    // No publisher and no dates: the same files give the same volume.
    put(190, &[b' '; 623]);
    put(813, &b"0000000000000000\0".repeat(4));
    // The version of the file structure.
    put(881, &[1]);
    descriptor
}

/// An entry of a directory. `start` is a sector.
fn record(name: &[u8], start: u32, length: u32, flags: u8) -> Vec<u8> {
    const JANUARY_1970: [u8; 7] = [70, 1, 1, 0, 0, 0, 0];
    let mut record = [&[0, 0][..], &both32(start), &both32(length), &JANUARY_1970, &[flags, 0, 0]].concat();
    record.extend([&both16(1)[..], &[name.len() as u8], name].concat());
    record.resize(record.len().next_multiple_of(2), 0);
    record[0] = record.len() as u8;
    record
}

fn both16(number: u16) -> Vec<u8> {
    [number.to_le_bytes(), number.to_be_bytes()].concat()
}

fn both32(number: u32) -> Vec<u8> {
    [number.to_le_bytes(), number.to_be_bytes()].concat()
}

fn plain(name: &str) -> String {
    name.chars().map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_uppercase() } else { '_' }).collect()
}

fn number(size: usize) -> io::Result<u32> {
    u32::try_from(size).map_err(|_| invalid(format!("{size} is too large for ISO 9660")))
}

fn invalid(why: String) -> io::Error {
    io::Error::new(ErrorKind::InvalidInput, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_does_not_fit_is_an_error() {
        let long = "x".repeat(33);
        assert!(volume("a", &[("b", b"c")]).is_ok());
        assert!(volume(&long, &[]).is_err());
        assert!(volume("a", &[(&long, b"")]).is_err());
        assert!(volume("a", &[("b", &b""[..]); 100]).is_err());
    }
}
