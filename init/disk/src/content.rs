//! What a disk holds, judged by its first and last bytes.
//!
//! The agent partitions only a disk that is blank, or one that carries its marker because a power cut interrupted the
//! partitioning. Unknown data is overwritten only when an operator gives it up.

use std::fmt;
use std::io::{self, Cursor, Read, Seek, SeekFrom};
use std::ops::Range;

use image_format::disk::{DATA, ESP, IMAGE_MARKER, MARKER_AT, PARTITIONS, SLOT_A, STATE};
use image_format::medium;
use machine_config::volumes::VolumeName;

use super::record::Record;
use super::{reflash, volume};

/// The marker is written before anything else and removed after the last step. Disk images have one of their own.
pub(crate) const MARKER: &[u8; 64] = b"slipway is partitioning this disk; it was blank. No data on it.\n";

/// Written before a disk is cleared, and removed at last: what a power cut leaves does not count as data of any kind.
pub(crate) const CLEARING: &[u8; 64] = b"slipway is clearing this disk. No data on it is complete. -----\n";
/// Written before the reboot in which the machine is reset. Options follow, up to the end of the line.
const RESET: &str = "slipway resets this disk:";

/// The areas that are inspected. All partition tables and superblocks lie in them.
pub(crate) const HEAD: u64 = 4 << 20;
pub(crate) const TAIL: u64 = 1 << 20;
/// A GPT fits into this many bytes at each end of the disk.
const TABLE: u64 = 64 << 10;

const CONFIG_LABEL: &str = "slipway-config";
/// Magic number of Linux RAID.
pub(crate) const RAID: &[u8] = &[0xfc, 0x4e, 0x2b, 0xa9];

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    Blank,
    /// The agent began to partition this disk and was interrupted.
    Unfinished,
    /// A disk with STATE and DATA.
    Slipway,
    /// The same, with an order to forget its config.
    Reset(Reset),
    /// STATE and DATA with a damaged partition table.
    Damaged,
    /// An operator gave the data up, and the machine was interrupted while it cleared the disk.
    Clearing,
    /// A disk image that was never booted: STATE and DATA are not formatted.
    Image,
    /// A new image was written over a disk with STATE and DATA, which its table lacks.
    Reflashed,
    /// The only partition of a disk, by its name, and the GUID of the disk.
    Volume(&'static str, [u8; 16]),
    /// A slot image.
    Slot,
    /// A config disk.
    Config,
    /// An installation medium.
    Medium,
    /// Anything else, with its kind.
    Foreign(String),
}

/// The content of a disk after a reset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reset {
    /// DATA stays, except the data of etcd.
    pub(crate) keep_data: bool,
    /// The machine shuts down instead of waiting for a config.
    pub(crate) power_off: bool,
}

impl Reset {
    const KEEP_DATA: &str = "keep-data";
    const POWER_OFF: &str = "power-off";

    pub(crate) fn marker(self) -> String {
        let options = [(self.keep_data, Self::KEEP_DATA), (self.power_off, Self::POWER_OFF)];
        let options =
            options.into_iter().filter(|(is_set, _)| *is_set).map(|(_, option)| format!(" {option}"));
        format!("{RESET}{}\n", options.collect::<String>())
    }

    pub(crate) fn parse(sector: &[u8]) -> Option<Self> {
        let line = sector.strip_prefix(RESET.as_bytes())?.split(|byte| *byte == b'\n').next()?;
        let has = |option: &str| line.split(|byte| *byte == b' ').any(|word| word == option.as_bytes());
        Some(Self { keep_data: has(Self::KEEP_DATA), power_off: has(Self::POWER_OFF) })
    }
}

impl Content {
    /// Whether the agent has begun something on this disk that it finishes without asking.
    pub(crate) fn is_interrupted(&self) -> bool {
        matches!(self, Self::Unfinished | Self::Reset(_))
    }

    /// Whether the disk could be the machine's, if its data were given up.
    pub(crate) fn is_data(&self) -> bool {
        matches!(self, Self::Foreign(_) | Self::Volume(..) | Self::Image | Self::Clearing | Self::Damaged)
    }
}

