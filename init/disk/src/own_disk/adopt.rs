//! Takes over a volume of an earlier installation, with its data.

use machine_config::volumes::VolumeName;
use node_api::reply::Adoption;
use node_common::files;
use trust::disk_secret::DiskSecret;

use super::choice::Record;
use super::{RECORDS, load, save};
use crate::choice::Disk;
use crate::content::{self, Content};
use crate::encryption::{self, convert, luks};
use crate::system_disks::{self, SystemDisks};
use crate::{StorageError, format, host, layout, select, volume};

/// Without the `secret` of an encrypted volume, the reply has that secret sealed for the recovery key.
pub(crate) fn adopt(disk: &Disk, secret: Option<DiskSecret>) -> Result<Adoption, StorageError> {
    let refusal = |why: &str| StorageError::Adopt(format!("{} {why}", disk.path.display()));
    let name = VolumeName::ALL.into_iter().find_map(|name| match disk.content {
        Content::Volume(label, guid) if label == name.label() => Some((name, guid)),
        _ => None,
    });
    let (name, guid) = name.ok_or_else(|| refusal(&format!("holds {}, and no volume", disk.content)))?;
    let (volume, config) = (&volume::named(name), host::config().map_err(StorageError::Adopt)?);
    let selector = config.volumes.get(name).filter(|selector| select::matches(selector, disk));
    let selector =
        selector.ok_or_else(|| refusal(&format!("is not the disk that `volumes.{name}` selects")))?;
    if SystemDisks::load()?.lacks_data().is_some() {
        return Err(refusal("cannot be adopted without /var"));
    }
    files::make_directory(RECORDS.as_ref(), 0o700)?;
    let _lock = system_disks::lock(RECORDS.as_ref())?;
    let adopted = Adoption { volume: name.to_string(), sealed_secret: None };
    match load(name)? {
        Some(own) if own.guid == guid => return Ok(adopted),
        Some(_) => {
            return Err(refusal(&format!("cannot replace the volume {name} that the machine has already")));
        }
        None => {}
    }

    let (lower, is_encrypting) =
        (layout::of_volume(&disk.path, volume.label)?, encryption::secret()?.is_some());
    let is_readable = |device| {
        Ok::<_, StorageError>(content::ext(&format::head(device)?).is_some_and(|it| it.label == volume.label))
    };
    let secret = match (is_readable(&lower.device)?, secret) {
        (true, _) if is_encrypting => convert::mark_as_plain(volume).map(|()| None)?,
        (true, _) => None,
        (false, _) if lower.header == 0 => {
            return Err(refusal("has neither a file system nor a LUKS2 header"));
        }
        (false, _) if !is_encrypting => {
            return Err(refusal("is encrypted: give the machine `disk-encryption` first"));
        }
        (false, None) => {
            let sealed = luks::wrapped_secret(&lower)?.ok_or_else(|| refusal("has lost its LUKS2 header"))?;
            return Ok(Adoption { sealed_secret: Some(sealed.0), ..adopted });
        }
        (false, Some(secret)) => {
            let device = encryption::open_with(volume, &lower, &secret)?;
            let fits = is_readable(&device);
            encryption::close(volume)?;
            if !fits? {
                return Err(StorageError::Undecryptable(volume.label));
            }
            convert::mark_as_done(volume).map(|()| Some(secret))?
        }
    };
    save(name, &Record { selector: selector.clone(), guid, is_formatted: true, secret }).map(|()| adopted)
}
