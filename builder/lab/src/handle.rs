//! Finds a lab or one of its machines by name.

use std::fmt;
use std::path::PathBuf;
use std::process::Command;
use std::str::FromStr;

use anyhow::{Context as _, Result, bail};
use lab::{Client, LabDir, LabName, Labs};
use progress::Progress;

use crate::boot_log::BootLog;
use crate::record::{UpRecord, kubeconfig_path};

/// A lab of this user, running or stopped.
#[derive(Debug)]
pub struct Lab {
    pub name: LabName,
    pub dir: LabDir,
    pub(crate) labs: Labs,
}

impl Lab {
    /// The named lab, or else the only running one, or else the only one.
    pub fn find(name: Option<&LabName>) -> Result<Self> {
        let labs = labs()?;
        if let Some(name) = name {
            if !labs.dir(name).is_lab() {
                bail!("there is no lab named {name} (see: slipway lab list)");
            }
            return Self::named(name);
        }
        let all = labs.list()?;
        let running: Vec<_> = all.iter().filter(|lab| lab.running).collect();
        match (running.as_slice(), all.as_slice()) {
            ([only], _) => Self::named(&only.name),
            ([], [only]) => Self::named(&only.name),
            (_, []) => bail!("there is no lab; boot one with: slipway lab up"),
            _ => {
                let names: Vec<&str> = all.iter().map(|lab| lab.name.as_str()).collect();
                bail!("there are several labs: name one of {}", names.join(", "))
            }
        }
    }

    pub(crate) fn named(name: &LabName) -> Result<Self> {
        labs().map(|labs| Self { name: name.clone(), dir: labs.dir(name), labs })
    }

    /// Connects to the lab's supervisor.
    pub fn open(&self) -> Result<Client, lab::Error> {
        self.labs.open(&self.name)
    }

    /// Kills the machines and removes the lab.
    pub fn down(&self, progress: &Progress) -> Result<()> {
        self.labs.down(&self.name).with_context(|| format!("stopping lab {}", self.name))?;
        self.discard(progress)
    }

    /// Removes a stopped lab. The logs of a failed run are kept.
    pub(crate) fn discard(&self, progress: &Progress) -> Result<()> {
        let Self { name, dir, labs } = self;
        if UpRecord::read(dir).is_ok_and(|record| record.failure.is_some()) {
            let kept = state_directory()?.join("failed").join(name.as_str());
            labs.keep_logs(name, &kept).with_context(|| format!("keeping the logs of lab {name}"))?;
            progress.note(&format!("the consoles and logs of the failed run are in {}", kept.display()));
        }
        labs.remove(name).with_context(|| format!("removing lab {name}"))
    }

    /// The boot log of every machine, in the lab's order.
    pub fn boot_logs(&self) -> Result<Vec<(String, BootLog)>> {
        let logs = self.dir.read_spec()?.machines.into_iter().map(|machine| {
            // A machine that was never started has no console.
            let bytes = std::fs::read(self.dir.console(&machine.name)).unwrap_or_default();
            (machine.name, BootLog::parse(&String::from_utf8_lossy(&bytes)))
        });
        Ok(logs.collect())
    }

    /// The `kubectl` that was built with the images, with the lab's kubeconfig.
    pub fn kubectl(&self) -> Result<Command> {
        let record = UpRecord::read(&self.dir)?;
        let kubectl = record.kubectl();
        if !kubectl.exists() {
            bail!(
                "{} does not exist (build it with: slipway build --component kubectl --out {})",
                kubectl.display(),
                record.images.display()
            );
        }
        let mut command = Command::new(&kubectl);
        command.env("KUBECONFIG", kubeconfig_path(&self.dir));
        // kubectl caches by port, and the next lab may get the same port.
        command.env("KUBECACHEDIR", self.dir.path().join("kube.cache"));
        Ok(command)
    }
}

/// `[LAB/]MACHINE` on the command line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MachineName {
    pub lab: Option<LabName>,
    pub machine: String,
}

impl FromStr for MachineName {
    type Err = lab::Error;

    fn from_str(text: &str) -> Result<Self, lab::Error> {
        Ok(match text.split_once('/') {
            Some((lab, machine)) => Self { lab: Some(lab.parse()?), machine: machine.to_owned() },
            None => Self { lab: None, machine: text.to_owned() },
        })
    }
}

impl fmt::Display for MachineName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(lab) = &self.lab {
            write!(f, "{lab}/")?;
        }
        f.write_str(&self.machine)
    }
}

impl MachineName {
    /// The lab, and the machine's name in it.
    pub fn find(&self) -> Result<(Lab, &str)> {
        let lab = Lab::find(self.lab.as_ref())?;
        let spec = lab.dir.read_spec()?;
        if !spec.machines.iter().any(|known| known.name == self.machine) {
            let names: Vec<&str> = spec.machines.iter().map(|known| known.name.as_str()).collect();
            bail!("lab {} has no machine named {}; it has {}", lab.name, self.machine, names.join(", "));
        }
        Ok((lab, &self.machine))
    }
}

pub fn labs() -> Result<Labs> {
    Ok(Labs::in_directory(state_directory()?.join("labs")))
}

/// `~/.local/state/slipway`, or below `XDG_STATE_HOME`.
fn state_directory() -> Result<PathBuf> {
    let state = std::env::var_os("XDG_STATE_HOME")
        .map(PathBuf::from)
        .filter(|path| path.is_absolute())
        .or_else(|| std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".local/state")));
    state
        .map(|state| state.join("slipway"))
        .context("finding the directory of labs: neither XDG_STATE_HOME nor HOME is set")
}