impl fmt::Display for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Blank => trust::enrolment::BLANK,
            Self::Unfinished => "an unfinished partitioning",
            Self::Slipway | Self::Reset(_) => "STATE and DATA",
            Self::Damaged => "STATE and DATA with a damaged partition table",
            Self::Reflashed => "a new image before STATE and DATA",
            Self::Clearing => "data that was being cleared",
            Self::Image => "a disk image that was never booted",
            Self::Volume(label, _) => return write!(f, "the volume {label}"),
            Self::Slot => "a slot image",
            Self::Config => "a machine config",
            Self::Medium => "an installation medium",
            Self::Foreign(kind) => kind,
        })
    }
}

/// The inspected bytes of a disk. Reads as a disk that is zero in between.
struct Ends {
    size: u64,
    position: u64,
    head: Vec<u8>,
    tail: Vec<u8>,
}

/// Reads what `disk` of `size` bytes holds.
pub fn read(disk: &mut (impl Read + Seek), size: u64) -> io::Result<Content> {
    let head = part(disk, 0, size.min(HEAD))?;
    let tail = part(disk, size.saturating_sub(TAIL), size.min(TAIL))?;
    match classify(Ends { size, position: 0, head, tail: tail.clone() }) {
        Found::ShortImage if reflash::has_data(disk, size, &tail)? => Ok(Content::Reflashed),
        Found::ShortImage => Ok(Content::Image),
        // If STATE was mounted, the disk is in use and has only lost the removal of the marker.
        Found::Marked(_, state) if ext(&part(disk, state, 2048)?).is_some_and(|ext| ext.was_mounted) => {
            Ok(Content::Slipway)
        }
        Found::Marked(..) if Record::read(disk)?.is_some_and(|record| record.is_in_use) => {
            Ok(Content::Slipway)
        }
        Found::Marked(content, _) | Found::Content(content) => Ok(content),
    }
}

fn part(disk: &mut (impl Read + Seek), start: u64, length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
    disk.seek(SeekFrom::Start(start))?;
    disk.read_exact(&mut bytes).map(|()| bytes)
}

enum Found {
    Content(Content),
    ShortImage,
    /// Judged by its marker. The offset is that of STATE.
    Marked(Content, u64),
}

fn classify(mut ends: Ends) -> Found {
    let marker = usize::try_from(MARKER_AT).unwrap_or(0);
    let marked = has(&ends.head, marker, MARKER);
    let clearing = has(&ends.head, marker, CLEARING);
    let reset = ends.head.get(marker..).and_then(Reset::parse);
    let image = ends.head.get(marker..).and_then(|rest| rest.strip_prefix(IMAGE_MARKER));
    let image = image.and_then(|rest| rest.first_chunk::<16>()).copied();
    // After a power cut, a part of the marker may be the only thing on the disk.
    if let Some(sector) = ends.head.get_mut(marker..marker.saturating_add(512)) {
        sector.fill(0);
    }
    if ends.is_zero(0..ends.size) {
        return Found::Content(Content::Blank);
    }
    if clearing {
        return Found::Content(Content::Clearing);
    }
    if is_medium(&ends.head) {
        return Found::Content(Content::Medium);
    }
    match gptman::GPT::find_from(&mut ends) {
        Ok(table) => {
            let used =
                || table.iter().map(|(_, partition)| partition).filter(|partition| partition.is_used());
            let names: Vec<&str> = used().map(|partition| partition.partition_name.as_str()).collect();
            if let Some(volume) = VolumeName::ALL.map(volume::named).iter().find(|it| names == [it.label]) {
                return Found::Content(Content::Volume(volume.label, table.header.disk_guid));
            }
            if names == [ESP.name, SLOT_A.name] {
                return Found::ShortImage;
            }
            if names != [STATE.name, DATA.name] && names != PARTITIONS.map(|partition| partition.name) {
                let names = names.join(", ");
                return Found::Content(Content::Foreign(format!("a partition table with {names}")));
            }
            let state = used().find(|partition| partition.partition_name.as_str() == STATE.name);
            let state = state.map_or(0, |state| state.starting_lba.saturating_mul(table.sector_size));
            match image {
                _ if marked => Found::Marked(Content::Unfinished, state),
                _ if !table.is_primary() => Found::Content(Content::Damaged),
                // The first boot has not begun, so STATE has old data: an image may have been written over another
                // installation without its zeros.
                Some(guid) if guid == table.header.disk_guid => Found::Content(Content::Image),
                Some(_) => Found::Marked(Content::Image, state),
                None => Found::Content(reset.map_or(Content::Slipway, Content::Reset)),
            }
        }
        Err(_) => Found::Content(match kind(&ends.head, &ends.tail) {
            Content::Foreign(kind) if kind == UNKNOWN && marked && ends.only_table() => Content::Unfinished,
            other => other,
        }),
    }
}

