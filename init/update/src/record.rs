//! What a machine remembers about updates. Older and newer systems read the file, too, so unknown fields are ignored.

use std::io;
use std::path::Path;

use node_common::files;
use serde::{Deserialize, Serialize};

const PATH: &str = "/state/update/record.toml";
const SIZE_MAX: u64 = 64 * 1024;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct Record {
    /// The highest generation that the machine has kept. It refuses lower ones.
    pub(super) generation: u64,
    /// The boot that ended for the last upgrade.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) upgraded_in: String,
    /// The machine's Node, if it was Ready before the last upgrade.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) ready_node: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) failure: Option<Failure>,
}

/// Why an update was not kept.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct Failure {
    pub(super) generation: u64,
    pub(super) reason: String,
    /// The last lines of its log.
    pub(super) log: Vec<String>,
}

impl Record {
    pub(super) fn load() -> Result<Self, String> {
        match files::read_text(Path::new(PATH), SIZE_MAX) {
            Ok(text) => toml::from_str(&text).map_err(|error| format!("reading {PATH}: {error}")),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error.to_string()),
        }
    }

    pub(super) fn store(&self) -> Result<(), String> {
        let text = toml::to_string(self).map_err(|error| format!("encoding {PATH}: {error}"))?;
        let stored = files::replace(Path::new(PATH), text.as_bytes(), 0o600);
        stored.map(drop).map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use fixture::stored_by_releases;

    use super::*;

    #[test]
    fn records_of_every_release_are_read() {
        for sample in stored_by_releases("state/update/record.toml") {
            let text = std::fs::read_to_string(sample).unwrap();
            let record: Record = toml::from_str(&text).unwrap();
            assert_eq!(toml::to_string(&record).unwrap(), text);
            assert!(record.failure.unwrap().reason.starts_with("it crashed"));
        }
    }

    #[test]
    fn a_record_of_a_newer_version_is_read() {
        let record = Record {
            generation: 7,
            upgraded_in: String::new(),
            ready_node: None,
            failure: Some(Failure { generation: 8, reason: "it hung".to_owned(), log: vec!["a".to_owned()] }),
        };
        let text = format!("new-field = 1\n{}new-field = 2\n", toml::to_string(&record).unwrap());
        assert_eq!(toml::from_str::<Record>(&text).unwrap(), record);
        assert_eq!(toml::from_str::<Record>("").unwrap(), Record::default());
    }
}
