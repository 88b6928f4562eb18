//! Writes the system to its partitions, and checks it.

use std::io::{self, Read, Seek, SeekFrom, Write};

use image_format::verity::{self, BLOCK_LEN};
use image_format::{Digest, bios, esp, slot};
use machine_config::Arch;
use node_common::disks::Disk;

use super::error::{InstallError, step};

/// Bytes between two flushes. More would fill the memory with data for a slow disk.
const FLUSH_INTERVAL: u64 = 64 << 20;
const SECTOR: usize = 512;

pub(crate) fn write_slot(
    slot: &mut impl Disk,
    image: &mut impl Read,
    progress: &mut dyn FnMut(u64),
) -> Result<(), InstallError> {
    let failed = || step("writing the system");
    slot.rewind().map_err(failed())?;
    let mut buffer = vec![0; 1 << 20];
    let mut unflushed = 0_u64;
    loop {
        let length = image.read(&mut buffer).map_err(step("reading the new system"))?;
        if length == 0 {
            return slot.sync().map_err(failed());
        }
        slot.write_all(buffer.get(..length).unwrap_or_default()).map_err(failed())?;
        unflushed = unflushed.saturating_add(length as u64);
        if unflushed >= FLUSH_INTERVAL {
            slot.sync().map_err(failed())?;
            unflushed = 0;
        }
        progress(length as u64);
    }
}

/// Reads the slot from the disk, and compares it with its hash tree and the root hash.
pub(crate) fn check_slot<R: Read + Seek>(
    open: impl Fn() -> Result<R, InstallError>,
    root: &Digest,
    progress: &mut dyn FnMut(u64),
) -> Result<(), InstallError> {
    let mut device = open()?;
    let superblock = slot::examine(&mut device, root)?;
    let mut tree = open()?;
    let tree_start = superblock.data_len().saturating_add(BLOCK_LEN as u64);
    tree.seek(SeekFrom::Start(tree_start)).map_err(step("reading the hash tree"))?;
    device.rewind().map_err(step("reading the system"))?;
    Ok(verity::verify(&superblock, root, &mut Counted { reader: device, progress }, &mut tree)?)
}

struct Counted<'a, R> {
    reader: R,
    progress: &'a mut dyn FnMut(u64),
}

impl<R: Read> Read for Counted<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.reader.read(buffer)?;
        (self.progress)(read as u64);
        Ok(read)
    }
}

pub(crate) struct BootFiles<'a, K> {
    pub(crate) loader: &'a mut dyn Read,
    pub(crate) bios_loader: &'a [u8],
    pub(crate) kernel: &'a mut K,
    pub(crate) generation: u64,
}

/// Writes the boot loaders for UEFI and BIOS, and the kernel. The first sector of `esp` is the last one.
pub(crate) fn write_boot_files(
    disk: &mut impl Disk,
    esp: &mut impl Disk,
    system: &mut BootFiles<'_, impl Read + Seek>,
    sector_size: u16,
    volume_id: u32,
) -> Result<(), InstallError> {
    let failed = || step("writing the boot loader");
    let mut volume = WithoutFirstSector { volume: esp, sector: [0; SECTOR], position: 0 };
    let BootFiles { loader, bios_loader, kernel, generation } = system;
    esp::write_system(
        &mut volume,
        sector_size,
        &mut [(Arch::NATIVE.boot_loader(), loader)],
        *generation,
        kernel,
        volume_id,
    )
    .map_err(failed())?;
    // No BIOS reads disks with larger sectors.
    if Arch::NATIVE.has_bios() && usize::from(sector_size) == SECTOR {
        bios::write_core(disk, bios_loader).and_then(|()| disk.sync()).map_err(failed())?;
        // GRUB returns to the BIOS until the boot partition is complete.
        bios::write_boot_code(disk, bios_loader).and_then(|()| disk.sync()).map_err(failed())?;
    }
    let WithoutFirstSector { volume, sector, .. } = volume;
    volume.sync().map_err(failed())?;
    volume.rewind().map_err(failed())?;
    volume.write_all(&sector).map_err(failed())?;
    volume.sync().map_err(failed())
}

/// A volume that keeps its first sector in memory.
struct WithoutFirstSector<'a, D> {
    volume: &'a mut D,
    sector: [u8; SECTOR],
    position: u64,
}

impl<D> WithoutFirstSector<'_, D> {
    /// The rest of the first sector, from the position.
    fn rest(&mut self) -> Option<&mut [u8]> {
        let position = usize::try_from(self.position).ok()?;
        self.sector.get_mut(position..).filter(|rest| !rest.is_empty())
    }

    fn advance(&mut self, length: usize) -> usize {
        self.position = self.position.saturating_add(length as u64);
        length
    }
}

impl<D: Disk> Read for WithoutFirstSector<'_, D> {
    fn read(&mut self, mut buffer: &mut [u8]) -> io::Result<usize> {
        let read = match self.rest() {
            Some(rest) => buffer.write(rest)?,
            None => self.volume.read(buffer)?,
        };
        self.volume.seek(SeekFrom::Start(self.position.saturating_add(read as u64)))?;
        Ok(self.advance(read))
    }
}

impl<D: Disk> Write for WithoutFirstSector<'_, D> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = match self.rest() {
            Some(mut rest) => rest.write(bytes)?,
            None => self.volume.write(bytes)?,
        };
        self.volume.seek(SeekFrom::Start(self.position.saturating_add(written as u64)))?;
        Ok(self.advance(written))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.volume.flush()
    }
}

