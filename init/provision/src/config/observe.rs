//! Reads configs, keys and the machine's identity for `choice`. Every read has a size limit.
//!
//! Config disks are not mounted: their file systems are read without unsafe code.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use ext4_view::Ext4;
use machine_config::admission::Binding;
use node_api::limits::CONFIG_BYTES_MAX;
use node_common::files::{self, FileError};
use node_common::{disks, paths};
use trust::envelope::PublicKey;

use super::choice::{Candidate, Source};
use super::{ConfigAgentError, user_data};

/// The label of a config disk.
const LABEL: &[u8; 16] = b"slipway-config\0\0";
/// The config's path on the disk.
const FILE: &str = "/machine.slipway";
/// Largest envelope.
const ENVELOPE_MAX: u64 = CONFIG_BYTES_MAX as u64;
/// Largest public key and binding.
const SMALL_MAX: u64 = 4 * 1024;
/// Offset of the ext4 superblock.
const SUPERBLOCK: u64 = 1024;

/// Reads the `*.pub` files in `directory`, which images of a release lack.
pub(super) fn trusted_keys(directory: &Path) -> Result<Vec<PublicKey>, ConfigAgentError> {
    let listing = |source| FileError::new("listing", directory, source);
    let mut keys = Vec::new();
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(keys),
        entries => entries.map_err(listing)?,
    };
    for entry in entries {
        let path = entry.map_err(listing)?.path();
        if path.extension().is_some_and(|extension| extension == "pub") {
            let text = files::read_text(&path, SMALL_MAX)?;
            let key = PublicKey::parse(&text)
                .map_err(|source| ConfigAgentError::Key { path: path.display().to_string(), source })?;
            keys.push(key);
        }
    }
    Ok(keys)
}

/// Reads the config that was accepted last, or that came over the network.
pub(super) fn in_file(path: &Path, source: Source) -> Option<Candidate> {
    match files::read(path, ENVELOPE_MAX) {
        Ok(bytes) => Some(Candidate { source, bytes: Ok(bytes) }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => Some(Candidate { source, bytes: Err(error.to_string()) }),
    }
}

/// Reads the configs from outside the machine: on disks, and from the network.
pub(super) fn offered() -> Vec<Candidate> {
    let mut candidates = on_disks(Path::new("/sys/class/block"), Path::new("/dev"));
    candidates.extend(
        [paths::ENROLLED, paths::REENROLLED]
            .iter()
            .filter_map(|path| in_file(path.as_ref(), Source::Enrolment)),
    );
    candidates
}

/// Lists the partitions with this name. `class` is /sys/class/block.
pub(super) fn partitions(class: &Path, name: &str) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(class) else { return Vec::new() };
    let paths = entries.flatten().map(|entry| entry.path());
    let named = paths.filter(|path| disks::partition_name(path).as_deref() == Some(name));
    named.map(|path| disks::node(&path)).collect()
}

/// Reads the configs on all config disks. `class` is /sys/class/block, `dev` is /dev.
pub(super) fn on_disks(class: &Path, dev: &Path) -> Vec<Candidate> {
    // Without block devices there is no directory.
    let Ok(entries) = fs::read_dir(class) else { return Vec::new() };
    let mut names: Vec<String> =
        entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok()).collect();
    names.retain(|name| disks::is_local(&class.join(name)));
    names.sort();
    names.iter().filter_map(|name| on_disk(&dev.join(name))).collect()
}

fn on_disk(device: &Path) -> Option<Candidate> {
    let file = File::open(device).ok()?;
    let bytes = if is_labelled(&file) { read_envelope(file) } else { user_data::read(&file, ENVELOPE_MAX)? };
    Some(Candidate { source: Source::Disk(device.display().to_string()), bytes })
}

/// Checks the magic number and the volume name in the ext4 superblock.
fn is_labelled(file: &File) -> bool {
    let mut superblock = [0; 136];
    if file.read_exact_at(&mut superblock, SUPERBLOCK).is_err() {
        return false;
    }
    superblock.get(56..58) == Some(&[0x53, 0xEF]) && superblock.get(120..136) == Some(LABEL)
}

/// Reads the stored config and the binding from an unmounted STATE partition.
pub(super) fn in_state(partition: &Path) -> Option<(Candidate, Binding)> {
    let state = Ext4::load(Box::new(File::open(partition).ok()?)).ok()?;
    let read = |path: &str, limit: u64| {
        let path = path.strip_prefix("/state")?;
        state.metadata(path).ok().filter(|found| found.len() <= limit)?;
        state.read(path).ok()
    };
    let binding = String::from_utf8(read(paths::BINDING, SMALL_MAX)?).ok()?;
    let envelope = read(paths::ACCEPTED, ENVELOPE_MAX)?;
    Some((Candidate { source: Source::Stored, bytes: Ok(envelope) }, toml::from_str(&binding).ok()?))
}

fn read_envelope(file: File) -> Result<Vec<u8>, String> {
    let fs = Ext4::load(Box::new(file)).map_err(|error| error.to_string())?;
    let found = fs.metadata(FILE).map_err(|error| format!("looking for {FILE}: {error}"))?;
    if found.len() > ENVELOPE_MAX {
        return Err(format!("{FILE} has {} bytes, {ENVELOPE_MAX} at most", found.len()));
    }
    fs.read(FILE).map_err(|error| format!("reading {FILE}: {error}"))
}

