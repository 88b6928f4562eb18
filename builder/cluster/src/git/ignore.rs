//! Keeps credentials out of git, inside and outside a cluster's directory.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result};

use super::{add_lines, is_encrypted, read_optional};
use crate::private_file::{self, Readers};

const FILE: &str = ".gitignore";
const IN_CLUSTER: &str = "\
# These have secrets. slipway cluster unpack makes them in each clone.
/machines/
/machines.*/
/.applied.new/
/node-api/
*.kubeconfig
/secrets.toml
/format-0/
/lab
# Config disks and snapshots of etcd.
*-config.img
*-config.iso
*.db
# Credentials of jobs, user data, and leftovers of interrupted commands.
node-api/
*.slipway
*.user-data
*.db.part
.tmp??????
";

/// Lets git see the files without secrets.
pub fn write_ignored(directory: &Path) -> Result<()> {
    let path = directory.join(FILE);
    let before = read_optional(&path)?;
    let own = before.lines().filter(|line| *line != "*" && IN_CLUSTER.lines().all(|ours| ours != *line));
    let text: String = IN_CLUSTER.lines().chain(own).map(|line| format!("{line}\n")).collect();
    private_file::write(&path, text.as_bytes(), Readers::Everybody)
}

/// Whether [`write_ignored`] has run.
pub(super) fn is_written(directory: &Path) -> bool {
    fs::read_to_string(directory.join(FILE)).is_ok_and(|text| text.lines().all(|line| line != "*"))
}

/// For a directory that has only secrets. The rule moves with it, also into a later repository.
pub fn ignore_directory(directory: &Path) -> Result<()> {
    add_lines(&directory.join(FILE), ["*"])
}

/// Call it before writing a secret to a path that the user has chosen. Does nothing outside repositories and encrypted
/// clusters.
pub fn ignore_file(path: &Path) -> Result<()> {
    ignore(path, |pattern| pattern)
}

/// As [`ignore_file`], for a name that may contain a date or a counter. One rule covers all names with other digits.
pub fn ignore_series(path: &Path) -> Result<()> {
    ignore(path, |pattern| pattern.replace(|c: char| c.is_ascii_digit(), "[0-9]"))
}

fn ignore(path: &Path, widen: fn(String) -> String) -> Result<()> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Ok(()) };
    let parent = if parent == Path::new("") { Path::new(".") } else { parent };
    let directory = fs::create_dir_all(parent).and_then(|()| parent.canonicalize());
    let directory = directory.with_context(|| format!("making the directory of {}", path.display()))?;
    if !directory.ancestors().any(|above| above.join(".git").exists() || is_encrypted(above)) {
        return Ok(());
    }
    let asked = Command::new("git").args(["check-ignore", "--"]).arg(name).current_dir(&directory).output();
    if asked.is_ok_and(|answer| answer.status.success()) {
        return Ok(());
    }
    let escape = |c| r"\*?[ ".contains(c).then_some('\\').into_iter().chain([c]);
    let name: String = name.to_string_lossy().chars().flat_map(escape).collect();
    add_lines(&directory.join(FILE), [format!("/{}", widen(name))])
}