/// Bytes at the beginning of a device that show whether it is an installation medium.
pub const MEDIUM_HEAD: u64 = 0x8048;

/// Whether `head` has the volume descriptor of our ISO images.
pub fn is_medium(head: &[u8]) -> bool {
    // The volume id is padded with spaces.
    let volume = || head.get(0x8028..0x8048).map(|id| id.trim_ascii_end());
    has(head, 0x8001, b"CD001") && volume() == Some(medium::VOLUME.as_bytes())
}

const UNKNOWN: &str = "data of an unknown kind";

fn kind(head: &[u8], tail: &[u8]) -> Content {
    if has(head, 1024, &[0xe2, 0xe1, 0xf5, 0xe0]) {
        return Content::Slot;
    }
    if let Some(ext) = ext(head) {
        return match ext.label.as_str() {
            CONFIG_LABEL => Content::Config,
            label => Content::Foreign(format!("an ext4 file system labelled {label:?}")),
        };
    }
    let known: [(usize, &[u8], &str); 14] = [
        (0, b"XFSB", "an XFS file system"),
        (0, b"LUKS\xba\xbe", "a LUKS volume"),
        (0, b"hsqs", "a squashfs image"),
        (0x1_0040, b"_BHRfS_M", "a btrfs file system"),
        (0x8001, b"CD001", "an ISO 9660 image"),
        (1024, &[0x10, 0x20, 0xf5, 0xf2], "an F2FS file system"),
        (4086, b"SWAPSPACE2", "swap space"),
        (0, RAID, "a RAID member"),
        (4096, RAID, "a RAID member"),
        (512, b"LABELONE", "an LVM volume"),
        (3, b"NTFS    ", "an NTFS file system"),
        (3, b"EXFAT   ", "an exFAT file system"),
        (82, b"FAT32", "a FAT file system"),
        (54, b"FAT", "a FAT file system"),
    ];
    let found = known.into_iter().find(|(at, magic, _)| has(head, *at, magic)).map(|(_, _, kind)| kind);
    // Old RAID superblocks lie at the end, on a multiple of 4 KiB.
    let raid = || tail.chunks(4096).any(|block| block.starts_with(RAID)).then_some("a RAID member");
    // The first partition of a GPT's protective MBR has type 0xee.
    let mbr =
        || (has(head, 510, &[0x55, 0xaa]) && !has(head, 450, &[0xee])).then_some("an MBR partition table");
    Content::Foreign(found.or_else(raid).or_else(mbr).unwrap_or(UNKNOWN).to_owned())
}

fn has(bytes: &[u8], at: usize, magic: &[u8]) -> bool {
    bytes.get(at..).is_some_and(|rest| rest.starts_with(magic))
}

pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    // Comparing blocks is fast in debug builds, too.
    const ZEROS: [u8; 4096] = [0; 4096];
    bytes.chunks(ZEROS.len()).all(|block| ZEROS.get(..block.len()) == Some(block))
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Ext {
    pub(crate) label: String,
    pub(crate) was_mounted: bool,
    pub(crate) has_project_quotas: bool,
}

/// Reads the superblock of an ext4 file system that begins with `head`.
pub(crate) fn ext(head: &[u8]) -> Option<Ext> {
    let superblock = head.get(1024..2048).filter(|superblock| has(superblock, 56, &[0x53, 0xef]))?;
    let label = superblock.get(120..136)?.split(|byte| *byte == 0).next()?;
    // Time of the last mount, mount count (e2fsck resets it) and last mount point.
    let fields = [superblock.get(44..48)?, superblock.get(52..54)?, superblock.get(136..200)?];
    let was_mounted = fields.into_iter().any(|field| !is_zero(field));
    // RO_COMPAT_QUOTA, RO_COMPAT_PROJECT, and the inode of the quotas.
    let features = u32::from_le_bytes(*superblock.get(100..)?.first_chunk()?);
    let has_project_quotas = features & 0x2100 == 0x2100 && !is_zero(superblock.get(620..624)?);
    Some(Ext { label: String::from_utf8_lossy(label).into_owned(), was_mounted, has_project_quotas })
}

