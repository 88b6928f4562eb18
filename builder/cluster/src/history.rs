//! The configs that a directory has made. Two copies of it give their next configs the same serial, but other times.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context as _, Result};
use jiff::Timestamp;
use machine_config::machine::Header;
use serde::{Deserialize, Serialize};

use super::private_file::{self, Readers};

/// In `machines/`.
pub(super) const FILE: &str = "history.toml";
const ENTRIES_MAX: usize = 1000;

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct History {
    /// Serial and time of issue.
    configs: BTreeSet<(u64, Timestamp)>,
}

impl History {
    /// Directories of earlier releases have none.
    pub fn read(machines: &Path) -> Result<Self> {
        let path = machines.join(FILE);
        let reading = || format!("reading {}", path.display());
        match fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            text => machine_config::nesting::from_str(&text.with_context(reading)?).with_context(reading),
        }
    }

    pub fn write(&self, machines: &Path) -> Result<()> {
        let text = toml::to_string(self).context("encoding the history of configs")?;
        private_file::write(&machines.join(FILE), text.as_bytes(), Readers::Owner)
    }

    pub fn add(&mut self, header: &Header) {
        self.configs.insert((header.serial, header.issued));
        if self.configs.len() > ENTRIES_MAX {
            self.configs.pop_first();
        }
    }

    /// Whether `other` has continued this history.
    pub fn is_part_of(&self, other: &Self) -> bool {
        self.configs.last().is_none_or(|newest| other.configs.contains(newest))
    }

    /// Whether this directory has used the serial for other configs.
    pub fn contradicts(&self, serial: u64, issued: Timestamp) -> bool {
        !self.configs.contains(&(serial, issued)) && self.configs.iter().any(|(own, _)| *own == serial)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_colleagues_config_is_noticed_after_later_configs_that_no_machine_runs() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let directory = tempfile::tempdir().unwrap();
        History { configs: [(4, at(40)), (5, at(50)), (6, at(60))].into() }.write(directory.path()).unwrap();
        let history = History::read(directory.path()).unwrap();
        assert!(history.contradicts(5, at(55)));
        assert!(!history.contradicts(4, at(40)) && !history.contradicts(3, at(30)));
    }
}
