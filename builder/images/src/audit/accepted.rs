//! Findings that an operator has accepted, each with a reason and for a limited time.

use std::path::Path;

use anyhow::{Result, ensure};
use jiff::civil::Date;
use serde::{Deserialize, Deserializer};

use super::Finding;
use crate::profile;

/// In the cluster's directory.
pub const FILE: &str = "accepted.toml";

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Accepted {
    #[serde(default)]
    accept: Vec<Entry>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    id: String,
    reason: String,
    /// The last day.
    #[serde(deserialize_with = "date")]
    until: Date,
}

/// With or without quotes.
fn date<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Date, D::Error> {
    let value = toml::Value::deserialize(deserializer)?;
    let text = value.as_str().map(str::to_owned).or(value.as_datetime().map(ToString::to_string));
    text.and_then(|text| text.parse().ok())
        .ok_or_else(|| serde::de::Error::custom("expected a date such as 2027-01-31"))
}

impl Accepted {
    pub fn load(path: &Path) -> Result<Self> {
        let list: Self = profile::parse(path, &profile::read(path)?)?;
        for Entry { id, reason, .. } in &list.accept {
            ensure!(!reason.trim().is_empty(), "{}: {id} needs a reason", path.display());
        }
        Ok(list)
    }

    /// Marks findings. Returns notes about entries without effect.
    pub fn apply(&self, findings: &mut [Finding], today: Date) -> Vec<String> {
        let mut notes = Vec::new();
        for Entry { id, reason, until } in &self.accept {
            let is_named = |it: &&mut Finding| {
                it.aliases.iter().chain([&it.id]).any(|name| name.eq_ignore_ascii_case(id))
            };
            let mut named = findings.iter_mut().filter(is_named).peekable();
            if named.peek().is_none() {
                notes.push(format!("{id} is accepted, but was not found"));
            } else if *until < today {
                notes.push(format!("{id} was accepted only until {until}"));
            } else {
                named.for_each(|finding| finding.accepted = Some(reason.clone()));
            }
        }
        notes
    }
}
