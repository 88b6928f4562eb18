//! Clears a disk: afterwards neither this system nor others recognise anything on it.
//!
//! Partition tables, file systems, RAID and LVM have their signatures at the beginning and end of a disk or partition, the
//! most distant ones 1.5 MiB from the end (Promise RAID). They are gone also from partitions, because a new partition can
//! begin at the same place. Other data stays until it is overwritten.

use std::io;
use std::ops::Range;

use image_format::disk::{self, DATA, MARKER_AT, META, STATE};
use node_common::disks;
use node_sys::block;

use super::choice::Disk as Found;
use super::content::{CLEARING, Content, HEAD};
use super::observe;
use super::partition::{Disk, write_at};
use super::{StorageError, device};

/// The part that is cleared at each end.
const EDGE: u64 = HEAD;
/// The part that is cleared at the beginning of a partition: all of STATE, which has secrets.
const BEGINNING: u64 = STATE.bytes;
/// Ceph's BlueStore has copies of its label at these places of a disk or partition.
const BLUESTORE: [u64; 4] = [1 << 30, 10 << 30, 100 << 30, 1000 << 30];
/// The sector of the marker.
const MARKER: Range<u64> = MARKER_AT..MARKER_AT + 512;

/// Clears an unused disk. The caller has compared it with the one that the operator gives up.
pub(crate) fn wipe(disk: &Found) -> Result<(), StorageError> {
    let path = &disk.path;
    let sysfs = observe::sysfs(path);
    if let Some(user) = observe::user(&sysfs) {
        return Err(StorageError::InUse { path: path.clone(), user });
    }
    // The kernel refuses this while the disk or a partition is mounted, swap space, or part of another device. No program can
    // begin to use it until it is closed.
    let mut file = block::open_exclusively(path).map_err(device("opening", path))?;
    let mut partitions = disks::ranges(&sysfs).map_err(device("listing the partitions of", path))?;
    if disk.content == Content::Reflashed {
        partitions.extend(
            [META, STATE, DATA].map(|it| disk::start(&it)..disk::start(&it).saturating_add(it.bytes)),
        );
    }
    tracing::info!(disk = %path.display(), holds = disk.holds(), serial = disk.serial, "clearing a disk");
    clear(&mut file, disk.bytes, &partitions).map_err(device("clearing", path))?;
    block::reread_partitions(&file).map_err(device("re-reading the partitions of", path))
}

/// The table goes after the partitions, because a second attempt finds them by it.
fn clear(disk: &mut impl Disk, size: u64, partitions: &[Range<u64>]) -> io::Result<()> {
    write_at(disk, MARKER_AT, CLEARING)?;
    disk.sync()?;
    for Range { start, end } in partitions {
        zero_around_marker(disk, *start..start.saturating_add(BEGINNING).min(*end))?;
        zero_around_marker(disk, end.saturating_sub(EDGE).max(*start)..*end)?;
    }
    for Range { start, end } in partitions.iter().chain([&(0..size)]) {
        for at in BLUESTORE.map(|at| start.saturating_add(at)) {
            zero(disk, at..at.saturating_add(4096).min(*end))?;
        }
    }
    disk.sync()?;
    zero_around_marker(disk, 0..EDGE.min(size))?;
    zero_around_marker(disk, size.saturating_sub(EDGE)..size)?;
    disk.sync()?;
    // Alone on a disk, the marker has no meaning.
    zero(disk, MARKER)
}

fn zero_around_marker(disk: &mut impl Disk, Range { start, end }: Range<u64>) -> io::Result<()> {
    zero(disk, start..end.min(MARKER.start))?;
    zero(disk, start.max(MARKER.end)..end)
}