/// The number of blocks for the ext4 file system that begins with `head`, if its partition has become larger.
pub(crate) fn blocks_to_grow(head: &[u8], partition: u64) -> Option<u64> {
    /// A smaller rest may not be enough for another group of blocks.
    const WORTHWHILE: u64 = 16 << 20;
    ext(head)?;
    let number = |at: usize| Some(u32::from_le_bytes(*head.get(1024..2048)?.get(at..)?.first_chunk()?));
    let block = 1024_u64.checked_shl(number(24)?)?;
    let blocks = u64::from(number(336)?) << 32 | u64::from(number(4)?);
    let wanted = partition.checked_div(block)?;
    (wanted.saturating_sub(blocks).saturating_mul(block) >= WORTHWHILE).then_some(wanted)
}

impl Ends {
    fn is_zero(&self, range: Range<u64>) -> bool {
        let zero = |bytes: &[u8], start: u64| {
            let index =
                |at: u64| usize::try_from(at.saturating_sub(start)).unwrap_or(usize::MAX).min(bytes.len());
            is_zero(bytes.get(index(range.start)..index(range.end)).unwrap_or_default())
        };
        zero(&self.head, 0) && zero(&self.tail, self.tail_start())
    }

    /// Whether all data on the disk lies where a partition table would be.
    fn only_table(&self) -> bool {
        self.is_zero(TABLE..self.size.saturating_sub(TABLE))
    }

    fn tail_start(&self) -> u64 {
        self.size.saturating_sub(self.tail.len() as u64)
    }
}

impl Read for Ends {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let tail_start = self.tail_start();
        let count = if self.position < self.head.len() as u64 {
            let mut head = Cursor::new(&self.head);
            head.set_position(self.position);
            head.read(buffer)?
        } else if self.position >= tail_start {
            let mut tail = Cursor::new(&self.tail);
            tail.set_position(self.position.saturating_sub(tail_start));
            tail.read(buffer)?
        } else {
            let gap = usize::try_from(tail_start.saturating_sub(self.position)).unwrap_or(usize::MAX);
            let count = buffer.len().min(gap);
            buffer.iter_mut().take(count).for_each(|byte| *byte = 0);
            count
        };
        self.position = self.position.saturating_add(count as u64);
        Ok(count)
    }
}

impl Seek for Ends {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::End(offset) => self.size.checked_add_signed(offset),
            SeekFrom::Current(offset) => self.position.checked_add_signed(offset),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: usize = 8 << 20;

    fn content(marks: &[(usize, &[u8])]) -> Content {
        let mut bytes = vec![0; SIZE];
        for (at, mark) in marks {
            bytes[*at..*at + mark.len()].copy_from_slice(mark);
        }
        read(&mut Cursor::new(bytes), SIZE as u64).unwrap()
    }

    #[test]
    fn only_a_disk_of_zeros_is_blank() {
        assert_eq!(content(&[]), Content::Blank);
        for at in [0, 511, 4096, (4 << 20) - 1, 7 << 20, SIZE - 1] {
            assert!(matches!(content(&[(at, &[1])]), Content::Foreign(_)), "a byte at {at} was overlooked");
        }
    }

    #[test]
    fn foreign_disks_are_named_even_with_a_marker() {
        let marker = (usize::try_from(MARKER_AT).unwrap(), &MARKER[..]);
        for (at, magic, expected) in [
            (0, &b"XFSB"[..], "an XFS file system"),
            (0, b"LUKS\xba\xbe", "a LUKS volume"),
            (0x1_0040, b"_BHRfS_M", "a btrfs file system"),
            (512, b"LABELONE", "an LVM volume"),
            (4096, RAID, "a RAID member"),
            (SIZE - (64 << 10), RAID, "a RAID member"),
            (510, &[0x55, 0xaa], "an MBR partition table"),
            (3_000_000, b"x", UNKNOWN),
            (1080, &[0x53, 0xef], "an ext4 file system labelled \"\""),
        ] {
            assert_eq!(content(&[(at, magic)]).to_string(), expected);
            assert_eq!(content(&[(at, magic), marker]).to_string(), expected);
        }
    }

    #[test]
    fn slots_media_and_config_disks_are_recognised() {
        assert_eq!(content(&[(1024, &[0xe2, 0xe1, 0xf5, 0xe0])]), Content::Slot);
        assert_eq!(content(&[(1080, &[0x53, 0xef]), (1144, b"slipway-config")]), Content::Config);
        let volume = (0x8028, &b"SLIPWAY                         "[..]);
        assert_eq!(content(&[(0x8001, b"CD001"), volume, (510, &[0x55, 0xaa])]), Content::Medium);
    }
}
