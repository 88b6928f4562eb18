//! Checks the disks that a description names. Machines know the names of `lsblk` and /dev/disk/by-id.

use std::path::Path;

use machine_config::machine::DiskSelector;

const HINT: &str =
    "use { serial = \"…\" } with what `lsblk --nodeps --output NAME,SERIAL,MODEL,SIZE` prints on the machine";

pub(super) fn selector(written: &DiskSelector) -> Result<DiskSelector, String> {
    match written {
        DiskSelector::Path(path) => of_path(path),
        DiskSelector::Serial(text) if text.trim().is_empty() || text.contains('*') => {
            Err(format!("{text:?} is not a whole serial number: {HINT}"))
        }
        other => Ok(other.clone()),
    }
}

fn of_path(path: &Path) -> Result<DiskSelector, String> {
    let text = path.to_str().unwrap_or_default();
    if text.starts_with("/dev/disk/") {
        let is_whole = text.starts_with("/dev/disk/by-id/") && !text.contains("-part");
        return if is_whole {
            Ok(DiskSelector::Path(path.to_owned()))
        } else {
            Err(format!("machines have no {text}: {HINT}"))
        };
    }
    let name = text.strip_prefix("/dev/").unwrap_or(text);
    if name.is_empty() || name.contains(['/', '*', '?', ' ']) {
        return Err(format!("{text:?} is not a disk such as /dev/sda: {HINT}"));
    }
    if let Some(disk) = disk_of_partition(name) {
        return Err(format!("/dev/{name} is a partition: use /dev/{disk}, the whole disk"));
    }
    Ok(DiskSelector::Path(Path::new("/dev").join(name)))
}

/// `sda` for `sda1`, `nvme0n1` for `nvme0n1p2`.
fn disk_of_partition(name: &str) -> Option<&str> {
    let disk = name.trim_end_matches(|c: char| c.is_ascii_digit());
    if disk.len() == name.len() {
        return None;
    }
    let has_letters = ["sd", "vd", "xvd", "hd"].iter().any(|kind| {
        disk.strip_prefix(kind)
            .is_some_and(|rest| !rest.is_empty() && rest.bytes().all(|b| b.is_ascii_lowercase()))
    });
    let numbered = disk.strip_suffix('p').filter(|disk| disk.ends_with(|c: char| c.is_ascii_digit()));
    if has_letters { Some(disk) } else { numbered }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(text: &str) -> Result<DiskSelector, String> {
        selector(&DiskSelector::Path(text.into()))
    }

    #[test]
    fn names_of_disks_become_device_nodes() {
        let id = "/dev/disk/by-id/ata-Samsung_SSD_860_EVO_500GB_S3Z1NB0K";
        for (text, node) in
            [("vdb", "/dev/vdb"), ("/dev/sda", "/dev/sda"), ("nvme0n1", "/dev/nvme0n1"), (id, id)]
        {
            assert_eq!(path(text), Ok(DiskSelector::Path(node.into())));
        }
    }

    #[test]
    fn names_that_no_machine_can_match_are_refused() {
        for text in ["/dev/disk/by-id/ata-X_Y-part1", "/dev/disk/by-uuid/1", "/dev/sd*", ""] {
            assert!(path(text).unwrap_err().contains("lsblk"), "{text}");
        }
        assert!(path("/dev/sda1").unwrap_err().contains("use /dev/sda,"));
        assert!(path("nvme0n1p3").unwrap_err().contains("use /dev/nvme0n1,"));
        assert!(selector(&DiskSelector::Serial("S3Z*".to_owned())).is_err());
    }
}