/// Lists the MAC addresses of all NICs. `class` is /sys/class/net.
pub(crate) fn macs(class: &Path) -> Vec<String> {
    let Ok(entries) = fs::read_dir(class) else { return Vec::new() };
    let mut macs: Vec<String> = entries
        .flatten()
        // All NICs of a bond have the same `address`.
        .flat_map(|entry| ["address", "bonding_slave/perm_hwaddr"].map(|name| entry.path().join(name)))
        .filter_map(|path| fs::read_to_string(path).ok())
        .map(|mac| mac.trim().to_lowercase())
        .filter(|mac| !mac.is_empty() && mac != "00:00:00:00:00:00")
        .collect();
    macs.sort();
    macs.dedup();
    macs
}

/// Reads the machine's binding; there is none on the first boot.
///
/// The binding has a file of its own, so that it holds even if a new image does not trust the stored config's key.
/// If it is unreadable, the machine accepts no config: it could join another cluster.
pub(super) fn binding(path: &Path) -> Result<Option<Binding>, ConfigAgentError> {
    match files::read_text(path, SMALL_MAX) {
        Ok(text) => toml::from_str(&text)
            .map(Some)
            .map_err(|source| ConfigAgentError::Binding { path: path.display().to_string(), source }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error.into()),
    }
}

pub(super) fn bind(path: &Path, to: &Binding) -> Result<(), ConfigAgentError> {
    files::replace(path, toml::to_string(to)?.as_bytes(), 0o600)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::process::Command;

    use super::*;

    /// Makes an ext4 image with `label` and a `/machine.slipway`. Returns `None` without mke2fs.
    fn image(dir: &Path, label: &str, envelope: Option<&[u8]>) -> Option<()> {
        let tree = dir.join("tree");
        fs::create_dir_all(&tree).unwrap();
        if let Some(envelope) = envelope {
            fs::write(tree.join("machine.slipway"), envelope).unwrap();
        }
        let made = Command::new("mke2fs")
            .args(["-q", "-t", "ext4", "-L", label, "-d"])
            .arg(&tree)
            .arg(dir.join("disk"))
            .arg("4M")
            .status();
        match made {
            Ok(status) => {
                assert!(status.success());
                Some(())
            }
            Err(_) => {
                let _ = writeln!(std::io::stdout(), "\nSKIPPED: mke2fs is not installed");
                None
            }
        }
    }

    fn found(dir: &Path) -> Vec<Candidate> {
        let class = dir.join("class");
        fs::create_dir_all(class.join("disk")).unwrap();
        fs::create_dir_all(class.join("gone")).unwrap();
        on_disks(&class, dir)
    }

    #[test]
    fn a_config_disk_is_found_by_its_label() {
        let dir = tempfile::tempdir().unwrap();
        if image(dir.path(), "slipway-config", Some(b"envelope")).is_none() {
            return;
        }
        let candidates = found(dir.path());
        assert_eq!(candidates.len(), 1);
        assert_eq!(candidates[0].bytes.as_deref(), Ok(&b"envelope"[..]));
    }

    #[test]
    fn a_disk_with_another_label_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        if image(dir.path(), "slipway-data", Some(b"envelope")).is_some() {
            assert!(found(dir.path()).is_empty());
        }
    }

    #[test]
    fn a_config_disk_with_a_missing_or_huge_file_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        if image(dir.path(), "slipway-config", None).is_none() {
            return;
        }
        assert!(found(dir.path())[0].bytes.as_ref().unwrap_err().contains("/machine.slipway"));
        let huge = vec![b'x'; CONFIG_BYTES_MAX + 1];
        image(dir.path(), "slipway-config", Some(&huge));
        assert!(found(dir.path())[0].bytes.as_ref().is_err_and(|error| error.contains("1048576 at most")));
    }

    #[test]
    fn a_damaged_config_disk_causes_no_panic() {
        let dir = tempfile::tempdir().unwrap();
        if image(dir.path(), "slipway-config", Some(b"envelope")).is_none() {
            return;
        }
        let path = dir.path().join("disk");
        let good = fs::read(&path).unwrap();
        for at in (1024..64 * 1024).step_by(97) {
            let mut bad = good.clone();
            bad[at] ^= 0xFF;
            fs::write(&path, bad).unwrap();
            for candidate in found(dir.path()) {
                assert!(candidate.bytes.map_or(0, |bytes| bytes.len()) <= CONFIG_BYTES_MAX);
            }
        }
    }

    #[test]
    fn a_binding_survives_a_round_trip() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("binding.toml");
        assert!(binding(&path).unwrap().is_none());
        let to = Binding {
            cluster: "demo".parse().unwrap(),
            cluster_id: "abcdefgh".parse().unwrap(),
            machine: "w1".parse().unwrap(),
            serial: 7,
        };
        bind(&path, &to).unwrap();
        assert_eq!(binding(&path).unwrap(), Some(to));
        fs::write(&path, "cluster = \"demo\"").unwrap();
        assert!(binding(&path).is_err());
    }

    #[test]
    fn only_pub_files_are_read_as_keys() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(trusted_keys(&dir.path().join("none")).unwrap(), []);
        fs::write(dir.path().join("README"), "not a key").unwrap();
        fs::write(dir.path().join("a.pub"), "RWQf6LRCGA9i53mlYecO4IzT51TGPpvWucNSCh1CBM0QTaLn73Y7GFO3\n")
            .unwrap();
        assert_eq!(trusted_keys(dir.path()).unwrap().len(), 1);
        fs::write(dir.path().join("b.pub"), "rubbish").unwrap();
        assert!(matches!(trusted_keys(dir.path()), Err(ConfigAgentError::Key { .. })));
    }
}
