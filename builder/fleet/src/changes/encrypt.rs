//! Encrypts a cluster's directory to the age keys of its operators.

use anyhow::{Context as _, Result, ensure};

use super::Cluster;
use crate::cluster::age_file::{self, Recipients};
use crate::cluster::{Plan, directory, git, passwords, text};

/// A change of an encrypted directory, or the first encryption.
#[derive(Debug)]
pub struct Encryption<'a> {
    /// Names with their public keys.
    pub add: &'a [(String, String)],
    pub remove: &'a [String],
    pub moves_passwords: bool,
}

impl Cluster<'_> {
    /// Returns the keys that decrypt the directory afterwards.
    pub fn encrypt(&mut self, change: &Encryption<'_>) -> Result<Recipients> {
        let applied = self.directory.join(git::APPLIED);
        let is_first = !applied.exists();
        if is_first {
            self.refuse_pending_changes()?;
        }
        self.secrets.recipients = recipients(self.secrets.recipients.clone(), change, self.around.operator)?;
        let passwords = passwords::fill(&mut self.plan, &self.secrets.passwords)?;
        let mut texts = Vec::new();
        if change.moves_passwords {
            self.secrets.passwords = passwords;
            self.text = passwords::remove(&self.text, &self.secrets.passwords)?;
            self.check_without_passwords()?;
            texts.push((self.directory.clone(), self.text.clone()));
            if !is_first {
                let text = text::read(&applied.join(directory::PLAN))?;
                texts.push((applied, passwords::remove(&text, &self.secrets.passwords)?));
            }
        } else if passwords::remove(&self.text, &passwords).is_ok_and(|public| public != self.text) {
            self.around
                .progress
                .note("cluster.toml has passwords: add --move-passwords before you commit it");
        }
        git::encrypt(&self.directory, &self.secrets)?;
        texts.iter().try_for_each(|(place, text)| directory::write_plan(place, text))?;
        if is_first {
            self.save_for_git()?;
        }
        Ok(self.secrets.recipients.clone())
    }

    /// Fails unless the description has no password left, and means the same with those of the secrets.
    fn check_without_passwords(&self) -> Result<()> {
        let mut plan = Plan::parse(&self.text, self.around.catalog).context("moving the passwords")?;
        let left = passwords::plain(&mut plan);
        ensure!(
            left.is_empty(),
            "write the password of the {} in double quotes, and try again",
            left.join(", ")
        );
        let found = passwords::fill(&mut plan, &self.secrets.passwords)?;
        ensure!(found == self.secrets.passwords, "moving the passwords would change them");
        Ok(())
    }
}

/// An operator cannot lock themselves out.
fn recipients(mut recipients: Recipients, change: &Encryption<'_>, operator: &str) -> Result<Recipients> {
    let (own, is_first) = (age_file::own_recipients()?, recipients.is_empty());
    for name in change.remove {
        let names = recipients.keys().cloned().collect::<Vec<_>>().join(", ");
        recipients.remove(name).with_context(|| format!("there is no key of {name}, only of: {names}"))?;
    }
    for (name, key) in change.add {
        let key = age_file::recipient(key).with_context(|| format!("reading the key of {name}"))?.to_string();
        let old = recipients.insert(name.clone(), key.clone());
        ensure!(
            old.is_none_or(|old| old == key),
            "{name} has another key: add --remove {name} to replace it"
        );
    }
    if !recipients.values().any(|key| own.contains(key)) {
        ensure!(is_first, "you could not decrypt the cluster afterwards: let a colleague remove your key");
        let name = operator.split(' ').next().unwrap_or(operator);
        recipients.extend(own.into_iter().next().map(|key| (name.to_owned(), key)));
    }
    Ok(recipients)
}
