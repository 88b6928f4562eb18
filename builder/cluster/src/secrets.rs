//! The secrets of a cluster: CAs, keys and tokens.
//!
//! They are stored in `secrets.toml`, because later configs need the same ones.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use machine_config::encryption::EncryptionKeys;
use machine_config::machine::BootstrapToken;
use machine_config::name::BadName;
use machine_config::pem::{self, PrivateKey, PublicKey, Secret};
use machine_config::{ClusterId, MachineName};
use serde::{Deserialize, Serialize};
use trust::enrolment::KeyPair;
use trust::pki::{self, PkiError, Validity};

use super::ca::{Ca, Step};
use super::description::Plan;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Secrets {
    pub cluster_id: ClusterId,
    /// Encrypts Kubernetes Secrets in etcd.
    pub encryption_key: EncryptionKeys,
    /// Opens the encrypted disks of all machines. No machine has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_recovery_key: Option<Secret>,
    /// Open the disks that have missed a rotation, such as those on a shelf.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub old_disk_recovery_keys: Vec<Secret>,
    /// Signs service account tokens.
    pub service_account_key: PrivateKey,
    /// During a change, the old key and then the new one.
    pub service_account_public_key: PublicKey,
    /// Signs tokens as soon as all API servers trust it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_service_account_key: Option<PrivateKey>,
    /// Until then, pods may have tokens of the old key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old_service_account_key_until: Option<Timestamp>,
    /// Until then, pods may trust only the old CAs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pods_need_old_cas_until: Option<Timestamp>,
    pub kubernetes_ca: Ca,
    /// Issues the client certificate of the aggregation layer.
    pub front_proxy_ca: Ca,
    /// Issues etcd's server and peer certificates.
    pub etcd_ca: Ca,
    /// Issues the client certificates for etcd.
    pub etcd_client_ca: Ca,
    /// Issues the server and client certificates of the node API. No machine has its key.
    pub node_api_ca: Ca,
    /// A token for each machine that runs a kubelet, and for each pool.
    pub node_tokens: BTreeMap<MachineName, BootstrapToken>,
    /// The age keys to which the directory is encrypted. Here, an edit in git cannot add one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub recipients: BTreeMap<String, String>,
    /// Passwords that have moved out of the description.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub passwords: BTreeMap<String, Secret>,
}

