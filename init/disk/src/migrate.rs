//! Gives disks with data the headers of md and LUKS2. The file system of DATA is neither moved nor rewritten.
//!
//! 1. A smaller copy of STATE goes to DATA. Until the next step, the disk is unchanged otherwise.
//! 2. The record gets the second layout, and names the disk with the data.
//! 3. The partition table changes, and the headers are written. After a power cut, the record makes this step start again.
//! 4. The copy replaces STATE. A flag in the record repeats this step, too.
//!
//! A disk that has the second layout needs only steps 2 and 3, when it gains a mirror or encryption.

use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use node_common::files;
use runtime::health;
use sha2::{Digest as _, Sha256};

use crate::early::Early;
use crate::encryption::{self, convert};
use crate::layout::{self, Lower, SMALL_STATE, Version};
use crate::mirror::{self, Raid};
use crate::record::Record;
use crate::system_disks::{SystemDisks, Task};
use crate::volume::{DATA, STATE};
use crate::{Host, StorageError, apply, device, disk_guid, early_config, format, layers, wipe};

/// Exists once `slipway status` has said that the next boot migrates.
const ANNOUNCED: &str = "/state/migrate-disks";
const COPY: &str = "small-state";

/// What decides whether this boot migrates.
#[derive(Debug, Clone, Copy)]
struct Facts {
    gains_mirror: bool,
    is_announced: bool,
    /// No disk of a mirror is away or being rebuilt.
    is_whole: bool,
}

fn is_due(record: &Record, facts: Facts) -> bool {
    match (record.version, &record.raid) {
        (Version::First, _) if record.has_layers() => facts.is_announced,
        (_, None) => facts.gains_mirror,
        // A disk that is away could not rejoin the new arrays.
        (_, Some(raid)) => record.keys.is_some() && !raid.has_luks_header && facts.is_whole,
    }
}

/// Whether the disks have layers in the formats of 0.3.0, and can migrate.
fn is_pending(disks: &SystemDisks) -> bool {
    disks.record.as_ref().is_some_and(|it| it.version == Version::First && it.has_layers())
        && disks.paths().all(layout::is_changeable)
}

/// Returns the text for `slipway status`, once the running version has proved itself.
pub(crate) fn announce(host: &Host, disks: &SystemDisks) -> Result<Option<String>, StorageError> {
    let is_up = || health::services().is_ok_and(|services| services.iter().all(health::is_ready));
    let is_proven = || disks.paths().take(1).all(host.has_passed_trial) && is_up();
    if !is_pending(disks) || !(Path::new(ANNOUNCED).exists() || is_proven()) {
        return Ok(None);
    }
    allow()?;
    Ok(Some("the next boot migrates the disks to LUKS2 or md RAID, which ends rollbacks to 0.3.0".to_owned()))
}

pub(crate) fn allow() -> Result<(), StorageError> {
    Ok(files::replace(ANNOUNCED.as_ref(), b"", 0o600).map(drop)?)
}

/// Needs STATE mounted. Returns true if the layers have changed: they are closed then.
pub(crate) fn run([state, data]: &[Lower; 2], early: &mut Early) -> Result<bool, StorageError> {
    let (Some((config, text)), disks) = (early_config::load(), SystemDisks::load()?) else {
        return Ok(false);
    };
    let mut record = Record { config: text, ..disks.record.clone().unwrap_or_default() };
    let Some(first) = disks.paths().next() else { return Ok(false) };
    let facts = Facts {
        gains_mirror: config.mirror.is_some() && layers::can_mirror(first),
        is_announced: Path::new(ANNOUNCED).exists(),
        is_whole: config.mirror.is_none() || mirror::is_whole(),
    };
    let is_first = record.version == Version::First;
    if !is_due(&record, facts)
        || !layout::is_changeable(first)
        || is_first && !(early.host.has_passed_trial)(first)
    {
        return Ok(false);
    }
    early.status("migrating its disks");
    let is_mirrored = facts.gains_mirror || record.is_mirrored();
    let prepared = if is_mirrored { mirror::load_driver() } else { Ok(()) };
    if let Err(error) = prepared.and_then(|()| if is_first { copy_state(state, data) } else { Ok(()) }) {
        let problem = format!("the disks keep their format: {error}");
        SystemDisks::change(|disks| disks.problems.insert(Task::Migrate, problem))?;
        return Ok(true);
    }
    let data_bytes = format::size(&data.device)?.saturating_sub(data.header);
    let paths = mirror::prepare_for_new_arrays()?;
    layers::close()?;
    if is_mirrored {
        let new = Raid::new(data_bytes, record.keys.is_some())?;
        let joining = record.raid.as_ref().and_then(|raid| raid.joining);
        record.raid = Some(Raid { id: record.mirror_id().unwrap_or(new.id), joining, ..new });
    }
    let others = mirror::others(&paths, &mut record);
    (record.version, record.dm_raid, record.small_state_is_on_data) = (Version::Second, None, is_first);
    record.serial = record.serial.saturating_add(2);
    record.headers_from = paths.iter().flatten().next().map(|path| disk_guid(path)).transpose()?;
    // With this record, a stale disk is rebuilt instead of looking like another mirror.
    for path in others {
        record.store(&path).unwrap_or_else(|error| tracing::warn!(%error, "marking a stale disk"));
    }
    write_headers(&mut record, paths.each_ref().map(Option::as_deref)).map(|()| true)
}

