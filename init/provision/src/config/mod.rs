//! The config agent: finds, checks and stores the machine config.
//!
//! Every later service waits for it, so it reports on the console why it refuses a config.

mod choice;
mod configs;
mod early;
mod errors;
mod iso9660;
mod live;
mod member;
mod network_trial;
mod observe;
mod offer;
mod record;
mod task;
mod trial;
pub mod user_data;
mod verdict;

use std::fmt;
use std::path::Path;

use choice::{Candidate, Choice, Source, choose};
use disk::record::Record;
pub(crate) use early::must_encrypt_first;
use image_format::disk::STATE;
use jiff::Timestamp;
use machine_config::MachineConfig;
use machine_config::admission::{Binding, MachineContext};
use node_common::files::FileError;
use node_common::image::{Image, ImageError};
use node_common::{disks, paths};
pub(crate) use observe::macs;
use runtime::restart::RestartError;
pub use task::run;
use trust::envelope::{BadPublicKey, PublicKey, signer, verify};

#[derive(Debug, thiserror::Error)]
pub enum ConfigAgentError {
    #[error(transparent)]
    Image(#[from] ImageError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error("reading {path}: {source}")]
    Key { path: String, source: BadPublicKey },
    #[error("reading {path}: {source}")]
    Binding { path: String, source: toml::de::Error },
    #[error("encoding the config: {0}")]
    Encode(#[from] toml::ser::Error),
    #[error(transparent)]
    Restart(#[from] RestartError),
    #[error("asking PID 1: {0}")]
    Health(String),
    #[error("using {} as the identity of this member: {}", paths::MEMBER_IDENTITY, .0)]
    Identity(String),
}

/// Returns the keys that may sign updates, on a machine with a config.
pub fn trusted_keys() -> Result<Vec<PublicKey>, ConfigAgentError> {
    let built_in = observe::trusted_keys(Path::new(paths::TRUSTED_KEYS))?;
    let stored = observe::in_file(Path::new(paths::ACCEPTED), Source::Stored);
    Ok(choice::trusted_keys(&built_in, stored.as_slice()))
}

/// Returns the stored config, also with settings that this version does not know.
pub fn stored() -> Result<toml::Table, String> {
    let path = Path::new(paths::ACCEPTED);
    let reading = |error: &dyn fmt::Display| format!("reading {}: {error}", path.display());
    let Some(Candidate { bytes, .. }) = observe::in_file(path, Source::Stored) else {
        return Ok(toml::Table::new());
    };
    let bytes = bytes.map_err(|error| reading(&error))?;
    let config =
        signer(&bytes).and_then(|signer| verify(&bytes, &[signer])).map_err(|error| reading(&error))?;
    toml::from_slice(config.payload()).map_err(|error| reading(&error.message()))
}

/// Returns the config that a new machine will accept, before STATE exists.
pub fn new_config() -> Option<MachineConfig> {
    accepted(observe::offered(), None)
}

/// Returns the machine that an unmounted STATE partition belongs to, and whether it is this one: the machine of the config
/// `new`, or else any whose config this machine accepts.
pub fn owner(partition: &Path, new: Option<&MachineConfig>) -> Option<(Binding, bool)> {
    let sysfs = std::fs::canonicalize(Path::new("/sys/class/block").join(partition.file_name()?)).ok()?;
    let disk = disks::node(disks::disk_of(&sysfs)?);
    if disk::is_reset(&disk) {
        return None;
    }
    let (binding, is_acceptable) = match Record::load(&disk).ok().flatten().filter(|record| record.is_in_use)
    {
        // STATE may be encrypted, or not rebuilt yet.
        Some(record) => {
            let header = record.config()?.header;
            let has_nic =
                header.mac.as_ref().is_none_or(|mac| macs(Path::new("/sys/class/net")).contains(mac));
            (Binding::of(&header), has_nic && Image::load(Path::new(paths::IMAGE)).ok()?.role == header.role)
        }
        None => {
            let (stored, binding) = observe::in_state(partition)?;
            (binding.clone(), accepted(vec![stored], Some(binding)).is_some())
        }
    };
    let is_own = match new {
        Some(MachineConfig { header, .. }) => {
            (&header.cluster_id, &header.machine) == (&binding.cluster_id, &binding.machine)
        }
        None => is_acceptable,
    };
    Some((binding, is_own))
}

/// Whether the machine has a config already, on any disk.
pub(crate) fn exists() -> bool {
    new_config().is_some()
        || observe::partitions(Path::new("/sys/class/block"), STATE.name)
            .iter()
            .any(|partition| owner(partition, None).is_some_and(|(_, is_own)| is_own))
}

pub fn is_on_a_disk() -> bool {
    observe::on_disks(Path::new("/sys/class/block"), Path::new("/dev"))
        .iter()
        .any(|found| found.bytes.is_ok())
}

/// Whether any config is attached or enrolled, even an invalid one.
pub(crate) fn is_offered() -> bool {
    !observe::offered().is_empty()
}

/// Checks a config from the network, before STATE exists.
pub fn check(envelope: &[u8]) -> Result<MachineConfig, String> {
    let candidate = Candidate { source: Source::Enrolment, bytes: Ok(envelope.to_vec()) };
    let choice = decide(vec![candidate], None).map_err(|error| error.to_string())?;
    choice
        .accepted
        .map(|it| it.config)
        .ok_or_else(|| choice.refused.iter().map(|(_, reason)| reason.to_string()).collect())
}

fn accepted(candidates: Vec<Candidate>, bound_to: Option<Binding>) -> Option<MachineConfig> {
    Some(decide(candidates, bound_to).ok()?.accepted?.config)
}

fn decide(candidates: Vec<Candidate>, bound_to: Option<Binding>) -> Result<Choice, ConfigAgentError> {
    let image = Image::load(Path::new(paths::IMAGE))?;
    let trusted = observe::trusted_keys(Path::new(paths::TRUSTED_KEYS))?;
    let machine = MachineContext {
        role: image.role,
        macs: observe::macs(Path::new("/sys/class/net")),
        bound_to,
        now: Timestamp::now().max(image.built),
        clock_is_synchronised: false,
    };
    Ok(choose(candidates, &trusted, &machine))
}