impl<D: Disk> Seek for WithoutFirstSector<'_, D> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.position = self.volume.seek(to)?;
        Ok(self.position)
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::Cursor;
    use std::os::unix::fs::FileExt;

    use fatfs::{FileSystem, FsOptions};
    use image_format::uki;
    use power_cuts::Recorder;

    use super::*;

    /// A small disk with the ESP, the slot, and a last sector that shows when the installation was reported as complete.
    const ESP: (u64, u64) = (1 << 20, 1 << 20);
    const SLOT: (u64, u64) = (2 << 20, 2 << 20);
    const REPORTED: u64 = 4 << 20;
    const SIZE: u64 = REPORTED + SECTOR as u64;

    fn slot() -> (Vec<u8>, Digest) {
        power_cuts::slot(200, 0)
    }

    fn kernel() -> Vec<u8> {
        let linux: Vec<u8> = (0..150_000_u32).map(|at| (at % 251) as u8).collect();
        uki::with_sections(&[(".osrel", b""), (".cmdline", b""), (".linux", &linux), (".initrd", b"initrd")])
    }

    /// A disk with old data in its partitions.
    fn blank() -> File {
        let disk = tempfile::tempfile().unwrap();
        disk.set_len(SIZE).unwrap();
        disk.write_all_at(&[0xa5; 64 << 10], ESP.0 + 4096).unwrap();
        disk.write_all_at(&[0xa5; 64 << 10], SLOT.0).unwrap();
        disk
    }

    fn check(disk: &File, root: &Digest) -> Result<(), InstallError> {
        let open = || Ok(Recorder::new(disk.try_clone().unwrap()).partition(SLOT.0, SLOT.1));
        check_slot(open, root, &mut |_| ())
    }

    fn has_core(disk: &File, loader: &[u8]) -> bool {
        let mut expected = Cursor::new(Vec::new());
        bios::write_core(&mut expected, loader).unwrap();
        let start = expected.get_ref().iter().position(|byte| *byte != 0).unwrap();
        let mut found = vec![0; expected.get_ref().len() - start];
        disk.read_exact_at(&mut found, start as u64).unwrap();
        found == expected.get_ref()[start..]
    }

    #[test]
    fn an_installation_survives_power_cuts() {
        let (image, root) = slot();
        let kernel = kernel();
        let disk = Recorder::new(blank());
        let (mut esp, mut slot) = (disk.partition(ESP.0, ESP.1), disk.partition(SLOT.0, SLOT.1));
        write_slot(&mut slot, &mut &image[..], &mut |_| ()).unwrap();
        let bios_loader = bios::loader(&[1; SECTOR], &[2; 20 * SECTOR]).unwrap();
        let mut files = BootFiles {
            loader: &mut &b"loader"[..],
            bios_loader: &bios_loader,
            kernel: &mut Cursor::new(&kernel),
            generation: 1,
        };
        write_boot_files(&mut disk.partition(0, SIZE), &mut esp, &mut files, 512, 7).unwrap();
        disk.partition(REPORTED, SECTOR as u64).write_all(&[1; SECTOR]).unwrap();

        power_cuts::check("installation", &disk.log(), &blank, &|disk| {
            let mut sector = [0; SECTOR];
            disk.read_exact_at(&mut sector, 0).unwrap();
            let is_for_bios = bios::has_boot_code(&sector);
            if is_for_bios && !has_core(disk, &bios_loader) {
                return Err("a BIOS starts an incomplete GRUB".to_owned());
            }
            disk.read_exact_at(&mut sector, ESP.0).unwrap();
            if !sector.ends_with(&[0x55, 0xaa]) {
                // Firmware ignores the disk, and the medium installs again.
                let mut reported = [0];
                disk.read_exact_at(&mut reported, REPORTED).unwrap();
                return if reported == [0] {
                    Ok(())
                } else {
                    Err("reported, but it does not boot".to_owned())
                };
            }
            if !is_for_bios {
                return Err("only UEFI can boot the disk".to_owned());
            }
            check(disk, &root).map_err(|error| error.to_string())?;
            let esp = Recorder::new(disk.try_clone().unwrap()).partition(ESP.0, ESP.1);
            let system = FileSystem::new(esp, FsOptions::new()).map_err(|error| error.to_string())?;
            for (path, expected) in
                [(Arch::NATIVE.boot_loader(), &b"loader"[..]), ("EFI/Linux/slipway-0000000001.efi", &kernel)]
            {
                let mut found = Vec::new();
                let file = system.root_dir().open_file(path);
                file.and_then(|mut file| file.read_to_end(&mut found)).map_err(|error| error.to_string())?;
                if found != expected {
                    return Err(format!("{path} is damaged"));
                }
            }
            Ok(())
        });
    }

    #[test]
    fn a_defective_disk_is_noticed() {
        let (image, root) = slot();
        let disk = blank();
        let mut device = Recorder::new(disk.try_clone().unwrap()).partition(SLOT.0, SLOT.1);
        let mut copied = 0;
        write_slot(&mut device, &mut &image[..], &mut |bytes| copied += bytes).unwrap();
        assert_eq!(copied, image.len() as u64);
        check(&disk, &root).unwrap();
        disk.write_all_at(&[0], SLOT.0 + 100 * 4096 + 7).unwrap();
        let error = check(&disk, &root).unwrap_err().to_string();
        assert!(error.contains("data block 100 does not match"), "{error}");
    }

    #[test]
    fn an_image_that_is_too_large_for_its_partition_is_refused() {
        let mut small = Recorder::new(blank()).partition(SLOT.0, 1 << 20);
        let (image, _) = slot();
        let image = [&image[..], &image].concat();
        assert!(write_slot(&mut small, &mut &image[..], &mut |_| ()).is_err());
    }
}
