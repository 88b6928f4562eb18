//! Encrypts a cluster's directory to the age keys of its operators.

use anyhow::{Context as _, Result, ensure};
use cluster::age_file::{self, Recipients};
use cluster::{Plan, directory, git, passwords};

use super::Cluster;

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
        let is_first = !self.directory.join(git::APPLIED).exists();
        if is_first {
            self.refuse_pending_changes()?;
        }
        self.secrets.recipients = recipients(self.secrets.recipients.clone(), change, self.around.operator)?;
        if change.moves_passwords {
            self.secrets.passwords = passwords::fill(&mut self.plan, &self.secrets.passwords)?;
            self.text = passwords::remove(&self.text)?;
            self.check_without_passwords()?;
        }
        git::encrypt(&self.directory, &self.secrets, is_first)?;
        if change.moves_passwords {
            directory::write_plan(&self.directory, &self.text)?;
        }
        if is_first {
            self.save_for_git()?;
        }
        // Last, so that git sees nothing of a run that was interrupted.
        git::write_ignored(&self.directory)?;
        self.warn_of_passwords()?;
        Ok(self.secrets.recipients.clone())
    }

    /// Says so if git would get passwords with the description.
    pub(super) fn warn_of_passwords(&self) -> Result<()> {
        if self.secrets.recipients.is_empty() {
            return Ok(());
        }
        let plain = passwords::plain(&mut Plan::parse(&self.text, self.around.catalog)?);
        if !plain.is_empty() {
            self.around.progress.note(&format!(
                "cluster.toml has the password of the {}: before you commit it, run slipway cluster encrypt {} \
                 --move-passwords",
                plain.join(", "),
                self.directory.display()
            ));
        }
        Ok(())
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
