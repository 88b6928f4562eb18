//! Sends a config only to machines with an approved code, and tells them which disk an operator has chosen.

use std::borrow::Cow;
use std::collections::BTreeMap;

use trust::enrolment::{Code, Disk, DiskRequest, Request};

use crate::machine::{Identity, Machine, Machines};

/// Codes that wait for approval. More can only come from an attacker.
const WAITING_MAX: usize = 256;

#[derive(Debug, Default)]
pub struct Enrolments {
    /// Approved codes and their machines. An approval is for one machine, so that its key cannot get another's config.
    approved: BTreeMap<Code, Option<String>>,
    /// Codes that machines show now.
    waiting: BTreeMap<Code, String>,
    /// Disks that operators have chosen, by machine.
    disks: BTreeMap<String, Disk>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Decision<'a> {
    UnknownMachine(Identity),
    Wait {
        machine: Cow<'a, Machine>,
        code: Code,
        /// The code was not reported before.
        is_new: bool,
    },
    /// The config of this machine may be encrypted to its key.
    Give(Cow<'a, Machine>),
}

impl Enrolments {
    pub fn request<'a>(&mut self, request: &Request, machines: &'a Machines) -> Decision<'a> {
        let client = identity(request);
        let Some(machine) = machines.find(&client) else { return Decision::UnknownMachine(client) };
        let code = request.key.code();
        match self.approved.get_mut(&code) {
            Some(approved) => {
                if approved.get_or_insert_with(|| machine.name.clone()) != &machine.name {
                    return Decision::UnknownMachine(client);
                }
                self.waiting.remove(&code);
                Decision::Give(machine)
            }
            None => {
                let is_new = !self.waiting.contains_key(&code) && self.waiting.len() < WAITING_MAX;
                if is_new {
                    self.waiting.insert(code.clone(), machine.name.clone());
                }
                Decision::Wait { machine, code, is_new }
            }
        }
    }

    /// Returns the machine, and its disk if an operator has chosen one that it still has. `None` without an approved code.
    pub fn disk(&mut self, request: &DiskRequest) -> Option<(String, Option<Disk>)> {
        let machine = self.approved.get(&request.key.code()).cloned().flatten()?;
        // Sent once: a choice must not clear a disk at a later boot.
        let chosen = self.disks.remove(&machine).filter(|disk| request.disks.contains(disk));
        Some((machine, chosen))
    }

    pub fn choose_disk(&mut self, machine: &str, disk: Disk) {
        self.disks.insert(machine.to_owned(), disk);
    }

    /// Approves a code. Returns the machine that shows it, if one does already.
    pub fn approve(&mut self, code: Code) -> Option<String> {
        let machine = self.waiting.get(&code).cloned();
        self.approved.insert(code, machine.clone());
        machine
    }
}

fn identity(request: &Request) -> Identity {
    Identity {
        macs: request.macs.iter().filter_map(|mac| mac.parse().ok()).collect(),
        uuid: request.uuid.as_ref().and_then(|uuid| uuid.parse().ok()),
        serial: request.serial.clone(),
    }
}

#[cfg(test)]
mod tests {
    use trust::enrolment::KeyPair;

    use super::*;
    use crate::machine::tests::{LB1, machines};

    fn request(mac: &str) -> Request {
        Request { key: KeyPair::generate().public(), macs: vec![mac.to_owned()], uuid: None, serial: None }
    }

    fn is_given(decision: &Decision<'_>, name: &str) -> bool {
        matches!(decision, Decision::Give(machine) if machine.name == name)
    }

    #[test]
    fn a_machine_gets_its_config_after_its_code_was_approved() {
        let (machines, mut enrolments) = (machines(), Enrolments::default());
        let request = request(&LB1.to_string());
        let code = request.key.code();
        for expected in [true, false] {
            let Decision::Wait { machine, code: shown, is_new } = enrolments.request(&request, &machines)
            else {
                panic!()
            };
            assert_eq!((machine.name.as_str(), &shown, is_new), ("lb1", &code, expected));
        }
        assert_eq!(enrolments.approve(code).as_deref(), Some("lb1"));
        assert!(is_given(&enrolments.request(&request, &machines), "lb1"));
    }

    #[test]
    fn a_code_can_be_approved_before_the_machine_shows_it() {
        let (machines, mut enrolments) = (machines(), Enrolments::default());
        let request = request(&LB1.to_string());
        assert_eq!(enrolments.approve(request.key.code()), None);
        assert!(is_given(&enrolments.request(&request, &machines), "lb1"));
    }

    #[test]
    fn a_wrong_code_and_an_unknown_machine_get_nothing() {
        let (machines, mut enrolments) = (machines(), Enrolments::default());
        let own = request(&LB1.to_string());
        enrolments.approve(request(&LB1.to_string()).key.code());
        assert!(matches!(enrolments.request(&own, &machines), Decision::Wait { .. }));
        let stranger = request("02:00:00:00:00:01");
        enrolments.approve(stranger.key.code());
        assert!(matches!(enrolments.request(&stranger, &machines), Decision::UnknownMachine(_)));
    }

    #[test]
    fn an_approved_machine_cannot_get_the_config_of_another() {
        let (machines, mut enrolments) = (machines(), Enrolments::default());
        let own = request(&LB1.to_string());
        enrolments.request(&own, &machines);
        enrolments.approve(own.key.code());
        let other = Request { macs: Vec::new(), serial: Some("S2".to_owned()), ..own.clone() };
        assert!(matches!(enrolments.request(&other, &machines), Decision::UnknownMachine(_)));
        assert!(is_given(&enrolments.request(&own, &machines), "lb1"));
    }

    #[test]
    fn a_machine_learns_once_which_disk_was_chosen() {
        let (machines, mut enrolments) = (machines(), Enrolments::default());
        let own = request(&LB1.to_string());
        let disk = |name: &str| Disk {
            name: name.to_owned(),
            bytes: 1 << 30,
            model: String::new(),
            serial: format!("S-{name}"),
            holds: "an XFS file system".to_owned(),
        };
        let disks = DiskRequest {
            key: own.key.clone(),
            problem: "no blank disk".to_owned(),
            disks: vec![disk("vda"), disk("vdb")],
        };
        enrolments.request(&own, &machines);
        assert_eq!(enrolments.disk(&disks), None, "its code is not approved");
        enrolments.approve(own.key.code());
        enrolments.request(&own, &machines);
        assert_eq!(enrolments.disk(&disks), Some(("lb1".to_owned(), None)));
        enrolments.choose_disk("lb1", disk("vdb"));
        assert_eq!(enrolments.disk(&disks), Some(("lb1".to_owned(), Some(disk("vdb")))));
        assert_eq!(enrolments.disk(&disks), Some(("lb1".to_owned(), None)));
        enrolments.choose_disk("lb1", Disk { holds: "nothing".to_owned(), ..disk("vda") });
        assert_eq!(enrolments.disk(&disks), Some(("lb1".to_owned(), None)), "the disk has other contents");
    }

    #[test]
    fn a_flood_of_keys_does_not_keep_a_machine_from_enrolling() {
        let (machines, mut enrolments) = (machines(), Enrolments::default());
        for _ in 0..300 {
            enrolments.request(&request(&LB1.to_string()), &machines);
        }
        assert_eq!(enrolments.waiting.len(), WAITING_MAX);
        let own = request(&LB1.to_string());
        enrolments.request(&own, &machines);
        enrolments.approve(own.key.code());
        assert!(is_given(&enrolments.request(&own, &machines), "lb1"));
    }
}
