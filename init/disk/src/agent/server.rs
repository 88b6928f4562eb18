//! Answers the node API's requests: list disks, clear or adopt one, reset the machine.

use std::io::{self, BufReader};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::thread::{self, Thread};
use std::time::Duration;

use image_format::disk::{DISK_BYTES, ESP};
use image_format::medium;
use node_api::limits::STALLED_WITHIN;
use node_common::disk_requests::{DiskContent, DisksRequest, Identity};
use node_common::{disks, paths, socket};
use serde::Serialize;
use trust::disk_secret::DiskSecret;

use crate::choice::Disk;
use crate::content::Reset;
use crate::{Host, host};
use crate::{observe, own_disk, reset, wipe};

const IN_USE_PAUSE: Duration = Duration::from_secs(1);

/// One client at a time: the list of disks waits while a disk is being cleared.
pub(super) fn serve(host: &Host, listener: &UnixListener, watcher: &Thread) {
    socket::serve(listener, STALLED_WITHIN, &mut |client| answer(host, &client, watcher))
}

fn answer(host: &Host, client: &UnixStream, watcher: &Thread) -> io::Result<()> {
    match socket::receive(&mut BufReader::new(client))? {
        DisksRequest::List => reply(client, &Ok(list(host))),
        DisksRequest::StoreConfig => {
            watcher.unpark();
            reply(client, &super::layers::store_config().map_err(|error| error.to_string()))
        }
        DisksRequest::Wipe(identity) => reply(client, &wipe_disk(&identity)),
        DisksRequest::Adopt { disk, secret } => {
            let adopt =
                |disk| own_disk::adopt(disk, secret.map(DiskSecret)).map_err(|error| error.to_string());
            reply(client, &find(&observe::list_disks(), &disk).and_then(adopt))
        }
        DisksRequest::Reset { keep_data, power_off } => {
            let ordered = reset::order(Reset { keep_data, power_off });
            reply(client, &ordered.map_err(|error| error.to_string()))
        }
    }
}

fn reply<T: Serialize>(client: &UnixStream, outcome: &Result<T, String>) -> io::Result<()> {
    socket::send(client, outcome)
}

fn list(host: &Host) -> Vec<DiskContent> {
    let mut found = observe::list_disks();
    observe::find_owners(host, &mut found, None);
    let shown = |disk: &Disk| DiskContent {
        disk: disk.identity(),
        holds: disk.holds(),
        user: observe::user(&observe::sysfs(&disk.path)),
    };
    found.iter().map(shown).collect()
}

fn wipe_disk(identity: &Identity) -> Result<(), String> {
    let disks = observe::list_disks();
    let disk = find(&disks, identity)?;
    if let Some(user) = observe::opener(&observe::sysfs(&disk.path)) {
        // The config agent looks at all disks from time to time.
        thread::sleep(IN_USE_PAUSE);
        if observe::opener(&observe::sysfs(&disk.path)).is_some() {
            return Err(format!("{} is in use: {user}", disk.path.display()));
        }
    }
    wipe::wipe(disk).map_err(|error| error.to_string())
}

/// Finds the disk that the operator has confirmed. Names change when disks are plugged in.
fn find<'a>(disks: &'a [Disk], identity: &Identity) -> Result<&'a Disk, String> {
    let named = disks.iter().find(|disk| disk.identity().name == identity.name);
    let named = named.ok_or_else(|| format!("there is no disk {} that can be written to", identity.name))?;
    if named.identity() != *identity {
        return Err(format!("{} is another disk now: look at slipway disks again", identity.name));
    }
    Ok(named)
}

/// Why a machine that runs from a medium cannot install the system, although its config says so.
pub(super) fn cannot_install() -> Option<String> {
    if !Path::new(paths::MEDIUM).join(medium::SLOT).exists() || !host::config().ok()?.install {
        return None;
    }
    let state = disks::below(Path::new("/state")).ok()??;
    let disk = disks::disk_of(&state)?;
    if disks::partition(disk, ESP.name).ok()?.is_some() {
        return None;
    }
    let bytes = observe::list_disks().into_iter().find(|found| found.path == disks::node(disk))?.bytes;
    Some(no_room(&disks::node(disk), bytes))
}

fn no_room(disk: &Path, bytes: u64) -> String {
    let disk = disk.display();
    // Rounded down for the disk, and up for the installation.
    let tenths = |bytes: u64| bytes.saturating_mul(10) >> 30;
    let text = |tenths: u64| match tenths % 10 {
        0 => format!("{} GiB", tenths / 10),
        rest => format!("{}.{rest} GiB", tenths / 10),
    };
    if bytes < DISK_BYTES {
        let (has, needs) = (text(tenths(bytes)), text(tenths(DISK_BYTES).saturating_add(1)));
        return format!(
            "cannot install: {disk} has {has}, an installation needs {needs}; the machine runs from its medium"
        );
    }
    format!(
        "cannot install: {disk} was partitioned without space for the system; slipway reset partitions it again"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::choice::tests::disk;
    use crate::content::Content;

    #[test]
    fn only_the_confirmed_disk_is_found() {
        let disks = [disk("a", Content::Blank), disk("b", Content::Blank)];
        let identity = disks[1].identity();
        assert_eq!(find(&disks, &identity), Ok(&disks[1]));
        for other in [
            Identity { serial: "S-a".to_owned(), ..identity.clone() },
            Identity { bytes: 1, ..identity.clone() },
            Identity { model: "other".to_owned(), ..identity.clone() },
        ] {
            assert!(find(&disks, &other).unwrap_err().contains("b is another disk now"));
        }
        assert!(
            find(&disks, &Identity { name: "c".to_owned(), ..identity }).unwrap_err().contains("no disk c")
        );
    }

    #[test]
    fn a_disk_that_is_too_small_for_an_installation_is_named_with_both_sizes() {
        let text = no_room(Path::new("/dev/vda"), 2 << 30);
        assert!(text.contains("/dev/vda has 2 GiB, an installation needs 2.9 GiB"), "{text}");
        assert!(no_room(Path::new("/dev/vda"), 8 << 30).contains("without space"));
    }
}
