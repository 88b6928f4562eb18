//! The changes that an edited description asks for.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use cluster::differences::differences;
use cluster::update::{Configs, new_configs, objections};
use cluster::{Plan, Secrets, copy, directory, git, issue, passwords};
use images::profile::Catalog;
use jiff::Timestamp;
use machine_config::{MachineConfig, MachineName};

#[derive(Debug)]
pub struct Review {
    /// The machines with each change, in the order of the plan.
    pub changes: BTreeMap<String, Vec<MachineName>>,
    /// The machines that were in the cluster before, and stay.
    staying: Vec<MachineName>,
}

impl Review {
    /// With `resets_removed`, machines that leave lose their data.
    pub(super) fn new(
        directory: &Path,
        plan: &Plan,
        current: &Configs,
        configs: &[MachineConfig],
        resets_removed: bool,
    ) -> Result<Self> {
        let mut changes: BTreeMap<String, Vec<MachineName>> = BTreeMap::new();
        for new in configs {
            let name = &new.header.machine;
            let differences = match current.get(name) {
                Some(old) => differences(old, new).context("comparing configs")?,
                None if new.header.pool.is_some() => vec![format!("new pool of role {}", new.header.role)],
                None => vec![format!("new {} at {}", new.header.role, new.network.address.joined())],
            };
            for difference in differences {
                changes.entry(difference).or_default().push(name.clone());
            }
        }
        // Configs have only the names of extensions.
        for (extension, file) in plan.extensions.changed_since(&copy::deployed_path(directory)) {
            let (name, file) = (&extension.name, file.display());
            let change =
                format!("extension {name}: {file} has changed, which needs slipway upgrade --all --build");
            for machine in plan.recipients().filter(|machine| extension.is_for(&machine.parts)) {
                changes.entry(change.clone()).or_default().push(machine.name);
            }
        }
        if let Some(version) = plan.kubernetes_version
            && copy::deployed_version(directory) != Some(version)
        {
            let change = format!(
                "kubernetes-version: {version}, which takes effect with slipway upgrade --all --build"
            );
            changes.insert(change, plan.recipients().filter(|it| it.is_node()).map(|it| it.name).collect());
        }
        let (staying, removed): (Vec<_>, Vec<_>) = current.keys().cloned().partition(|name| plan.has(name));
        if !removed.is_empty() {
            let change = match resets_removed {
                true => "removed: loses its data and shuts down, and its Node is deleted",
                false => "removed: shuts down, and its Node is deleted",
            };
            changes.insert(change.to_owned(), removed);
        }
        Ok(Self { changes, staying })
    }

    /// For an encrypted directory, without any key: compares the configs that both descriptions give with random secrets.
    pub fn without_secrets(directory: &Path, catalog: &Catalog, resets_removed: bool) -> Result<Self> {
        let before = directory::read_plan(&directory.join(git::APPLIED), catalog)?;
        let (mut plan, now) = (directory::read_plan(directory, catalog)?, Timestamp::now());
        plan.check_buildable(catalog)?;
        passwords::hide(&mut plan);
        let mut secrets = Secrets::generate(&before, now)?;
        let current = issue::configs(&before, &secrets, 1, now)?;
        let current = current.into_iter().map(|config| (config.header.machine.clone(), config)).collect();
        refuse_impossible(&plan, &current)?;
        secrets.complete(&plan)?;
        Self::new(
            directory,
            &plan,
            &current,
            &new_configs(&plan, &secrets, &current, false, now)?,
            resets_removed,
        )
    }

    /// Whether the machines are all that were in the cluster before, and stay.
    pub fn are_all(&self, machines: &[MachineName]) -> bool {
        machines.len() > 1 && self.staying.iter().all(|name| machines.contains(name))
    }
}

pub(super) fn refuse_impossible(plan: &Plan, current: &Configs) -> Result<()> {
    let objections = objections(plan, current);
    ensure!(
        objections.is_empty(),
        "the changes of cluster.toml cannot be applied:\n  {}",
        objections.join("\n  ")
    );
    Ok(())
}