/// Steps 2 and 3. Two `disks` must have the same data. The LUKS2 headers follow when the machine has its config.
pub(crate) fn write_headers(record: &mut Record, disks: [Option<&Path>; 2]) -> Result<(), StorageError> {
    let all = || disks.into_iter().flatten();
    let members = all().map(disk_guid).collect::<Result<Vec<_>, _>>()?;
    record.headers_from = members.first().copied();
    if let Some(raid) = &mut record.raid {
        // The superblocks of an interrupted attempt must not count.
        (raid.uuid, raid.members) = (crate::random_uuid()?, members);
    }
    // The second disk gives up its claim to the data first.
    all().rev().try_for_each(|disk| record.store(disk))?;
    all().try_for_each(|disk| {
        layout::set(disk, Version::Second).and_then(|()| layout::clear_headroom(disk))
    })?;
    record.raid.iter().try_for_each(|raid| mirror::create(raid, disks))?;
    record.headers_from = None;
    all().try_for_each(|disk| record.store(disk))
}

/// Step 1.
fn copy_state(state: &Lower, data: &Lower) -> Result<(), StorageError> {
    let (data, copy) = (&encryption::open(&DATA, data)?, &Path::new(convert::HIDDEN_DATA.target).join(COPY));
    files::make_directory(convert::HIDDEN_DATA.target.as_ref(), 0o700)?;
    apply::mount(&convert::HIDDEN_DATA, data)?;
    apply::unmount(&STATE)?;
    let written = encryption::open(&STATE, state).and_then(|state| write_copy(&state, copy));
    apply::unmount(&convert::HIDDEN_DATA)?;
    let (written, mut found) = (written?, Sha256::new());
    convert::read_copy(data, COPY, &mut found)?;
    match found.finalize()[..] == written {
        true => Ok(()),
        false => Err(device("checking the copy of /state on", data)(io::ErrorKind::InvalidData.into())),
    }
}

/// Returns the digest of the copy.
fn write_copy(state: &Path, copy: &Path) -> Result<[u8; 32], StorageError> {
    files::replace(copy, b"", 0o600)?;
    let open = || File::options().read(true).write(true).open(copy);
    File::open(state)
        .and_then(|mut state| io::copy(&mut state, &mut open()?))
        .map_err(device("copying /state to", DATA.target.as_ref()))?;
    format::shrink(copy, SMALL_STATE)?;
    // Writing each block again fills the holes that resize2fs may have left.
    let finish = |file: File| {
        let (mut block, mut digest) = (vec![0; 1 << 20], Sha256::new());
        file.set_len(SMALL_STATE)?;
        for at in (0..SMALL_STATE).step_by(block.len()) {
            file.read_exact_at(&mut block, at).and_then(|()| file.write_all_at(&block, at))?;
            digest.update(&block);
        }
        file.sync_all().map(|()| digest.finalize().into())
    };
    open().and_then(finish).map_err(device("writing", copy))
}

/// Step 4, if the record asks for it. `state` is decrypted.
pub(crate) fn restore_state(state: &Path, data: &Lower) -> Result<(), StorageError> {
    if SystemDisks::load()?.record.is_some_and(|record| record.small_state_is_on_data) {
        let file = File::options().write(true).open(state).map_err(device("opening", state))?;
        let mut writer = BufWriter::with_capacity(1 << 20, file);
        convert::read_copy(&encryption::open(&DATA, data)?, COPY, &mut writer)?;
        writer.flush().and_then(|()| writer.get_ref().sync_all()).map_err(device("writing", state))?;
        SystemDisks::change(|disks| {
            disks.record.iter_mut().for_each(|it| it.small_state_is_on_data = false)
        })?;
    }
    Ok(())
}

/// The copy has the machine's secrets, and a reset does not overwrite DATA.
pub(crate) fn remove_copy() -> Result<(), StorageError> {
    let copy = &Path::new(DATA.target).join(COPY);
    let mut file = match File::options().write(true).open(copy) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        file => file.map_err(device("opening", copy))?,
    };
    let length = file.metadata().map_err(device("reading", copy))?.len();
    wipe::zero(&mut file, 0..length).and_then(|()| file.sync_all()).map_err(device("clearing", copy))?;
    Ok(files::remove(copy).map(drop)?)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use ext4_view::Ext4;

    use super::*;
    use crate::mirror::DmRaid;

    #[test]
    fn a_mirror_of_the_last_release_waits_for_the_announcement() {
        let facts = Facts { gains_mirror: true, is_announced: false, is_whole: true };
        let old = Record { dm_raid: Some(DmRaid::default()), ..Record::default() };
        assert!(!is_due(&old, facts) && is_due(&old, Facts { is_announced: true, ..facts }));
        assert!(is_due(&Record::default(), facts));
        assert!(!is_due(&Record::default(), Facts { gains_mirror: false, is_announced: true, ..facts }));
        let done = Record { version: Version::Second, raid: Raid::new(1, false).ok(), ..Record::default() };
        assert!(!is_due(&done, Facts { is_announced: true, ..facts }));
    }

    #[test]
    fn the_small_state_has_the_files_of_the_large_one() {
        let directory = tempfile::tempdir().unwrap();
        let [files, state, copy] = &["files", "state", "copy"].map(|name| directory.path().join(name));
        let contents = Vec::from_iter((0..45_u32 << 20).map(|at| (at % 251) as u8));
        fs::create_dir(files).and_then(|()| fs::write(files.join("large"), &contents)).unwrap();
        File::create(state).unwrap().set_len(64 << 20).unwrap();
        format::run(
            "/usr/sbin/mke2fs",
            &["-qt", "ext4", "-T", "small", "-m", "0", "-d", files.to_str().unwrap()],
            state,
            0,
        )
        .unwrap();
        let digest = write_copy(state, copy).unwrap();
        let bytes = fs::read(copy).unwrap();
        assert_eq!((bytes.len() as u64, &Sha256::digest(&bytes)[..]), (SMALL_STATE, &digest[..]));
        assert!(Ext4::load(Box::new(bytes)).unwrap().read("/large").unwrap() == contents);
    }
}
