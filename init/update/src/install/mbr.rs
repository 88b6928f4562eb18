//! Repairs the MBR of disks from earlier versions, on which UEFI firmware from before July 2021 finds no partitions.

use std::io;

use image_format::bios;
use node_common::disks::Disk;

/// Moves the active flag off the protective entry. Returns whether that was necessary.
pub(super) fn repair(disk: &mut impl Disk) -> io::Result<bool> {
    let mut sector = [0; 512];
    disk.rewind()?;
    disk.read_exact(&mut sector)?;
    if !bios::has_misplaced_flag(&sector) {
        return Ok(false);
    }
    bios::write_active_flag(disk)?;
    disk.sync()?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::unix::fs::FileExt;

    use image_format::disk::{self, DISK_BYTES, Guids};
    use node_common::disks::write_at;
    use power_cuts::Recorder;

    use super::*;

    const GUIDS: Guids =
        Guids { disk: [1; 16], partitions: [[2; 16], [3; 16], [4; 16], [5; 16], [6; 16], [7; 16]] };
    /// The test notes here that the repair has returned.
    const RETURNED: u64 = 2 << 20;

    fn new_disk() -> File {
        let mut disk = tempfile::tempfile().unwrap();
        disk.set_len(DISK_BYTES).unwrap();
        disk::write_table(&mut disk, 512, &GUIDS).unwrap();
        bios::write_boot_code(&mut disk, &bios::loader(&[1; 512], &[2; 1024]).unwrap()).unwrap();
        disk
    }

    fn old_disk() -> File {
        let disk = new_disk();
        disk.write_all_at(&[0x80], 446).unwrap();
        disk.write_all_at(&[0; 16], 462).unwrap();
        disk
    }

    fn sector(disk: &File, at: u64) -> [u8; 512] {
        let mut sector = [0; 512];
        disk.read_exact_at(&mut sector, at).unwrap();
        sector
    }

    #[test]
    fn a_repair_survives_power_cuts_and_the_next_boot_finishes_it() {
        let mut recorder = Recorder::new(old_disk());
        assert!(repair(&mut recorder).unwrap());
        write_at(&mut recorder, RETURNED, &[1]).unwrap();
        let good = sector(&new_disk(), 0);
        power_cuts::check("repairing the MBR", &recorder.log(), &old_disk, &|disk| {
            let found = sector(disk, 0);
            let is_active = found[446] == 0x80 || found[462] == 0x80;
            if !is_active || !bios::has_boot_code(&found) || !disk::has_partition(disk, &GUIDS.partitions[0])
            {
                return Err("a BIOS does not boot".to_owned());
            }
            let is_repaired_later = bios::has_misplaced_flag(&found) && sector(disk, RETURNED)[0] == 0;
            if found == good || is_repaired_later { Ok(()) } else { Err("it is not repaired".to_owned()) }
        });
    }

    #[test]
    fn new_disks_and_tables_of_other_programs_stay_untouched() {
        let hybrid = old_disk();
        hybrid.write_all_at(&[0x83], 466).unwrap();
        for disk in [new_disk(), hybrid] {
            let mut recorder = Recorder::new(disk);
            assert!(!repair(&mut recorder).unwrap());
            assert!(recorder.log().is_empty());
        }
    }
}
