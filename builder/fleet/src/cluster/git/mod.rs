//! A cluster's directory in git. Secrets and configs are encrypted, and each clone makes its own credentials.
//!
//! Configs are stored, not derived: they must be the bytes that machines have, whichever `slipway` has made them.

mod archive;

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context as _, Result};
use images::profile::Catalog;
use jiff::Timestamp;
use sha2::{Digest as _, Sha256};

use super::create::{write_admin, write_description, write_inventory};
use super::directory::{self, ENCRYPTED_SECRETS, MACHINES};
use super::history::History;
use super::node_api::Inventory;
use super::private_file::{self, Readers};
use super::{Plan, Secrets, age_file, passwords};

const ARCHIVE: &str = "machines.tar.zst.age";
/// The description with its files, as the configs have it, but without passwords. A review without secrets compares with it.
pub const APPLIED: &str = ".applied";
/// In `machines/`: the digest of the encrypted files that the configs and credentials belong to.
const STAMP: &str = ".unpacked";

const IGNORED: &str = "\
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
";

pub fn is_encrypted(directory: &Path) -> bool {
    directory.join(ENCRYPTED_SECRETS).exists()
}

/// Whether git has brought files that [`unpack`] has not seen.
pub fn is_stale(directory: &Path) -> bool {
    let unpacked = || fs::read_to_string(directory.join(MACHINES).join(STAMP)).ok();
    is_encrypted(directory) && directory.join(ARCHIVE).exists() && unpacked() != digest(directory).ok()
}

/// Changes with the encrypted files.
pub fn digest(directory: &Path) -> Result<String> {
    let mut digest = Sha256::new();
    for path in [ENCRYPTED_SECRETS, ARCHIVE].map(|name| directory.join(name)) {
        digest.update(fs::read(&path).with_context(|| format!("reading {}", path.display()))?);
    }
    Ok(format!("{:x}", digest.finalize()))
}

fn write_stamp(directory: &Path) -> Result<()> {
    private_file::write(&directory.join(MACHINES).join(STAMP), digest(directory)?.as_bytes(), Readers::Owner)
}

/// Writes the configs and their description into the files that git keeps.
pub fn save(directory: &Path, secrets: &Secrets, plan: &Plan, text: &str) -> Result<()> {
    let (applied, new) = (directory.join(APPLIED), directory.join(".applied.new"));
    remove(&new)?;
    write_description(&new, plan, &passwords::remove(text)?)?;
    remove(&applied)?;
    rename(&new, &applied)?;
    age_file::update(&directory.join(ARCHIVE), &pack(directory)?, &secrets.recipients)?;
    write_stamp(directory)
}

/// Encrypts secrets and configs to the present recipients.
pub fn encrypt(directory: &Path, secrets: &Secrets, is_first: bool) -> Result<()> {
    let removes_plain = is_first && directory.join(directory::SECRETS).exists();
    // Both files exist after an interrupted first run, but the plain file may also be a foreign copy.
    if removes_plain && is_encrypted(directory) {
        directory::check_plain_secrets(directory, secrets)?;
    }
    age_file::write(&directory.join(ARCHIVE), &pack(directory)?, &secrets.recipients)?;
    directory::write_secrets(directory, secrets)?;
    write_stamp(directory)?;
    if removes_plain {
        directory::remove_plain_secrets(directory, secrets)?;
    }
    Ok(())
}

/// Lets git see the files without secrets.
pub fn write_ignored(directory: &Path) -> Result<()> {
    let path = directory.join(".gitignore");
    let before = fs::read_to_string(&path).unwrap_or_default();
    let own = before.lines().filter(|line| *line != "*" && IGNORED.lines().all(|ours| ours != *line));
    let text: String = IGNORED.lines().chain(own).map(|line| format!("{line}\n")).collect();
    private_file::write(&path, text.as_bytes(), Readers::Everybody)
}

fn pack(directory: &Path) -> Result<Vec<u8>> {
    let machines = directory.join(MACHINES);
    let packed = archive::read(&machines).and_then(|files| archive::pack(&files));
    packed.with_context(|| format!("packing {}", machines.display()))
}

/// Makes configs and credentials after a clone or a pull. Does nothing in other directories.
pub fn unpack_if_stale(directory: &Path, catalog: &Catalog) -> Result<()> {
    if is_stale(directory) { unpack(directory, catalog) } else { Ok(()) }
}

pub fn unpack(directory: &Path, catalog: &Catalog) -> Result<()> {
    let (secrets, path) = (directory::read_secrets(directory)?, directory.join(ARCHIVE));
    let plan = directory::read_plan(&directory.join(APPLIED), catalog)?;
    let files =
        archive::unpack(&age_file::read(&path)?).with_context(|| format!("reading {}", path.display()))?;
    if archive::read(&directory.join(MACHINES)).ok().as_ref() != Some(&files) {
        replace_configs(directory, &files)?;
    }
    write_admin(directory, &plan, &secrets, Timestamp::now())?;
    let mut leaving = directory::read_any_configs(directory)?;
    leaving.retain(|name, _| !plan.has(name));
    write_inventory(directory, &Inventory::of(&plan).with(leaving.into_values()))?;
    write_stamp(directory)
}

/// Configs of a change that was never committed are set aside: they may have the only copy of a new key.
fn replace_configs(directory: &Path, files: &archive::Files) -> Result<()> {
    let (machines, new) = (directory.join(MACHINES), directory.join("machines.new"));
    remove(&new)?;
    private_file::make_directory(&new)?;
    files.iter().try_for_each(|(name, bytes)| private_file::write(&new.join(name), bytes, Readers::Owner))?;
    if machines.exists() && !History::read(&machines)?.is_part_of(&History::read(&new)?) {
        let kept = directory.join(format!("machines.before-{}", Timestamp::now().as_second()));
        rename(&machines, &kept)?;
        tracing::warn!("git lacks configs that this clone has made: they are now in {}", kept.display());
    }
    remove(&machines)?;
    rename(&new, &machines)
}

fn rename(from: &Path, to: &Path) -> Result<()> {
    fs::rename(from, to).with_context(|| format!("moving {}", from.display()))
}

fn remove(directory: &Path) -> Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        outcome => outcome.with_context(|| format!("removing {}", directory.display())),
    }
}
