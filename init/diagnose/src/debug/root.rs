//! The root directory of a debug container: its image in memory, and the machine below `/host`.

use std::fs;
use std::io::{self, Read};
use std::path::{Component, Path};
use std::thread;

use node_common::memory;
use node_sys::container;
use node_sys::mount::{self, Options};

const ROOT: &str = "/run/slipway/debug/root";
/// Prefix of the entries by which a layer deletes files of lower ones.
const WHITEOUT: &str = ".wh.";
const OPAQUE: &str = ".wh..opq";
/// Room for the files that the container writes.
const SPARE_BYTES: u64 = 64 << 20;

/// Unpacks the layers, and makes them the root of this thread. They vanish with the thread and its processes.
pub(super) fn enter(input: &mut (impl Read + Send), layers: &[u64]) -> io::Result<()> {
    let (root, free) = (Path::new(ROOT), memory::available()?);
    let needed = layers.iter().sum::<u64>().saturating_add(SPARE_BYTES);
    if needed > free {
        let (needed, free) = (needed >> 20, free >> 20);
        return Err(io::Error::other(format!("it needs {needed} MiB of memory, and {free} MiB are free")));
    }
    fs::create_dir_all(root)?;
    container::unshare_mounts()?;
    mount::mount(
        "debug",
        root,
        "tmpfs",
        Options::default(),
        &format!("mode=0755,size={}", needed.max(free / 2)),
    )?;
    let names = ["resolv.conf", "hosts"].map(|name| Path::new("/etc").join(name));
    let names = names.map(|path| (fs::read(&path).unwrap_or_default(), path));
    // Inside the new root, links of the image work, and cannot lead to the machine's files.
    let fill = || {
        container::change_root(root)?;
        for bytes in layers {
            let mut layer = input.by_ref().take(*bytes);
            unpack(&mut layer, Path::new("/"))?;
            io::copy(&mut layer, &mut io::sink())?;
        }
        for directory in ["/host", "/dev", "/proc", "/sys"] {
            remove(Path::new(directory)).and_then(|()| fs::create_dir(directory))?;
        }
        ["/etc", "/tmp"].iter().try_for_each(fs::create_dir_all)?;
        names.iter().try_for_each(|(bytes, path)| remove(path).and_then(|()| fs::write(path, bytes)))
    };
    thread::scope(|scope| scope.spawn(fill).join())
        .map_err(|_| io::Error::other("unpacking has panicked"))??;
    for (source, target) in [("/", "host"), ("/dev", "dev"), ("/proc", "proc"), ("/sys", "sys")] {
        container::bind_all(Path::new(source), &root.join(target))?;
    }
    container::change_root(root)
}

fn unpack(layer: impl Read, root: &Path) -> io::Result<()> {
    let mut archive = tar::Archive::new(layer);
    archive.set_preserve_permissions(true);
    for entry in archive.entries()? {
        let mut entry = entry?;
        let named = entry.path()?.into_owned();
        let parts = named.components().filter(|part| matches!(part, Component::Normal(_)));
        let path = root.join(parts.collect::<std::path::PathBuf>());
        let (Some(directory), Some(name)) = (path.parent(), path.file_name()) else { continue };
        match name.to_string_lossy().strip_prefix(WHITEOUT) {
            // Tools write it before the other entries of its directory.
            Some(OPAQUE) => remove(directory).and_then(|()| fs::create_dir_all(directory))?,
            Some(deleted) => remove(&directory.join(deleted))?,
            None if entry.header().entry_type().is_dir() && path.is_dir() => {}
            None => remove(&path).and_then(|()| entry.unpack_in(root)).map(drop)?,
        }
    }
    Ok(())
}

fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layer(files: &[(&str, &str)]) -> Vec<u8> {
        let mut archive = tar::Builder::new(Vec::new());
        for (path, text) in files {
            let mut header = tar::Header::new_gnu();
            header.set_size(text.len() as u64);
            header.set_mode(0o644);
            archive.append_data(&mut header, path, text.as_bytes()).unwrap();
        }
        archive.into_inner().unwrap()
    }

    #[test]
    fn upper_layers_replace_and_delete_files() {
        let root = tempfile::tempdir().unwrap();
        let lower = layer(&[("a", "old"), ("gone", ""), ("d/old", ""), ("was-directory/x", "")]);
        let upper = layer(&[
            ("a", "new"),
            (".wh.gone", ""),
            ("d/.wh..wh..opq", ""),
            ("d/new", ""),
            ("was-directory", ""),
        ]);
        [lower, upper].iter().for_each(|layer| unpack(&layer[..], root.path()).unwrap());
        assert_eq!(fs::read_to_string(root.path().join("a")).unwrap(), "new");
        let is_file =
            ["gone", "d/old", "d/new", "was-directory"].map(|name| root.path().join(name).is_file());
        assert_eq!(is_file, [false, false, true, true]);
    }
}
