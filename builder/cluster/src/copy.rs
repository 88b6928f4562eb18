//! Copies of a cluster's directory and description, for labs and rehearsals.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use images::profile::Catalog;
use machine_config::Part;
use machine_config::nesting;
use toml::{Table, Value};

use super::description::{KubernetesVersion, PlannedMachine};
use super::private_file::{self, Readers};
use super::{Plan, create, directory, files, format0, git, node_api, passwords, text};

/// The description of the last successful `apply`. Encrypted directories have [`git::APPLIED`] instead.
const DEPLOYED: &str = ".deployed";
/// Larger files beside the description are snapshots or images.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// Of each role, for the first one and for a pod to move to.
const WORKERS_MAX: usize = 2;

/// A description with the files that it names.
#[derive(Debug)]
pub struct Described {
    pub plan: Plan,
    pub text: String,
}

impl Described {
    /// For a description without files.
    pub fn parse(text: &str, catalog: &Catalog) -> Result<Self> {
        Ok(Self {
            plan: Plan::parse(text, catalog).context("checking the cluster's description")?,
            text: text.to_owned(),
        })
    }

    pub fn read(from: &Path, catalog: &Catalog) -> Result<Self> {
        Ok(Self {
            plan: directory::read_plan(from, catalog)?,
            text: text::read(&from.join(directory::PLAN))?,
        })
    }

    /// The description that the machines have.
    pub fn deployed(cluster: &Path, catalog: &Catalog) -> Result<Self> {
        let from = deployed_path(cluster);
        ensure!(
            from.exists(),
            "{} is from an earlier release, and lacks the description that the machines have: run slipway cluster apply \
             once without your edit",
            cluster.display()
        );
        Self::read(&from, catalog)
    }

    pub fn write(&self, to: &Path) -> Result<()> {
        create::write_description(to, &self.plan, &self.text)
    }

    /// A lab reaches none of the servers that would ask for the passwords.
    pub fn without_passwords(&self, catalog: &Catalog) -> Result<Self> {
        self.with_text(passwords::remove(&self.text)?.replace(passwords::PLACEHOLDER, "lab"), catalog)
    }

    /// For machines with one disk, without a TPM, Tang servers or an operator who approves them. Encrypted disks open
    /// with the recovery key.
    pub fn for_rehearsal(&self, left_out: &BTreeSet<String>, catalog: &Catalog) -> Result<Self> {
        let mut table: Table = self.text.parse().context("reading the description")?;
        // The lab begins with the version that the machines run.
        table.remove("kubernetes-version");
        for list in ["machine", "pool"] {
            let Some(Value::Array(entries)) = table.get_mut(list) else { continue };
            entries.retain(|entry| !name(entry).is_some_and(|name| left_out.contains(name)));
            for entry in entries.iter_mut().filter_map(Value::as_table_mut) {
                entry
                    .retain(|key, _| !["disk", "mirror", "volumes", "wipe", "needs-approval"].contains(&key));
            }
        }
        if let Some(methods) = table.get_mut("system").and_then(|system| system.get_mut("disk-encryption")) {
            *methods = Table::new().into();
        }
        self.with_text(table.to_string(), catalog)?.without_passwords(catalog)
    }

    /// The workers that a rehearsal does not need. It prefers those that `edited` changes.
    pub fn surplus_workers(&self, edited: &Self) -> Result<BTreeSet<String>> {
        let entries = |it: &Self| anyhow::Ok(it.text.parse::<Table>()?.remove("machine"));
        let [before, after] =
            [entries(self)?, entries(edited)?].map(|list| list.and_then(|it| it.as_array().cloned()));
        let after: BTreeSet<String> = after.iter().flatten().map(Value::to_string).collect();
        let same: BTreeSet<&str> =
            before.iter().flatten().filter(|it| after.contains(&it.to_string())).filter_map(name).collect();
        let (mut chosen, mut surplus) = (Vec::new(), BTreeSet::new());
        for PlannedMachine { name, role, arch, .. } in
            self.plan.machines.iter().filter(|it| it.parts.iter().eq([&Part::Worker]))
        {
            let kind = (role, arch, same.contains(name.as_str()));
            match chosen.iter().filter(|other| **other == kind).count() < WORKERS_MAX {
                true => chosen.push(kind),
                false => surplus.extend([name.to_string()]),
            }
        }
        Ok(surplus)
    }

