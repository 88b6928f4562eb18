//! The machine's file systems as data, and the steps that mount one. Pure.

use image_format::disk;
use machine_config::volumes::VolumeName;
use node_common::paths;

use super::content;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Volume {
    /// Of the partition, and of its file system.
    pub label: &'static str,
    pub target: &'static str,
    pub mode: u32,
    pub has_programs: bool,
    /// They limit the volumes of pods.
    pub has_quotas: bool,
    pub grows: bool,
}

pub(super) const STATE: Volume = Volume {
    label: disk::STATE.name,
    target: "/state",
    mode: 0o711,
    has_programs: false,
    has_quotas: false,
    grows: false,
};
pub(super) const DATA: Volume = Volume {
    label: disk::DATA.name,
    target: "/var",
    mode: 0o755,
    has_programs: true,
    has_quotas: true,
    grows: true,
};

/// A directory of DATA that can have a disk of its own.
pub(super) fn named(name: VolumeName) -> Volume {
    let private = Volume { label: name.label(), mode: 0o700, has_quotas: false, ..DATA };
    match name {
        VolumeName::Etcd => Volume { target: paths::ETCD_DATA, has_programs: false, ..private },
        VolumeName::Containerd => Volume { target: "/var/lib/containerd", mode: 0o711, ..private },
        VolumeName::Local => Volume { target: "/var/volumes", has_quotas: true, ..private },
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Create,
    /// After a power cut during [`Step::AddQuotas`].
    Repair,
    Check,
    AddQuotas,
    Mount,
    /// To this number of blocks.
    Grow(u64),
}

/// A partition before its mount.
#[derive(Debug)]
pub(super) struct Found {
    pub head: Vec<u8>,
    pub bytes: u64,
    pub was_adding_quotas: bool,
}

/// `None` if the partition has other data. STATE or DATA of zeros gets a file system, for disks that were
/// partitioned by hand.
pub(super) fn plan(volume: &Volume, found: &Found) -> Option<Vec<Step>> {
    let Some(ext) = content::ext(&found.head).filter(|ext| ext.label == volume.label) else {
        return ([STATE, DATA].contains(volume) && content::is_zero(&found.head))
            .then(|| vec![Step::Create, Step::Mount]);
    };
    let repairs = volume.label == DATA.label && found.was_adding_quotas;
    let steps = [
        repairs.then_some(Step::Repair),
        Some(Step::Check),
        (repairs || volume.has_quotas && !ext.has_project_quotas).then_some(Step::AddQuotas),
        Some(Step::Mount),
        content::blocks_to_grow(&found.head, found.bytes).filter(|_| volume.grows).map(Step::Grow),
    ];
    Some(steps.into_iter().flatten().collect())
}

#[cfg(test)]
mod tests {
    use super::super::format;
    use super::Step::*;
    use super::*;

    fn made(volume: &Volume) -> Found {
        let (file, bytes) = (tempfile::NamedTempFile::new().unwrap(), 64 << 20);
        file.as_file().set_len(bytes).unwrap();
        format::create(file.path(), volume).unwrap();
        Found { head: format::head(file.path()).unwrap(), bytes, was_adding_quotas: false }
    }

    #[test]
    fn only_zeros_are_formatted() {
        let with = |byte| Found { head: vec![byte; 4096], ..made(&DATA) };
        assert_eq!(plan(&DATA, &with(0)).unwrap(), [Create, Mount]);
        assert_eq!(plan(&DATA, &with(1)), None);
        assert_eq!(plan(&DATA, &made(&STATE)), None);
        assert_eq!(plan(&named(VolumeName::Etcd), &with(0)), None);
    }

    #[test]
    fn a_new_file_system_needs_only_a_check() {
        for volume in [STATE, DATA].into_iter().chain(VolumeName::ALL.map(named)) {
            assert_eq!(plan(&volume, &made(&volume)).unwrap(), [Check, Mount], "{volume:?}");
        }
    }

    #[test]
    fn data_gets_quotas_and_the_rest_of_its_partition() {
        let old = Found { bytes: 1 << 30, ..made(&Volume { has_quotas: false, ..DATA }) };
        assert_eq!(plan(&DATA, &old).unwrap(), [Check, AddQuotas, Mount, Grow(1 << 18)]);
        let interrupted = Found { was_adding_quotas: true, ..made(&DATA) };
        assert_eq!(plan(&DATA, &interrupted).unwrap(), [Repair, Check, AddQuotas, Mount]);
        let local = &named(VolumeName::Local);
        assert_eq!(plan(local, &Found { was_adding_quotas: true, ..made(local) }).unwrap(), [Check, Mount]);
    }
}
