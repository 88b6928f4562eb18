//! The keys that encrypt Kubernetes Secrets in etcd.

use std::cmp::Reverse;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::pem::Secret;

/// etcd stores the key's number with each Secret.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct EncryptionKey {
    pub number: u32,
    /// 32 bytes in base64.
    pub secret: Secret,
}

/// The first key encrypts, all decrypt. Old keys stay, because snapshots need them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(from = "Text", into = "Text")]
pub struct EncryptionKeys(Vec<EncryptionKey>);

/// A cluster's first key is written without its number.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Text {
    First(Secret),
    Numbered(Vec<EncryptionKey>),
}

impl From<Text> for EncryptionKeys {
    fn from(text: Text) -> Self {
        match text {
            Text::First(secret) => Self::new(secret),
            Text::Numbered(keys) => Self(keys),
        }
    }
}

impl From<EncryptionKeys> for Text {
    fn from(EncryptionKeys(keys): EncryptionKeys) -> Self {
        match keys.as_slice() {
            [EncryptionKey { number: 1, secret }] => Self::First(secret.clone()),
            _ => Self::Numbered(keys),
        }
    }
}

impl EncryptionKeys {
    pub fn new(secret: Secret) -> Self {
        Self(vec![EncryptionKey { number: 1, secret }])
    }

    pub fn all(&self) -> &[EncryptionKey] {
        &self.0
    }

    pub fn numbers(&self) -> Vec<u32> {
        self.0.iter().map(|key| key.number).collect()
    }

    /// The number of the newest key.
    pub fn newest(&self) -> u32 {
        self.0.iter().map(|key| key.number).max().unwrap_or(0)
    }

    /// Whether the newest key encrypts, so that Secrets with older keys can be written again.
    pub fn encrypts_with_newest(&self) -> bool {
        self.0.first().is_some_and(|key| key.number == self.newest())
    }

    /// Adds a key that only decrypts.
    pub fn add(&mut self, secret: Secret) {
        self.0.push(EncryptionKey { number: self.newest().saturating_add(1), secret });
    }

    /// Lets the newest key encrypt. All machines must have it before.
    pub fn use_newest(&mut self) {
        self.0.sort_by_key(|key| Reverse(key.number));
    }
}

/// How a control plane reports that it uses these keys. `slipway` up to 0.4.0 matches this text.
impl fmt::Display for EncryptionKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut numbers = self.0.iter().map(|key| key.number);
        write!(f, "encrypts Secrets with key {}", numbers.next().unwrap_or_default())?;
        numbers.try_for_each(|number| write!(f, ", decrypts with key {number}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_key_first_only_decrypts_and_old_keys_stay() {
        let mut keys = EncryptionKeys::new(Secret::new("old".to_owned()));
        let mut steps = Vec::new();
        for _ in 0..2 {
            keys.add(Secret::new("new".to_owned()));
            steps.push(keys.to_string());
            keys.use_newest();
            steps.push(keys.to_string());
        }
        assert_eq!(
            steps,
            [
                "encrypts Secrets with key 1, decrypts with key 2",
                "encrypts Secrets with key 2, decrypts with key 1",
                "encrypts Secrets with key 2, decrypts with key 1, decrypts with key 3",
                "encrypts Secrets with key 3, decrypts with key 2, decrypts with key 1",
            ]
        );
    }

    #[test]
    fn configs_have_one_text_or_numbered_keys() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Section {
            encryption_key: EncryptionKeys,
        }
        let mut keys = EncryptionKeys::new(Secret::new("old".to_owned()));
        let text =
            |keys: &EncryptionKeys| toml::to_string(&Section { encryption_key: keys.clone() }).unwrap();
        assert_eq!(text(&keys), "encryption_key = \"old\"\n");
        keys.add(Secret::new("new".to_owned()));
        assert_eq!(toml::from_str::<Section>(&text(&keys)).unwrap().encryption_key, keys);
    }
}
