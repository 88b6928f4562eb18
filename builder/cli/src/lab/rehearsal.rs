//! A lab with the description of a real cluster, on which its updates are tried first.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use fleet::cluster::description::PlannedMachine;
use fleet::cluster::{Plan, create, directory, passwords, text};
use fleet::node::Site;
use images::profile::ComponentName;
use jiff::Timestamp;
use machine_config::Part;

use super::hardware::HardwareArgs;
use super::throwaway::with_lab;
use super::{driver, up};
use crate::Context;
use crate::freshness::{KUBECTL, UML_KERNEL};

/// Of each role, for the first one and for a pod to move to.
const WORKERS_MAX: usize = 2;
const BOOT_SECONDS: u64 = 1200;

#[derive(Debug)]
pub struct Rehearsal<'a> {
    /// The real cluster's directory.
    pub cluster: &'a Path,
    /// Has the disk images that the lab begins with.
    pub images: PathBuf,
    pub key: Option<&'a Path>,
}

impl Rehearsal<'_> {
    /// What the directory of images needs besides the roles.
    pub fn components() -> Result<Vec<ComponentName>> {
        let names = [Some(KUBECTL.0), driver::is_surely_uml(None).then_some(UML_KERNEL.0)];
        Ok(names.into_iter().flatten().map(str::parse).collect::<Result<_, _>>()?)
    }

    /// `work` gets the directory of the lab's cluster, which has secrets of its own.
    pub fn run<T>(self, context: &Context, work: impl FnOnce(&Path, &Site) -> Result<T>) -> Result<T> {
        let mut plan = directory::read_plan(self.cluster, &context.catalog()?)?;
        passwords::replace(&mut plan, "rehearsal");
        // The lab's machines have one disk, and neither a TPM nor the site's Tang servers.
        plan.machines.iter_mut().for_each(|machine| (machine.volumes, machine.mirror) = Default::default());
        plan.system.disk_encryption = None;
        let description = text::read(&self.cluster.join(directory::PLAN))?;
        let copy = tempfile::tempdir().context("creating a directory for the lab's cluster")?;
        create::create(&plan, &description, copy.path(), self.key, Timestamp::now())?;
        let args = up::Args {
            lab: Some("rehearsal".parse()?),
            cluster: Some(copy.path().to_owned()),
            images: Some(self.images),
            hardware: HardwareArgs::from_disks(),
            only: some_machines(&plan),
            timeout: Some(BOOT_SECONDS),
            ..up::Args::default()
        };
        with_lab(up::boot(&args, &description, None, context)?, context, work)
    }
}

/// All servers and the first workers. Empty if those are all machines.
fn some_machines(plan: &Plan) -> Vec<String> {
    let mut chosen: Vec<&PlannedMachine> = Vec::new();
    for machine in &plan.machines {
        let equal =
            chosen.iter().filter(|other| other.role == machine.role && other.arch == machine.arch).count();
        if !machine.parts.iter().eq([&Part::Worker]) || equal < WORKERS_MAX {
            chosen.push(machine);
        }
    }
    let is_part = chosen.len() < plan.machines.len();
    chosen.iter().filter(|_| is_part).map(|machine| machine.name.to_string()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rehearsal_has_all_servers_and_two_workers() {
        assert!(some_machines(&crate::demo()).is_empty());
        let worker = |n| format!("[[machine]]\nname = 'w{n}'\nrole = 'worker'\naddress = '10.77.0.5{n}'\n");
        let plan = crate::plan_of(&format!("{}\n{}{}", fleet::cluster::examples::DEMO, worker(2), worker(3)));
        assert_eq!(some_machines(&plan), ["lb1", "etcd1", "cp1", "w1", "w2"]);
    }
}
