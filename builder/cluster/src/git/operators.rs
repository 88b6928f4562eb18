//! `operators.txt`: who can decrypt a cluster, and who has been removed.
//!
//! Anybody who can push can edit the file, so it only takes access away. The list in the encrypted secrets grants it.
//! Lines are only added, so git merges the file without conflicts, and a removal outlasts any choice of encrypted files.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use super::{add_lines, read_optional};
use crate::age_file::{self, Recipients};
use crate::node_api;

const FILE: &str = "operators.txt";
const HEADER: &str =
    "# Change this with slipway cluster encrypt. A line here grants nothing, and a removal is final.";
const ADDED: &str = "added";
const REMOVED: &str = "removed";

/// The removals that this clone has seen. Git ignores the file, so no revert or forced push undoes them.
fn remembered(directory: &Path) -> PathBuf {
    directory.join(node_api::DIRECTORY).join("removed-operators")
}

/// The key and the line of each removal.
fn removals(directory: &Path) -> Result<BTreeSet<(String, String)>> {
    let texts = [read_optional(&directory.join(FILE))?, read_optional(&remembered(directory))?];
    let removal = |line: &str| {
        let key = line.strip_prefix(REMOVED)?.split_whitespace().next()?;
        Some((key.to_owned(), line.to_owned()))
    };
    Ok(texts.iter().flat_map(|text| text.lines()).filter_map(removal).collect())
}

pub(super) fn removed_keys(directory: &Path) -> Result<BTreeSet<String>> {
    Ok(removals(directory)?.into_iter().map(|(key, _)| key).collect())
}

/// Drops the operators that a merge or a revert has brought back into the secrets.
pub(crate) fn drop_removed(directory: &Path, recipients: &mut Recipients) -> Result<()> {
    let (removed, before) = (removed_keys(directory)?, recipients.len());
    recipients.retain(|_, key| !removed.contains(key));
    ensure!(
        recipients.len() == before || own_name(recipients).is_some(),
        "{} lists your key as removed: ask a colleague to add a new one. If the line is a mistake, delete it",
        directory.join(FILE).display()
    );
    Ok(())
}

/// Records a change of the operators, before any file is encrypted to them.
pub(super) fn record(directory: &Path, before: &Recipients, after: &Recipients) -> Result<()> {
    let earlier = removals(directory)?;
    for (name, key) in after {
        ensure!(
            earlier.iter().all(|(removed, _)| removed != key),
            "the key of {name} was removed, and stays removed: add a new one from age-keygen"
        );
    }
    let line = |verb, (name, key): (&String, &String)| format!("{verb} {key} {}", name.escape_debug());
    let leaving = before.iter().filter(|(_, key)| after.values().all(|kept| kept != *key));
    let mut lines = vec![HEADER.to_owned()];
    lines.extend(after.iter().map(|operator| line(ADDED, operator)));
    lines.extend(earlier.into_iter().map(|(_, line)| line));
    lines.extend(leaving.map(|operator| line(REMOVED, operator)));
    add_lines(&directory.join(".gitattributes"), [format!("/{FILE} merge=union")])?;
    add_lines(&directory.join(FILE), lines)
}

pub(super) fn remember_removals(directory: &Path) -> Result<()> {
    add_lines(&remembered(directory), removals(directory)?.into_iter().map(|(_, line)| line))
}

/// The name of the user's age key. None in a directory that is not encrypted.
pub fn own_name(recipients: &Recipients) -> Option<&str> {
    let own = age_file::own_recipients().ok()?;
    recipients.iter().find(|(_, key)| own.contains(key)).map(|(name, _)| name.as_str())
}
