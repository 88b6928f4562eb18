//! A cluster's directory in git. Secrets and configs are encrypted, and each clone makes its own credentials.
//!
//! Configs are stored, not derived: they must be the bytes that machines have, whichever `slipway` has made them.

mod archive;
mod ignore;
pub mod operators;

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use images::profile::Catalog;
use jiff::Timestamp;
use sha2::{Digest as _, Sha256};

pub use self::ignore::{ignore_directory, ignore_file, ignore_series, write_ignored};
use super::age_file::Recipients;
use super::create::{write_admin, write_description, write_inventory};
use super::directory::{self, ENCRYPTED_SECRETS, MACHINES};
use super::history::History;
use super::node_api::Inventory;
use super::private_file::{self, Readers};
use super::update::Configs;
use super::{Plan, Secrets, age_file, passwords};

const ARCHIVE: &str = "machines.tar.zst.age";
/// The description with its files, as the configs have it, but without passwords. A review without secrets compares with it.
pub const APPLIED: &str = ".applied";
/// In `machines/`: the digest of the encrypted files that the configs and credentials belong to.
const STAMP: &str = ".unpacked";

pub fn is_encrypted(directory: &Path) -> bool {
    directory.join(ENCRYPTED_SECRETS).exists()
}

/// Whether the first `slipway cluster encrypt` has run to its end.
pub fn is_set_up(directory: &Path) -> bool {
    is_encrypted(directory) && directory.join(APPLIED).exists() && ignore::is_written(directory)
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
    // Directories of Slipway 0.3 lack some rules, and the list.
    if ignore::is_written(directory) {
        write_ignored(directory)?;
    }
    operators::record(directory, &secrets.recipients, &secrets.recipients)?;
    write_archive(directory, &secrets.recipients)?;
    write_stamp(directory)
}

/// Encrypts secrets and configs to the present recipients.
pub fn encrypt(directory: &Path, secrets: &Secrets, is_first: bool) -> Result<()> {
    let removes_plain = is_first && directory.join(directory::SECRETS).exists();
    // Both files exist after an interrupted first run, but the plain file may also be a foreign copy.
    if removes_plain && is_encrypted(directory) {
        directory::check_plain_secrets(directory, secrets)?;
    }
    check_origin(secrets, &directory::read_any_configs(directory)?)?;
    operators::record(directory, &directory::read_secrets(directory)?.recipients, &secrets.recipients)?;
    write_archive(directory, &secrets.recipients)?;
    directory::write_secrets(directory, secrets)?;
    operators::remember_removals(directory)?;
    write_stamp(directory)?;
    if removes_plain {
        directory::remove_plain_secrets(directory, secrets)?;
    }
    Ok(())
}

/// Leaves the archive alone if it has these configs and recipients.
fn write_archive(directory: &Path, recipients: &Recipients) -> Result<()> {
    let machines = directory.join(MACHINES);
    let packed = archive::read(&machines).and_then(|files| archive::pack(&files));
    let mut packed = packed.with_context(|| format!("packing {}", machines.display()))?;
    packed.extend(archive::trailer(recipients));
    age_file::update(&directory.join(ARCHIVE), &packed, recipients)
}

/// Encrypts again what a merge, a revert or an interrupted command has left open to a removed operator.
fn enforce_removals(directory: &Path) -> Result<()> {
    // `serve` needs no key in an unpacked clone, and often runs as another user.
    if !is_encrypted(directory) || !age_file::may_have_key() || operators::removed_keys(directory)?.is_empty()
    {
        return Ok(());
    }
    if let Err(error) = age_file::own_recipients() {
        tracing::warn!(
            "not checking that removed operators cannot decrypt {}: {error:#}",
            directory.display()
        );
        return Ok(());
    }
    let (secrets, stored) = (directory::read_secrets(directory)?, directory::read_stored_secrets(directory)?);
    let trailer = archive::trailer(&secrets.recipients);
    if secrets == stored && age_file::read(&directory.join(ARCHIVE)).is_ok_and(|it| it.ends_with(&trailer)) {
        return operators::remember_removals(directory);
    }
    encrypt(directory, &secrets, false)?;
    tracing::warn!(
        "the files in {} may have been open to a removed operator, and are now encrypted only to {}: commit and push them",
        directory.display(),
        Vec::from_iter(secrets.recipients.into_keys()).join(", ")
    );
    Ok(())
}

/// Anybody can encrypt made-up secrets to the operators, and list their own key in them. They must not get the configs,
/// so the secrets have to prove that their author knew the cluster's keys.
pub fn check_origin(secrets: &Secrets, configs: &Configs) -> Result<()> {
    if secrets.recipients.is_empty() {
        return Ok(());
    }
    ensure!(!configs.is_empty(), "{ARCHIVE} has no configs: see who changed it with git log");
    let planes = configs.values().filter_map(|config| config.parts.control_plane.as_ref());
    let mut keys = planes.flat_map(|plane| plane.encryption_key.all());
    ensure!(
        keys.all(|key| secrets.encryption_key.all().contains(key)),
        "{ENCRYPTED_SECRETS} lacks a key that the configs have, so it is older than they are or not of this cluster: \
         see who changed it with git log"
    );
    Ok(())
}

/// Makes configs and credentials after a clone or a pull. Does nothing in other directories.
pub fn unpack_if_stale(directory: &Path, catalog: &Catalog) -> Result<()> {
    if is_stale(directory) { unpack(directory, catalog) } else { enforce_removals(directory) }
}

pub fn unpack(directory: &Path, catalog: &Catalog) -> Result<()> {
    let (secrets, path) = (directory::read_secrets(directory)?, directory.join(ARCHIVE));
    let plan = directory::read_plan(&directory.join(APPLIED), catalog)?;
    let files =
        archive::unpack(&age_file::read(&path)?).with_context(|| format!("reading {}", path.display()))?;
    if archive::read(&directory.join(MACHINES)).ok().as_ref() != Some(&files) {
        replace_configs(directory, &files)?;
    }
    let configs = directory::read_any_configs(directory)?;
    check_origin(&secrets, &configs)?;
    write_admin(directory, &plan, &secrets, Timestamp::now())?;
    let leaving = configs.into_values().filter(|config| !plan.has(&config.header.machine));
    write_inventory(directory, &Inventory::of(&plan).with(leaving))?;
    write_stamp(directory)?;
    enforce_removals(directory)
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

/// Empty if there is no such file.
fn read_optional(path: &Path) -> Result<String> {
    // A link from git could lead to a secret, which `add_lines` would copy into the repository.
    ensure!(!path.is_symlink(), "{} is a symbolic link: replace it by a file", path.display());
    match fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        text => text.with_context(|| format!("reading {}", path.display())),
    }
}

/// Appends the lines that a file lacks.
fn add_lines(path: &Path, lines: impl IntoIterator<Item = impl Into<String>>) -> Result<()> {
    let mut all: Vec<String> = read_optional(path)?.lines().map(str::to_owned).collect();
    let missing: Vec<String> = lines.into_iter().map(Into::into).filter(|line| !all.contains(line)).collect();
    if missing.is_empty() {
        return Ok(());
    }
    all.extend(missing);
    private_file::write(path, (all.join("\n") + "\n").as_bytes(), Readers::Everybody)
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
