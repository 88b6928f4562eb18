//! Writes a machine's config disk: an ext4 image with the signed config, or a FAT or ISO image with it as user data.

use std::io::{self, Cursor, Write as _};
use std::path::Path;

use anyhow::{Context, Result};
use fatfs::{FileSystem, FormatVolumeOptions, FsOptions};
use image_format::iso9660;
use image_format::user_data::{NO_CLOUD, Volume};
use mkext4::sink::FileSink;
use mkext4::{FsBuilder, Meta, Options, ROOT};

/// Machines find the disk by this label.
const LABEL: &str = "slipway-config";
const FILE: &str = "machine.slipway";
/// The minimum for ext4 with a journal. The file is sparse and takes 100 KiB.
const SIZE: u64 = 16 << 20;

/// Twice the largest config.
const FAT_SIZE: usize = 2 * node_api::limits::CONFIG_BYTES_MAX;

/// Writes an image with the signed config `envelope`.
pub fn write(path: &Path, envelope: &[u8]) -> Result<()> {
    build(path, envelope).with_context(|| format!("writing the config disk {}", path.display()))
}

fn build(path: &Path, envelope: &[u8]) -> Result<()> {
    // Fixed ids and times: the same config gives the same disk.
    let mut options = Options::new(SIZE, *b"slipway-config\0\0", 0);
    options.label = Some(LABEL.to_owned());
    options.reserved_percent = 0;
    let mut builder = FsBuilder::new(options)?;
    let length = u64::try_from(envelope.len())?;
    let file = builder.file(ROOT, FILE, Meta::new(0o400, 0, 0, (0, 0)), length)?;
    let layout = builder.seal()?;
    let mut sink = FileSink::create(path, layout.image_len())?;
    let mut writer = layout.writer(&mut sink)?;
    if length > 0 {
        writer.fill(file, &mut Cursor::new(envelope))?;
    }
    writer.finish()?;
    Ok(())
}

/// A NoCloud or ConfigDrive volume with the signed config `envelope`.
pub fn with_user_data(kind: Volume, machine: &str, envelope: &[u8]) -> io::Result<Vec<u8>> {
    let mut image = vec![0; FAT_SIZE];
    let mut label = [b' '; 11];
    label.as_mut_slice().write_all(kind.label.to_ascii_uppercase().as_bytes())?;
    fatfs::format_volume(Cursor::new(&mut image), FormatVolumeOptions::new().volume_label(label))?;
    let volume = FileSystem::new(Cursor::new(&mut image), FsOptions::new())?;
    let meta_data = meta_data(machine);
    for (path, bytes) in [(kind.user_data, envelope), (kind.meta_data, meta_data.as_bytes())] {
        let mut names = path.split('/');
        let file = names.next_back().unwrap_or(path);
        let directory = names.try_fold(volume.root_dir(), |parent, name| parent.create_dir(name))?;
        directory.create_file(file)?.write_all(bytes)?;
    }
    volume.unmount()?;
    Ok(image)
}

/// A NoCloud volume for a CD drive, with the signed config `envelope`.
pub fn iso(machine: &str, envelope: &[u8]) -> io::Result<Vec<u8>> {
    let Volume { label, user_data, meta_data: name } = NO_CLOUD;
    iso9660::volume(label, &[(user_data, envelope), (name, meta_data(machine).as_bytes())])
}

/// Machines do not read it, but both formats require it.
fn meta_data(machine: &str) -> String {
    serde_json::json!({ "instance-id": machine, "uuid": machine }).to_string()
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::process::Command;

    use super::*;

    #[test]
    fn the_config_is_on_a_disk_with_the_label() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config.img");
        let envelope = vec![b'x'; 20_000];
        write(&path, &envelope).unwrap();
        let disk = ext4_view::Ext4::load(Box::new(std::fs::read(&path).unwrap())).unwrap();
        assert_eq!(disk.label().to_str(), Ok(LABEL));
        assert_eq!(disk.read("/machine.slipway").unwrap(), envelope);
    }

    #[test]
    fn the_file_system_is_clean_by_e2fsck() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config.img");
        write(&path, b"slipway-config 1\n").unwrap();
        match Command::new("/sbin/e2fsck").arg("-fn").arg(&path).output() {
            Ok(output) => assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout)),
            Err(error) => _ = writeln!(std::io::stdout(), "\nSKIPPED: no e2fsck here: {error}"),
        }
    }

    #[test]
    fn the_same_config_gives_the_same_disk() {
        let directory = tempfile::tempdir().unwrap();
        let disks = ["a", "b"].map(|name| {
            let path = directory.path().join(name);
            write(&path, b"config").unwrap();
            std::fs::read(path).unwrap()
        });
        assert!(disks[0] == disks[1]);
    }
}
