//! Encrypts the volumes of a machine that was plain, and keeps their files. Each step can be repeated after a power cut.
//!
//! STATE goes first, by an encrypted copy on DATA. It then names the volumes that are still plain, and has their journals.
//! So nobody can make an encrypted machine accept a plain volume.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::Path;

use ext4_view::Ext4;
use machine_config::PlainConfig;
use machine_config::volumes::VolumeName;
use node_common::{files, paths};

use super::Keys;
use super::cryptsetup::Cryptsetup;
use crate::early::Early;
use crate::record::Record;
use crate::system_disks::{SystemDisks, Task};
use crate::volume::{self, DATA, STATE, Volume};
use crate::{StorageError, apply, content, device, format, migrate};

const PLAIN: &str = "/state/plain-volumes";
/// At /var, logd would keep DATA busy.
pub(crate) const HIDDEN_DATA: Volume = Volume { target: "/run/slipway/storage/data", ..DATA };
const COPY: &str = "encrypted-state";
const COPY_JOURNAL: &str = "/run/slipway/storage/journal";

/// Unmounts the plain STATE, makes its copy, and stores the keys. If the copy fails, the machine stays plain.
pub(crate) fn begin(
    config: &PlainConfig,
    text: String,
    state: &Path,
    data: &Path,
    early: &mut Early,
) -> Result<(), StorageError> {
    let mut record = Record {
        config: text,
        is_in_use: Path::new(paths::ACCEPTED).exists(),
        ..SystemDisks::load()?.record.unwrap_or_default()
    };
    early.go_online(&record);
    // A conversion that stops at a bad sector leaves a volume half encrypted.
    let is_readable = [(STATE, state), (DATA, data)]
        .iter()
        .try_for_each(|(volume, lower)| read_all(volume, lower, &mut |text| early.status(text)));
    if let Err(error) = is_readable {
        return stay_plain(&error).and_then(|()| apply::unmount(&STATE));
    }
    early.status("encrypting /state");
    migrate::allow()?;
    let named = VolumeName::ALL.into_iter().filter(|name| config.volumes.get(*name).is_some());
    named.map(volume::named).chain([DATA]).try_for_each(|volume| mark_as_plain(&volume))?;
    files::make_directory(HIDDEN_DATA.target.as_ref(), 0o700)?;
    if let Err(error) = apply::mount(&HIDDEN_DATA, data) {
        return stay_plain(&error).and_then(|()| apply::unmount(&STATE));
    }
    apply::unmount(&STATE)?;
    let keys = Keys::generate(config).and_then(|keys| write_copy(state).map(|()| keys));
    apply::unmount(&HIDDEN_DATA)?;
    match keys.and_then(|keys| read_copy(data, COPY, &mut io::sink()).map(|()| keys)) {
        Ok(keys) => {
            record.keys = Some(Keys { state_is_on_data: true, ..keys });
            SystemDisks::change(|disks| disks.record = Some(record))
        }
        Err(error) => super::forget().and_then(|()| stay_plain(&error)),
    }
}

fn stay_plain(error: &StorageError) -> Result<(), StorageError> {
    SystemDisks::change(|disks| {
        drop(disks.problems.insert(Task::Encrypt, format!("the disks stay plain: {error}")))
    })
}

fn write_copy(state: &Path) -> Result<(), StorageError> {
    let copy = &Path::new(HIDDEN_DATA.target).join(COPY);
    let secret = super::secret()?.ok_or_else(|| StorageError::Keys("the secret is gone".to_owned()))?;
    files::replace(copy, b"", 0o600)?;
    File::open(state)
        .and_then(|mut state| io::copy(&mut state, &mut File::create(copy)?))
        .map_err(device("copying /state to", DATA.target.as_ref()))?;
    let cryptsetup = Cryptsetup::new(copy, COPY_JOURNAL.as_ref(), &secret, STATE.label)?;
    cryptsetup.begin()?;
    cryptsetup.finish(&mut |_| ())?;
    Ok(files::remove(COPY_JOURNAL.as_ref()).map(drop)?)
}

/// Without a mount: anybody can set the flag in the record, and plant a file system.
pub(crate) fn read_copy(data: &Path, name: &str, to: &mut impl Write) -> Result<(), StorageError> {
    let mut read = || {
        let file =
            Ext4::load(Box::new(File::open(data)?)).and_then(|data| data.open(format!("/{name}").as_str()));
        io::copy(&mut file.map_err(io::Error::other)?, to)?;
        to.flush()
    };
    read().map_err(device("copying /state from", data))
}

/// Overwrites STATE with its encrypted copy, if the record says so.
pub(crate) fn restore_state(state: &Path, data: &Path) -> Result<(), StorageError> {
    if Keys::change(|keys| keys.state_is_on_data)? == Some(true) {
        let file = File::options().write(true).open(state).map_err(device("opening", state))?;
        read_copy(data, COPY, &mut BufWriter::with_capacity(1 << 20, file))?;
        format::sync(state)?;
        Keys::change(|keys| keys.state_is_on_data = false)?;
    }
    Ok(())
}

pub(crate) fn remove_copy() -> Result<(), StorageError> {
    Ok(files::remove(&Path::new(DATA.target).join(COPY)).map(drop)?)
}

/// Encrypts a volume that STATE names as plain.
pub(crate) fn finish(
    volume: &Volume,
    lower: &Path,
    status: &mut dyn FnMut(&str),
) -> Result<(), StorageError> {
    let mark = Path::new(PLAIN).join(volume.label);
    let Some(secret) = super::secret()?.filter(|_| mark.exists()) else { return Ok(()) };
    let journal = mark.with_extension("journal");
    let cryptsetup = Cryptsetup::new(lower, &journal, &secret, volume.label)?;
    if !journal.exists() {
        if content::ext(&format::head(lower)?).is_none_or(|ext| ext.label != volume.label) {
            return Err(StorageError::Occupied { path: lower.to_owned(), label: volume.label });
        }
        cryptsetup.begin()?;
    }
    cryptsetup.finish(&mut |percent| status(&format!("encrypting {}: {percent} %", volume.target)))?;
    mark_as_done(volume)
}

/// Reads a plain volume once. If that fails, no conversion may begin.
pub(crate) fn read_all(
    volume: &Volume,
    lower: &Path,
    status: &mut dyn FnMut(&str),
) -> Result<(), StorageError> {
    let mut shown = None;
    format::read_all(lower, &mut |percent| {
        if shown.replace(percent / 10) != Some(percent / 10) {
            status(&format!("checking the sectors of {}: {percent} %", volume.target));
        }
    })
}

/// Whether STATE names the volume as plain, and its conversion has not begun.
pub(crate) fn is_untouched(volume: &Volume) -> bool {
    let mark = Path::new(PLAIN).join(volume.label);
    mark.exists() && !mark.with_extension("journal").exists()
}

pub(crate) fn mark_as_plain(volume: &Volume) -> Result<(), StorageError> {
    Ok(files::replace(&Path::new(PLAIN).join(volume.label), b"", 0o600).map(drop)?)
}

pub(crate) fn mark_as_done(volume: &Volume) -> Result<(), StorageError> {
    let mark = Path::new(PLAIN).join(volume.label);
    if mark.exists() {
        fs::remove_file(&mark)
            .and_then(|()| File::open(PLAIN)?.sync_all())
            .map_err(device("removing", &mark))?;
        files::remove(&mark.with_extension("journal"))?;
    }
    Ok(())
}
