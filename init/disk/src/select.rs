//! Compares disks with what people write about them: selectors in configs, and names from `lsblk` and /dev/disk/by-id.
//! Pure. udev starts later, so the machine derives these names itself.

use std::path::Path;

use machine_config::machine::DiskSelector;

use super::choice::Disk;

pub(super) fn matches(selector: &DiskSelector, disk: &Disk) -> bool {
    match selector {
        DiskSelector::Path(path) => match path.strip_prefix("/dev/disk/by-id") {
            Ok(id) => has_id(disk, &id.to_string_lossy()),
            Err(_) => Path::new("/dev").join(path) == disk.path,
        },
        DiskSelector::Serial(serial) => {
            let is = |own: &str| !own.is_empty() && own.eq_ignore_ascii_case(serial.trim());
            is(&disk.serial) || is(number(&disk.wwid))
        }
        DiskSelector::Model(model) => is_like(&underscored(&disk.model), &underscored(model)),
        DiskSelector::Size(size) => size.matches(disk.bytes),
    }
}

/// Whether udev calls the disk `id` in /dev/disk/by-id. Names are a bus and then the World Wide Name, or the model and the
/// serial number.
fn has_id(disk: &Disk, id: &str) -> bool {
    let Some((bus, rest)) = id.split_once('-') else { return false };
    let wwn = number(&disk.wwid);
    let is_wwn = match bus {
        "wwn" => rest.strip_prefix("0x") == Some(wwn),
        // The type of the identifier comes first.
        "scsi" => rest.get(1..) == Some(wwn),
        "nvme" => rest == underscored(&disk.wwid),
        _ => false,
    };
    // The number of the unit or namespace follows the serial number.
    let whole = rest.strip_suffix("-0:0").unwrap_or(rest);
    let without_namespace =
        whole.rsplit_once('_').filter(|_| bus == "nvme").map_or(whole, |(before, _)| before);
    let ends_with = |text: &str, serial: &str| {
        text.strip_suffix(serial).is_some_and(|before| before.is_empty() || before.ends_with('_'))
    };
    let has_serial = [&disk.serial, &disk.wwid].map(|serial| underscored(serial)).iter().any(|serial| {
        !serial.is_empty() && (ends_with(whole, serial) || ends_with(without_namespace, serial))
    });
    (is_wwn && !wwn.is_empty()) || has_serial
}

/// The number in `naa.5000c500a1b2c3d4`.
fn number(wwid: &str) -> &str {
    wwid.split_once('.').filter(|(kind, _)| matches!(*kind, "naa" | "eui")).map_or("", |(_, number)| number)
}

/// Replaces spaces, as udev does.
fn underscored(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join("_")
}

/// Compares without regard to case. `*` in the pattern stands for any text.
fn is_like(text: &str, pattern: &str) -> bool {
    let (text, pattern) = (text.to_lowercase(), pattern.to_lowercase());
    let mut parts = pattern.split('*');
    let Some(mut rest) = parts.next().and_then(|first| text.strip_prefix(first)) else { return false };
    let parts: Vec<&str> = parts.collect();
    let Some((last, middle)) = parts.split_last() else { return rest.is_empty() };
    for part in middle {
        let Some((_, after)) = rest.split_once(part) else { return false };
        rest = after;
    }
    rest.ends_with(last)
}

#[cfg(test)]
mod tests {
    use super::super::choice::tests::disk;
    use super::super::content::Content;
    use super::*;

    fn found(disk: &Disk, path: &str) -> bool {
        matches(&DiskSelector::Path(path.into()), disk)
    }

    fn real(name: &str, model: &str, serial: &str, wwid: &str) -> Disk {
        let (model, serial, wwid) = (model.to_owned(), serial.to_owned(), wwid.to_owned());
        Disk { model, serial, wwid, ..disk(name, Content::Blank) }
    }

    #[test]
    fn disks_have_the_names_that_udev_gives_them() {
        let virtio = real("vda", "", "disk1", "");
        let sata = real("sda", "Samsung SSD 860 EVO 500GB", "S3Z8NB0K1234", "naa.5002538e4034ab12");
        let sas = real("sdb", "ST4000NM0023", "Z1Z2ABCD", "naa.5000c50057f8a1b3");
        let nvme = real("nvme0n1", "Samsung SSD 980 1TB", "S649NL0T123456", "eui.002538d11140e1f2");
        let scsi_without_serial = real("sda", "QEMU HARDDISK", "", "drive-scsi0");
        let usb = real("sdc", "Ultra Fit", "4C530001", "");
        for (disk, id) in [
            (&virtio, "virtio-disk1"),
            (&sata, "ata-Samsung_SSD_860_EVO_500GB_S3Z8NB0K1234"),
            (&sata, "wwn-0x5002538e4034ab12"),
            (&sas, "scsi-35000c50057f8a1b3"),
            (&sas, "scsi-SSEAGATE_ST4000NM0023_Z1Z2ABCD"),
            (&nvme, "nvme-Samsung_SSD_980_1TB_S649NL0T123456"),
            (&nvme, "nvme-Samsung_SSD_980_1TB_S649NL0T123456_1"),
            (&nvme, "nvme-eui.002538d11140e1f2"),
            (&scsi_without_serial, "scsi-0QEMU_QEMU_HARDDISK_drive-scsi0"),
            (&usb, "usb-SanDisk_Ultra_Fit_4C530001-0:0"),
        ] {
            let path = format!("/dev/disk/by-id/{id}");
            let matching = [&virtio, &sata, &sas, &nvme, &scsi_without_serial, &usb];
            let matching: Vec<&Disk> = matching.into_iter().filter(|disk| found(disk, &path)).collect();
            assert_eq!(matching, [disk], "{id}");
        }
        for id in ["", "ata-", "wwn-0x", "scsi-3", "virtio-disk", "virtio-disk1-part1"] {
            let path = format!("/dev/disk/by-id/{id}");
            assert!(![&virtio, &usb, &scsi_without_serial].iter().any(|disk| found(disk, &path)), "{id}");
        }
    }

    #[test]
    fn a_path_may_lack_its_directory() {
        assert!(found(&real("vdb", "", "", ""), "vdb") && found(&real("vdb", "", "", ""), "/dev/vdb"));
        assert!(!found(&real("vdb", "", "", ""), "vda"));
    }

    #[test]
    fn models_and_serials_are_found_as_lsblk_prints_them() {
        let sata = real("sda", "Samsung SSD 860 EVO 500GB", "S3Z8NB0K1234", "naa.5002538e4034ab12");
        for model in ["Samsung SSD 860 EVO 500GB", "Samsung_SSD_860_EVO_500GB", "samsung*", "*860*500GB", "*"]
        {
            assert!(matches(&DiskSelector::Model(model.to_owned()), &sata), "{model}");
        }
        for model in ["Samsung", "*870*", "*500G", ""] {
            assert!(!matches(&DiskSelector::Model(model.to_owned()), &sata), "{model}");
        }
        for (serial, is_found) in
            [("S3Z8NB0K1234", true), ("5002538E4034AB12", true), ("", false), ("S3Z8", false)]
        {
            assert_eq!(matches(&DiskSelector::Serial(serial.to_owned()), &sata), is_found, "{serial}");
        }
    }
}
