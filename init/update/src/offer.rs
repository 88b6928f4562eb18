//! Decides whether a machine accepts an update, before anything is written.

use std::collections::BTreeSet;

use image_format::Digest;
use image_format::disk::{ESP, SLOT_A};
use image_format::kernel_name::{KernelName, KernelState};
use image_format::update::Header;
use jiff::Timestamp;

/// What an update must fit.
#[derive(Debug, Clone)]
pub(super) struct Machine {
    pub(super) role: String,
    pub(super) arch: String,
    /// The optional components that its config needs.
    pub(super) components: BTreeSet<String>,
    pub(super) now: Timestamp,
    pub(super) running: KernelName,
    /// The root hash of the running slot.
    pub(super) root: Digest,
    /// Whether the running kernel is signed for Secure Boot.
    pub(super) is_signed: bool,
    /// The highest generation that the machine has had.
    pub(super) highest: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("the running version is on trial: wait until the machine keeps it")]
    OnTrial,
    #[error("the update is for the role {update}, this machine has the role {machine}")]
    Role { update: String, machine: String },
    #[error("the update is for the architecture {update}, this machine has {machine}")]
    Architecture { update: String, machine: String },
    #[error(
        "the update lacks {}, which this machine's config needs: build it with `slipway build --cluster`",
        .0.join(", ")
    )]
    Components(Vec<String>),
    #[error("the update has expired on {0}: sign it again with `slipway keys sign`")]
    Expired(Timestamp),
    #[error(
        "the update is older than the system that the machine has had (generation {update}, not {highest}): to go back, \
         sign it again with `slipway keys sign`"
    )]
    Old { update: u64, highest: u64 },
    #[error("the machine runs this system already")]
    Same,
    #[error(
        "the running kernel is signed for Secure Boot, that of the update is not: build it with the key of \
         `slipway keys secure-boot`"
    )]
    Unsigned,
    #[error("the update is too large for the disk")]
    TooLarge,
}

pub(super) fn check(update: &Header, machine: &Machine) -> Result<(), Refusal> {
    if machine.running.state != KernelState::Good {
        return Err(Refusal::OnTrial);
    }
    if update.role != machine.role {
        return Err(Refusal::Role { update: update.role.clone(), machine: machine.role.clone() });
    }
    if update.arch != machine.arch {
        return Err(Refusal::Architecture { update: update.arch.clone(), machine: machine.arch.clone() });
    }
    let missing = update.components.iter().flat_map(|present| machine.components.difference(present));
    let missing: Vec<String> = missing.cloned().collect();
    if !missing.is_empty() {
        return Err(Refusal::Components(missing));
    }
    if update.expires <= machine.now {
        return Err(Refusal::Expired(update.expires));
    }
    if update.root == machine.root || update.generation == machine.running.generation {
        return Err(Refusal::Same);
    }
    let highest = machine.highest.max(machine.running.generation);
    if update.generation < highest {
        return Err(Refusal::Old { update: update.generation, highest });
    }
    if machine.is_signed && !update.is_signed {
        return Err(Refusal::Unsigned);
    }
    // The boot partition has two kernels and the boot loader.
    if update.slot > SLOT_A.bytes || update.kernel > ESP.bytes / 3 {
        return Err(Refusal::TooLarge);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine() -> Machine {
        Machine {
            role: "worker".to_owned(),
            arch: "x86-64".to_owned(),
            components: BTreeSet::new(),
            now: "2026-12-01T00:00:00Z".parse().unwrap(),
            running: KernelName { generation: 5, state: KernelState::Good },
            root: Digest::of(b"running"),
            is_signed: false,
            highest: 7,
        }
    }

    fn update() -> Header {
        Header {
            role: "worker".to_owned(),
            version: "2".to_owned(),
            arch: "x86-64".to_owned(),
            components: None,
            generation: 8,
            expires: "2027-01-01T00:00:00Z".parse().unwrap(),
            kubernetes: None,
            etcd: None,
            root: Digest::of(b"new"),
            slot: 1 << 20,
            kernel: 1 << 20,
            is_signed: false,
            index: Digest::of(b""),
        }
    }

    #[test]
    fn only_newer_updates_for_the_machine_are_accepted() {
        assert_eq!(check(&update(), &machine()), Ok(()));
        let refusal = |change: fn(&mut Header)| {
            let mut update = update();
            change(&mut update);
            check(&update, &machine()).unwrap_err()
        };
        assert!(matches!(refusal(|update| update.role = "etcd".to_owned()), Refusal::Role { .. }));
        assert!(matches!(refusal(|update| update.arch = "aarch64".to_owned()), Refusal::Architecture { .. }));
        assert!(matches!(refusal(|update| update.expires = machine().now), Refusal::Expired(_)));
        assert_eq!(refusal(|update| update.generation = 6), Refusal::Old { update: 6, highest: 7 });
        assert_eq!(refusal(|update| update.root = machine().root), Refusal::Same);
        assert_eq!(refusal(|update| update.slot = 2 << 30), Refusal::TooLarge);
    }

    #[test]
    fn an_update_that_failed_can_be_tried_again() {
        assert_eq!(check(&Header { generation: 7, ..update() }, &machine()), Ok(()));
    }

    #[test]
    fn a_machine_on_trial_keeps_the_system_to_which_it_can_return() {
        let running = KernelName { generation: 5, state: KernelState::FIRST_TRIAL };
        assert_eq!(check(&update(), &Machine { running, ..machine() }), Err(Refusal::OnTrial));
    }

    #[test]
    fn secure_boot_machines_refuse_unsigned_kernels() {
        let machine = Machine { is_signed: true, ..machine() };
        assert_eq!(check(&update(), &machine), Err(Refusal::Unsigned));
        assert_eq!(check(&Header { is_signed: true, ..update() }, &machine), Ok(()));
    }

    #[test]
    fn an_update_that_lists_its_components_must_have_those_of_the_config() {
        let names = |names: &[&str]| names.iter().map(ToString::to_string).collect::<BTreeSet<_>>();
        let machine = Machine { components: names(&["a", "b"]), ..machine() };
        let with = |components| check(&Header { components, ..update() }, &machine);
        assert_eq!(with(Some(names(&["a", "b", "c"]))), Ok(()));
        assert_eq!(with(Some(names(&["a"]))), Err(Refusal::Components(vec!["b".to_owned()])));
        assert!(with(Some(names(&[]))).is_err());
        assert_eq!(with(None), Ok(()), "an update of an earlier release");
    }
}