pub(crate) fn zero(disk: &mut impl Disk, range: Range<u64>) -> io::Result<()> {
    const ZEROS: &[u8] = &[0; 64 << 10];
    let mut left = range.end.saturating_sub(range.start);
    if left > 0 {
        disk.seek(io::SeekFrom::Start(range.start))?;
    }
    while left > 0 {
        let length = usize::try_from(left).unwrap_or(usize::MAX).min(ZEROS.len());
        disk.write_all(ZEROS.get(..length).unwrap_or_default())?;
        left = left.saturating_sub(length as u64);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::Write as _;
    use std::os::unix::fs::FileExt;
    use std::process::Command;

    use power_cuts::Recorder;

    use super::super::content::{self, Content};
    use super::*;

    /// mkfs.xfs refuses less than 300 MB.
    const SIZE: u64 = 320 << 20;

    /// The partitions of a disk with an old table: the first one begins before the place of the marker.
    fn partitions() -> Vec<Range<u64>> {
        vec![63 * 512..64 << 20, 64 << 20..SIZE - (1 << 20)]
    }

    /// A disk with a signature at the beginning and end of each partition.
    fn used() -> File {
        let disk = tempfile::tempfile().unwrap();
        disk.set_len(SIZE).unwrap();
        disk.write_all_at(&[0x55, 0xaa], 510).unwrap();
        for Range { start, end } in partitions() {
            disk.write_all_at(b"XFSB", start).unwrap();
            disk.write_all_at(&[0xfc, 0x4e, 0x2b, 0xa9], end - (64 << 10)).unwrap();
        }
        disk
    }

    fn has_partitions(disk: &File) -> bool {
        partitions().iter().any(|Range { start, end }| {
            [(*start, *b"XFSB"), (end - (64 << 10), [0xfc, 0x4e, 0x2b, 0xa9])].iter().any(|(at, magic)| {
                let mut found = [0; 4];
                disk.read_exact_at(&mut found, *at).unwrap();
                found == *magic
            })
        })
    }

    #[test]
    fn a_power_cut_leaves_no_data_that_counts_and_a_second_attempt_finds_all_partitions() {
        let mut recorder = Recorder::new(used());
        clear(&mut recorder, SIZE, &partitions()).unwrap();
        power_cuts::check("clearing a disk", &recorder.log(), &used, &|disk| {
            let found = content::read(disk, SIZE).map_err(|error| error.to_string())?;
            let mut signature = [0; 2];
            disk.read_exact_at(&mut signature, 510).unwrap();
            let has_table = signature == [0x55, 0xaa];
            match found {
                Content::Blank if !has_partitions(disk) => Ok(()),
                Content::Clearing if has_table || !has_partitions(disk) => Ok(()),
                // The disk still has all its data.
                Content::Foreign(_) if has_table && has_partitions(disk) => Ok(()),
                found => Err(format!("{found}, table: {has_table}, partitions: {}", has_partitions(disk))),
            }
        });
    }

    #[test]
    fn bluestore_s_labels_are_gone_from_the_disk_and_its_partitions() {
        let (mut disk, size, start) = (tempfile::tempfile().unwrap(), 101 << 30, 1 << 20);
        disk.set_len(size).unwrap();
        let places = || [1_u64, 10, 100].into_iter().flat_map(|gib| [gib << 30, start + (gib << 30)]);
        places().for_each(|at| disk.write_all_at(b"bluestore block device\n", at).unwrap());
        clear(&mut disk, size, std::slice::from_ref(&(start..size))).unwrap();
        for at in places() {
            let mut label = [1; 23];
            disk.read_exact_at(&mut label, at).unwrap();
            assert_eq!(label, [0; 23], "at {at}");
        }
        assert_eq!(disk.metadata().unwrap().len(), size);
    }

    /// Runs a program of Debian on a disk. `None` if it is not installed.
    fn run(program: &str, arguments: &[&str]) -> Option<String> {
        match Command::new(program).args(arguments).output() {
            Ok(output) => {
                let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
                assert!(output.status.success(), "{program} {arguments:?}: {text}");
                Some(text)
            }
            Err(error) => {
                let _ = writeln!(io::stdout(), "\nSKIPPED: no {program} here: {error}");
                None
            }
        }
    }

    #[test]
    fn wipefs_finds_nothing_on_a_cleared_disk() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("disk.img");
        let name = path.to_str().unwrap();
        let clear_all = |partitions: &[Range<u64>]| {
            let mut disk = File::options().read(true).write(true).open(&path).unwrap();
            clear(&mut disk, SIZE, partitions).unwrap();
            assert_eq!(content::read(&mut disk, SIZE).unwrap(), Content::Blank);
            if let Some(found) = run("wipefs", &[name]) {
                assert_eq!(found, "", "wipefs still finds signatures");
            }
        };
        // A partition table with a copy at the end, and file systems at both ends of a partition.
        let mut disk = File::create(&path).unwrap();
        disk.set_len(SIZE).unwrap();
        drop(disk);
        for (program, arguments) in [
            ("mkfs.ext4", &["-q", "-F"][..]),
            ("mkfs.xfs", &["-q", "-f"]),
            ("mkfs.btrfs", &["-q", "-f"]),
            ("mkswap", &[]),
            ("mkfs.vfat", &[]),
        ] {
            if run(program, &[arguments, &[name]].concat()).is_some() {
                clear_all(&[]);
            }
        }
        disk = File::options().read(true).write(true).open(&path).unwrap();
        gptman::GPT::write_protective_mbr_into(&mut disk, 512).unwrap();
        gptman::GPT::new_from(&mut disk, 512, [1; 16]).unwrap().write_into(&mut disk).unwrap();
        clear_all(&[]);
        for (at, magic) in other_signatures() {
            disk.write_all_at(&magic, at).unwrap();
        }
        assert_ne!(content::read(&mut disk, SIZE).unwrap(), Content::Blank);
        clear_all(&[]);
    }

    /// Places that libblkid knows, of formats whose programs need block devices.
    fn other_signatures() -> Vec<(u64, Vec<u8>)> {
        let zfs = 0x00ba_b10c_u64.to_le_bytes();
        let labels = [0, 256 << 10, SIZE - (512 << 10), SIZE - (256 << 10)];
        let uberblocks = labels
            .into_iter()
            .flat_map(|label| (0..8).map(move |n| (label + (128 << 10) + n * 1024, zfs.to_vec())));
        let raid = [0xfc, 0x4e, 0x2b, 0xa9].to_vec();
        let others = [
            (512, b"LABELONE".to_vec()),
            (536, b"LVM2 001".to_vec()),
            (4096, raid.clone()),
            (SIZE - 8192, raid.clone()),
            (SIZE - (64 << 10), raid),
            (SIZE - 1024, b"Intel Raid ISM Cfg Sig. 1.0.00".to_vec()),
            (SIZE - 512, vec![0xde, 0x11, 0xde, 0x11]),
            (SIZE - 3087 * 512, b"Promise Technology, Inc.".to_vec()),
            (1 << 20, vec![0x0d, 0xd0, 0x01, 0xc0]),
        ];
        uberblocks.chain(others).collect()
    }
}