    fn with_text(&self, text: String, catalog: &Catalog) -> Result<Self> {
        let files = tempfile::tempdir().context("creating a directory for the description")?;
        self.write(files.path())?;
        let mut plan = Plan::parse(&text, catalog).context("adapting the description to a lab")?;
        files::read(files.path(), &mut plan)?;
        Ok(Self { plan, text })
    }
}

fn name(entry: &Value) -> Option<&str> {
    entry.get("name")?.as_str()
}

/// The directory with the description that the machines have.
pub fn deployed_path(cluster: &Path) -> PathBuf {
    cluster.join(if git::is_encrypted(cluster) { git::APPLIED } else { DEPLOYED })
}

/// The `kubernetes-version` of the last applied description.
pub fn deployed_version(cluster: &Path) -> Option<KubernetesVersion> {
    let mut table =
        nesting::from_str(&text::read(&deployed_path(cluster).join(directory::PLAN)).ok()?).ok()?;
    KubernetesVersion::try_from(Table::remove(&mut table, "kubernetes-version")?).ok()
}

/// Notes the description that the machines have now.
pub fn note_deployed(cluster: &Path, plan: &Plan, text: &str) -> Result<()> {
    let to = cluster.join(DEPLOYED);
    if to.exists() {
        fs::remove_dir_all(&to).with_context(|| format!("removing {}", to.display()))?;
    }
    if git::is_encrypted(cluster) {
        return Ok(());
    }
    private_file::write(&to.join(".gitignore"), b"*\n", Readers::Everybody)?;
    create::write_description(&to, plan, &passwords::remove(text)?)
}

/// Copies a cluster's directory with its secrets and credentials. [`Described::write`] adds the files of its description.
pub fn directory(from: &Path, to: &Path) -> Result<()> {
    let copy = || {
        private_file::make_directory(to)?;
        for entry in fs::read_dir(from)? {
            let (path, name) = entry.map(|entry| (entry.path(), entry.file_name()))?;
            if [directory::MACHINES, node_api::DIRECTORY, git::APPLIED, DEPLOYED]
                .iter()
                .any(|own| name == *own)
            {
                format0::copy(&path, &to.join(name))?;
            } else if path.is_file() && path.metadata()?.len() <= FILE_BYTES_MAX {
                private_file::write(&to.join(name), &fs::read(path)?, Readers::Owner)?;
            }
        }
        anyhow::Ok(())
    };
    copy().with_context(|| format!("copying {} to {}", from.display(), to.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::description::parse_shipped;
    use crate::examples::DEMO;

    #[test]
    fn a_rehearsal_has_servers_some_workers_the_edited_ones_and_encryption() {
        let worker = |n| {
            format!(
                "[[machine]]\nname = 'w{n}'\nrole = 'worker'\naddress = '10.77.0.10{n}'\ndisk = '/dev/sda'\n"
            )
        };
        let text = format!(
            "{DEMO}\n[system]\ndisk-encryption.tpm = true\n{}",
            String::from_iter((2..6).map(worker))
        );
        let described = |text: String| Described { plan: parse_shipped(&text).unwrap(), text };
        let (before, after) = (described(text.clone()), described(text + "labels.a = 'b'\n"));
        let surplus = before.surplus_workers(&after).unwrap();
        let lab = before.for_rehearsal(&surplus, &Catalog::shipped().unwrap()).unwrap().plan;
        assert_eq!(
            Vec::from_iter(lab.machines.iter().map(|it| it.name.as_str())),
            ["lb1", "etcd1", "cp1", "w1", "w2", "w5"]
        );
        assert!(
            lab.machines.iter().all(|it| it.disk.is_none())
                && lab.system.disk_encryption.unwrap().needs_operator()
        );
    }
}
