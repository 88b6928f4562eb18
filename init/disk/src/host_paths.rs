//! Directories of DATA that programs and pods expect on every Linux host.

use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::Path;

use node_common::files::{self, FileError};
use node_sys::mount::{self, Options};

/// The last five are linked from the root directory, which is read-only.
const DIRECTORIES: [&str; 10] =
    ["cache", "lib/kubernetes-plugins", "log", "spool", "tmp", "data", "home", "mnt", "opt", "srv"];
/// Links and their targets.
const LINKS: [(&str, &str); 2] = [("run", "../run"), ("lock", "../run/lock")];

/// The image's CNI plugins.
const PLUGINS: &str = "/usr/lib/cni";
/// Where pods install others. /opt is a link to /var/opt.
const SHOWN: &str = "/var/opt/cni/bin";
/// Their files, and overlayfs' own directory beside them.
const INSTALLED: &str = "/var/lib/cni-plugins/installed";
const WORK: &str = "/var/lib/cni-plugins/work";

pub(super) fn prepare(var: &Path) -> Result<(), FileError> {
    for directory in DIRECTORIES {
        files::make_directory(&var.join(directory), 0o755)?;
    }
    for (name, target) in LINKS {
        let path = var.join(name);
        link(&path, target).map_err(|error| FileError::new("linking", &path, error))?;
    }
    Ok(())
}

/// Replaces a directory by a link. Its content is from an earlier boot, and only valid until a reboot.
fn link(path: &Path, target: &str) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(found) if found.is_symlink() => return Ok(()),
        Ok(_) => remove(path)?,
        Err(_) => {}
    }
    symlink(target, path)
}

/// Shows the image's CNI plugins and those that pods install in one directory. After a boot, the image's plugins are
/// complete and of its version, even if a pod has replaced or deleted one.
pub(super) fn mount_plugins() -> io::Result<()> {
    if !Path::new(PLUGINS).exists() {
        return Ok(());
    }
    for directory in [SHOWN, INSTALLED, WORK] {
        fs::create_dir_all(directory)?;
    }
    forget_replaced(Path::new(PLUGINS), Path::new(INSTALLED))?;
    let layers = format!("lowerdir={PLUGINS},upperdir={INSTALLED},workdir={WORK}");
    mount::mount("overlay", Path::new(SHOWN), "overlay", Options { no_exec: false, ..Options::DATA }, &layers)
}

/// Removes what overlayfs has stored about plugins of the image: replacements, and marks of deleted files.
fn forget_replaced(image: &Path, installed: &Path) -> io::Result<()> {
    for plugin in fs::read_dir(image)? {
        match remove(&installed.join(plugin?.file_name())) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

fn remove(path: &Path) -> io::Result<()> {
    if fs::symlink_metadata(path)?.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_directory_of_an_earlier_version_becomes_a_link() {
        let var = tempfile::tempdir().unwrap();
        fs::create_dir_all(var.path().join("run/netns")).unwrap();
        fs::write(var.path().join("run/netns/cni-1"), "").unwrap();
        for _ in ["first boot", "second boot"] {
            prepare(var.path()).unwrap();
            assert_eq!(fs::read_link(var.path().join("run")).unwrap(), Path::new("../run"));
        }
    }

    #[test]
    fn data_of_pods_stays() {
        let var = tempfile::tempdir().unwrap();
        prepare(var.path()).unwrap();
        fs::write(var.path().join("opt/x"), "x").unwrap();
        prepare(var.path()).unwrap();
        assert!(var.path().join("opt/x").exists());
    }

    #[test]
    fn plugins_of_the_image_replace_older_ones_and_those_of_others_stay() {
        let dir = tempfile::tempdir().unwrap();
        let [image, installed] = ["image", "installed"].map(|name| dir.path().join(name));
        for (directory, names) in [(&image, ["bridge", "portmap"]), (&installed, ["calico", "portmap"])] {
            fs::create_dir(directory).unwrap();
            for name in names {
                fs::write(directory.join(name), "").unwrap();
            }
        }
        forget_replaced(&image, &installed).unwrap();
        let left: Vec<_> =
            fs::read_dir(&installed).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, ["calico"]);
    }
}
