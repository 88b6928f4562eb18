//! Chooses one of the available configs. Pure.

use std::fmt;

use jiff::Timestamp;
use machine_config::MachineConfig;
use machine_config::admission::{MachineContext, Refusal, admit};
use machine_config::newer::{self, Ignore};
use runtime::machine::brief;
use trust::envelope::{EnvelopeError, PublicKey, signer, verify};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    /// The config in STATE, which the machine has accepted before.
    Stored,
    /// A config disk, by its device node.
    Disk(String),
    /// `slipway serve`, over the network.
    Enrolment,
    /// `slipway cluster apply`.
    NodeApi,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stored => f.write_str("the stored config"),
            Self::Disk(device) => write!(f, "the config on {device}"),
            Self::Enrolment => f.write_str("the config from the network"),
            Self::NodeApi => f.write_str("the config from the node API"),
        }
    }
}

#[derive(Debug, Clone)]
pub(super) struct Candidate {
    pub source: Source,
    /// The envelope, or why it is unreadable.
    pub bytes: Result<Vec<u8>, String>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Accepted {
    pub source: Source,
    pub envelope: Vec<u8>,
    pub payload: Vec<u8>,
    pub config: MachineConfig,
    /// Settings that only newer images know.
    pub ignored: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Refused {
    #[error("{0}")]
    Unreadable(String),
    #[error(transparent)]
    Envelope(#[from] EnvelopeError),
    #[error("the payload is not UTF-8")]
    Encoding,
    #[error("{0}")]
    Schema(String),
    #[error(transparent)]
    Admission(#[from] Refusal),
    #[error("serial {0} is already used by a different config: sign this one with a higher serial")]
    SerialTaken(u64),
}

impl Refused {
    /// Normal after `slipway cluster apply`: the machine's disk still has its first config.
    pub(super) fn is_superseded(&self) -> bool {
        matches!(self, Self::Admission(Refusal::Superseded { .. }))
    }
}

#[derive(Debug, Default)]
pub(super) struct Choice {
    pub accepted: Option<Accepted>,
    pub refused: Vec<(Source, Refused)>,
}

/// Returns the keys that may sign configs and updates.
///
/// Images of a release have no built-in keys: there, the signer of the first config is the only one that the machine
/// trusts afterwards.
pub(super) fn trusted_keys(built_in: &[PublicKey], candidates: &[Candidate]) -> Vec<PublicKey> {
    if !built_in.is_empty() {
        return built_in.to_vec();
    }
    let stored = candidates.iter().filter(|candidate| candidate.source == Source::Stored);
    stored.filter_map(|stored| signer(stored.bytes.as_ref().ok()?).ok()).collect()
}

/// Picks the valid config with the highest serial; the stored one wins a tie.
pub(super) fn choose(candidates: Vec<Candidate>, built_in: &[PublicKey], machine: &MachineContext) -> Choice {
    let trusted = trusted_keys(built_in, &candidates);
    let mut choice = Choice::default();
    let mut valid = Vec::new();
    for candidate in candidates {
        let source = candidate.source.clone();
        match check(candidate, &trusted, machine) {
            Ok(accepted) => valid.push(accepted),
            Err(reason) => choice.refused.push((source, reason)),
        }
    }
    // `Source` orders the stored config before all others.
    valid.sort_by(|a, b| {
        b.config.header.serial.cmp(&a.config.header.serial).then_with(|| a.source.cmp(&b.source))
    });
    let mut valid = valid.into_iter();
    choice.accepted = valid.next();
    if let Some(accepted) = &choice.accepted {
        let serial = accepted.config.header.serial;
        for other in
            valid.filter(|other| other.config.header.serial == serial && other.payload != accepted.payload)
        {
            choice.refused.push((other.source, Refused::SerialTaken(serial)));
        }
    }
    choice
}

fn check(candidate: Candidate, trusted: &[PublicKey], machine: &MachineContext) -> Result<Accepted, Refused> {
    let envelope = candidate.bytes.map_err(Refused::Unreadable)?;
    let verified = match trusted {
        [] => verify(&envelope, &[signer(&envelope)?])?,
        trusted => verify(&envelope, trusted)?,
    };
    let text = std::str::from_utf8(verified.payload()).map_err(|_| Refused::Encoding)?;
    // After a failed upgrade, the stored config may be one that only the newer image can read in full.
    let ignore = if candidate.source == Source::Stored { Ignore::Unreadable } else { Ignore::Unknown };
    let parsed = newer::parse(text, ignore).map_err(|error| Refused::Schema(brief(&error, text)));
    let (config, ignored) = parsed?;
    match admit(&config, machine) {
        // `admit` ignores the dates of the config that the machine is bound to. After a power cut between the two
        // writes, the binding is older than the stored config.
        Err(Refusal::NotYetValid { .. } | Refusal::Expired { .. }) if candidate.source == Source::Stored => {}
        outcome => outcome?,
    }
    let payload = verified.payload().to_vec();
    Ok(Accepted { source: candidate.source, payload, envelope, config, ignored })
}

/// The message for the console, if the operator should do something.
pub(super) fn problem(choice: &Choice, now: Timestamp) -> Option<String> {
    let mut problems: Vec<String> = choice
        .refused
        .iter()
        .filter(|(_, reason)| choice.accepted.is_none() || !reason.is_superseded())
        .map(|(source, reason)| format!("{source} is refused: {reason}"))
        .collect();
    if let Some(Accepted { ignored, .. }) = &choice.accepted
        && !ignored.is_empty()
    {
        let settings = ignored.join(", ");
        problems
            .push(format!("this image is older than its config and does not use: {settings}; upgrade it"));
    }
    match &choice.accepted {
        Some(Accepted { config, .. }) if config.header.expires < now => problems.push(format!(
            "this machine's config expired at {}: it stays in use, but could not be installed again",
            config.header.expires
        )),
        Some(_) => {}
        None if problems.is_empty() => problems.push(
            "waiting for a config: no disk with the ext4 label slipway-config and a file machine.slipway is attached, and no \
             cidata or config-2 volume has that file as its user data"
                .to_owned(),
        ),
        None => problems.push("waiting for another config".to_owned()),
    }
    (!problems.is_empty()).then(|| problems.join("; "))
}

#[cfg(test)]
mod tests;
