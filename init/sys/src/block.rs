//! Block devices: their sizes and partitions.
#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

const BLKPG: u64 = 0x1269;
const BLKPG_ADD_PARTITION: libc::c_int = 1;
const BLKPG_DEL_PARTITION: libc::c_int = 2;
const BLKPG_RESIZE_PARTITION: libc::c_int = 3;
const BLKRRPART: u64 = 0x125f;
const BLKSSZGET: u64 = 0x1268;
const BLKGETSIZE64: u64 = 0x8008_1272;
const FITRIM: u64 = 0xc018_5879;
const EXT4_IOC_RESIZE_FS: u64 = 0x4008_6610;

/// Opens a disk that nothing uses: EBUSY while it or a partition is mounted, swap space, or part of another device. Nothing
/// can begin to use the disk until the file is closed.
pub fn open_exclusively(disk: &Path) -> io::Result<File> {
    File::options().read(true).write(true).custom_flags(libc::O_EXCL).open(disk)
}

/// Enlarges the mounted ext4 file system that `directory` is in, up to a number of blocks.
pub fn grow_ext4(directory: &File, blocks: u64) -> io::Result<()> {
    // SAFETY: EXT4_IOC_RESIZE_FS reads one u64, which `blocks` is.
    checked(unsafe { libc::ioctl(directory.as_raw_fd(), EXT4_IOC_RESIZE_FS as _, &raw const blocks) })
}

/// Discards the free blocks of the file system that `directory` is in. Returns their bytes.
pub fn trim(directory: &File) -> io::Result<u64> {
    // `struct fstrim_range`: start, length, shortest extent.
    let mut range = [0, u64::MAX, 0];
    // SAFETY: FITRIM reads and writes three u64, which `range` is.
    checked(unsafe { libc::ioctl(directory.as_raw_fd(), FITRIM as _, &raw mut range) })?;
    Ok(range[1])
}

/// Makes the kernel read the partition table again; EBUSY while a partition is in use.
pub fn reread_partitions(disk: &File) -> io::Result<()> {
    // SAFETY: BLKRRPART takes no argument.
    checked(unsafe { libc::ioctl(disk.as_raw_fd(), BLKRRPART as _) })
}

/// Tells the kernel the new length of a partition, which may be in use. `start` and `length` are in bytes.
pub fn resize_partition(disk: &File, number: i32, start: u64, length: u64) -> io::Result<()> {
    change_partition(disk, BLKPG_RESIZE_PARTITION, number, start, length)
}

/// The new partition has no name in sysfs.
pub fn add_partition(disk: &File, number: i32, start: u64, length: u64) -> io::Result<()> {
    change_partition(disk, BLKPG_ADD_PARTITION, number, start, length)
}

/// Makes the kernel forget a partition; EBUSY while it is open.
pub fn delete_partition(disk: &File, number: i32) -> io::Result<()> {
    change_partition(disk, BLKPG_DEL_PARTITION, number, 0, 0)
}

fn change_partition(
    disk: &File,
    operation: libc::c_int,
    number: i32,
    start: u64,
    length: u64,
) -> io::Result<()> {
    /// `struct blkpg_partition`
    #[repr(C)]
    struct Partition {
        start: i64,
        length: i64,
        number: libc::c_int,
        names: [u8; 128],
    }
    /// `struct blkpg_ioctl_arg`
    #[repr(C)]
    struct Argument {
        operation: libc::c_int,
        flags: libc::c_int,
        data_length: libc::c_int,
        data: *mut Partition,
    }
    let bytes = |value: u64| i64::try_from(value).map_err(io::Error::other);
    let mut partition = Partition { start: bytes(start)?, length: bytes(length)?, number, names: [0; 128] };
    let data_length = libc::c_int::try_from(size_of::<Partition>()).map_err(io::Error::other)?;
    let mut argument = Argument { operation, flags: 0, data_length, data: &raw mut partition };
    // SAFETY: the kernel reads both structures, which live until the call returns.
    checked(unsafe { libc::ioctl(disk.as_raw_fd(), BLKPG as _, &raw mut argument) })
}

/// Bytes of a block device.
pub fn size(device: &File) -> io::Result<u64> {
    let mut bytes = 0_u64;
    // SAFETY: BLKGETSIZE64 writes one u64, which `bytes` is.
    checked(unsafe { libc::ioctl(device.as_raw_fd(), BLKGETSIZE64 as _, &raw mut bytes) })?;
    Ok(bytes)
}

/// Bytes of a logical sector of a block device.
pub fn sector_size(device: &File) -> io::Result<u32> {
    let mut bytes = 0_i32;
    // SAFETY: BLKSSZGET writes one int, which `bytes` is.
    checked(unsafe { libc::ioctl(device.as_raw_fd(), BLKSSZGET as _, &raw mut bytes) })?;
    u32::try_from(bytes).map_err(io::Error::other)
}

fn checked(result: i32) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_no_block_device() {
        let file = File::open("/proc/self/exe").unwrap();
        assert_eq!(size(&file).unwrap_err().raw_os_error(), Some(libc::ENOTTY));
        assert!(reread_partitions(&file).is_err());
        assert!(sector_size(&file).is_err());
        assert!(resize_partition(&file, 1, 1 << 20, 1 << 20).is_err());
        assert!(grow_ext4(&file, 1).is_err());
    }
}