#[derive(Debug, thiserror::Error)]
pub enum SecretsError {
    #[error("generating random bytes")]
    Random(#[from] getrandom::Error),
    #[error(transparent)]
    Pki(#[from] PkiError),
    #[error(transparent)]
    Pem(#[from] pem::BadPem),
    #[error(transparent)]
    Name(#[from] BadName),
}

impl Secrets {
    /// Generates the secrets of a new cluster.
    pub fn generate(plan: &Plan, now: Timestamp) -> Result<Self, SecretsError> {
        let validity = valid_for_days(plan.lifetimes.authority_days, now)?;
        let (public, private) = pki::key_pair()?;
        let mut secrets = Self {
            cluster_id: random_text(8)?.parse()?,
            encryption_key: EncryptionKeys::new(new_encryption_key()?),
            service_account_key: private.try_into()?,
            service_account_public_key: public.try_into()?,
            disk_recovery_key: None,
            old_disk_recovery_keys: Vec::new(),
            next_service_account_key: None,
            old_service_account_key_until: None,
            pods_need_old_cas_until: None,
            kubernetes_ca: Ca::generate("kubernetes", validity)?,
            front_proxy_ca: Ca::generate("front-proxy", validity)?,
            etcd_ca: Ca::generate("etcd", validity)?,
            etcd_client_ca: Ca::generate("etcd-client", validity)?,
            node_api_ca: Ca::generate("node-api", validity)?,
            node_tokens: BTreeMap::new(),
            recipients: BTreeMap::new(),
            passwords: BTreeMap::new(),
        };
        secrets.complete(plan)?;
        Ok(secrets)
    }

    /// Makes new tokens for the `answering` machines. One that is off may need its old token to join again.
    pub fn renew_tokens(&mut self, plan: &Plan, answering: &[MachineName]) -> Result<(), SecretsError> {
        self.node_tokens.retain(|name, _| !answering.contains(name));
        Ok(self.complete(plan)?)
    }

    pub fn extend_cas(&mut self, plan: &Plan, now: Timestamp) -> Result<(), SecretsError> {
        let validity = valid_for_days(plan.lifetimes.authority_days, now)?;
        self.cas().into_iter().try_for_each(|ca| ca.extend(validity, now))
    }

    /// Begins to replace all CAs.
    pub fn replace_cas(&mut self, plan: &Plan, now: Timestamp) -> Result<(), SecretsError> {
        let validity = valid_for_days(plan.lifetimes.authority_days, now)?;
        self.cas().into_iter().try_for_each(|ca| ca.replace(validity))
    }

    /// The step of all CAs.
    pub fn ca_step(&self) -> Option<Step> {
        self.node_api_ca.step()
    }

    pub fn advance_cas(&mut self) {
        self.cas().into_iter().for_each(Ca::advance);
    }

    fn cas(&mut self) -> [&mut Ca; 5] {
        [
            &mut self.kubernetes_ca,
            &mut self.front_proxy_ca,
            &mut self.etcd_ca,
            &mut self.etcd_client_ca,
            &mut self.node_api_ca,
        ]
    }

    /// Adds a key that API servers trust, but do not sign with.
    pub fn add_service_account_key(&mut self) -> Result<(), SecretsError> {
        let (public, private) = pki::key_pair()?;
        let old = self.service_account_public_key.as_pem().trim_end();
        self.service_account_public_key = format!("{old}\n{public}").try_into()?;
        self.next_service_account_key = Some(private.try_into()?);
        Ok(())
    }

    /// Signs with the key that was added. Tokens of the old one stay valid `until` then.
    pub fn use_next_service_account_key(&mut self, until: Timestamp) {
        if let Some(key) = self.next_service_account_key.take() {
            self.service_account_key = key;
            self.old_service_account_key_until = Some(until);
        }
    }

    pub fn drop_old_service_account_key(&mut self) -> Result<(), SecretsError> {
        let keys = self.service_account_public_key.as_pem();
        let newest = keys.rfind("-----BEGIN").and_then(|start| keys.get(start..)).unwrap_or(keys);
        self.service_account_public_key = newest.to_owned().try_into()?;
        self.old_service_account_key_until = None;
        Ok(())
    }

    pub fn disk_recovery(&self) -> Option<KeyPair> {
        self.disk_recovery_key.as_ref().map(|key| KeyPair::derive(key.expose().as_bytes()))
    }

    /// The current key, and the old ones.
    pub fn disk_recovery_keys(&self) -> Option<Vec<KeyPair>> {
        let old = self.old_disk_recovery_keys.iter().map(|key| KeyPair::derive(key.expose().as_bytes()));
        Some([self.disk_recovery()?].into_iter().chain(old).collect())
    }

    pub fn rotate_disk_recovery_key(&mut self) -> Result<(), getrandom::Error> {
        self.old_disk_recovery_keys.extend(self.disk_recovery_key.replace(new_encryption_key()?));
        Ok(())
    }

    /// Adds what new nodes and settings need, and drops the tokens of removed nodes.
    pub fn complete(&mut self, plan: &Plan) -> Result<(), getrandom::Error> {
        if plan.system.disk_encryption.is_some() && self.disk_recovery_key.is_none() {
            self.disk_recovery_key = Some(new_encryption_key()?);
        }
        let mut old = std::mem::take(&mut self.node_tokens);
        for machine in plan.recipients().filter(|machine| machine.is_node()) {
            let token = match old.remove(&machine.name) {
                Some(token) => token,
                None => BootstrapToken { id: random_text(6)?, secret: Secret::new(random_text(16)?) },
            };
            self.node_tokens.insert(machine.name.clone(), token);
        }
        Ok(())
    }
}

pub fn new_encryption_key() -> Result<Secret, getrandom::Error> {
    let mut key = [0; 32];
    getrandom::fill(&mut key)?;
    Ok(Secret::new(STANDARD.encode(key)))
}

pub(super) fn valid_for_days(days: u32, now: Timestamp) -> Result<Validity, PkiError> {
    Validity::starting(now, Duration::from_secs(u64::from(days) * 24 * 3600))
}

/// Returns random characters with five bits each.
fn random_text(length: usize) -> Result<String, getrandom::Error> {
    // 256 is a multiple of 32, so all characters are equally likely.
    const ALPHABET: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";
    let mut bytes = vec![0; length];
    getrandom::fill(&mut bytes)?;
    Ok(bytes.into_iter().map(|byte| char::from(ALPHABET[usize::from(byte) % ALPHABET.len()])).collect())
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;
    use trust::pki::{CertInfo, Leaf, Usage};

    use super::*;
    use crate::description;

    #[test]
    fn an_old_ca_is_extended_and_its_certificates_stay_valid() {
        let now: Timestamp = "2026-12-01T00:00:00Z".parse().unwrap();
        let plan = description::demo();
        let mut secrets = Secrets::generate(&plan, now).unwrap();
        let ca = secrets.kubernetes_ca.clone();
        let leaf = Leaf {
            common_name: "x".to_owned(),
            organization: None,
            dns_names: vec![],
            addresses: vec![],
            usage: Usage::Client,
        };
        let issued = ca.for_clients().unwrap().issue(&leaf, valid_for_days(90, now).unwrap()).unwrap();
        let after = |days: i64| now + SignedDuration::from_hours(days * 24);
        secrets.extend_cas(&plan, after(2000)).unwrap();
        assert_eq!(secrets.kubernetes_ca, ca, "it is too early");
        secrets.extend_cas(&plan, after(3000)).unwrap();
        let info = CertInfo::from_pem(secrets.kubernetes_ca.certificate.as_pem()).unwrap();
        assert!(info.is_authority && info.not_after > after(6000));
        let issued = CertInfo::from_pem(&issued.certificate).unwrap();
        assert!(secrets.kubernetes_ca.for_clients().unwrap().issued(&issued));
    }

    #[test]
    fn both_service_account_keys_are_trusted_until_the_old_one_is_dropped() {
        let now = Timestamp::now();
        let mut secrets = Secrets::generate(&description::demo(), now).unwrap();
        let old = secrets.clone();
        secrets.add_service_account_key().unwrap();
        assert_eq!(secrets.service_account_key, old.service_account_key);
        let both = secrets.service_account_public_key.as_pem().to_owned();
        assert!(both.starts_with(old.service_account_public_key.as_pem().trim_end()));
        assert_eq!(both.matches("BEGIN PUBLIC KEY").count(), 2);
        secrets.use_next_service_account_key(now);
        assert_ne!(secrets.service_account_key, old.service_account_key);
        assert_eq!(secrets.service_account_public_key.as_pem(), both);
        secrets.drop_old_service_account_key().unwrap();
        let new = secrets.service_account_public_key.as_pem();
        assert!(both.ends_with(new) && new.matches("BEGIN PUBLIC KEY").count() == 1);
        assert_eq!((secrets.next_service_account_key, secrets.old_service_account_key_until), (None, None));
    }

    #[test]
    fn machines_that_are_off_keep_their_tokens() {
        let plan = description::demo();
        let mut secrets = Secrets::generate(&plan, Timestamp::now()).unwrap();
        let before = secrets.node_tokens.clone();
        let w1: MachineName = "w1".parse().unwrap();
        secrets.renew_tokens(&plan, std::slice::from_ref(&w1)).unwrap();
        let changed: Vec<&MachineName> = before
            .iter()
            .filter(|(name, token)| secrets.node_tokens[name] != **token)
            .map(|(name, _)| name)
            .collect();
        assert_eq!(changed, [&w1]);
    }
}
