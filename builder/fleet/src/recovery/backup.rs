//! What a restore must know about a snapshot: whose it is, how old, and where its pods ran.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use cluster::directory;
use crypto_secretbox::{AeadInPlace as _, KeyInit as _, XSalsa20Poly1305};
use jiff::Timestamp;
use machine_config::encryption::{EncryptionKey, EncryptionKeys};
use serde_json::Value;
use trust::pki::CertInfo;

use super::{bolt, snapshot};

/// The API server begins each encrypted value with this, the key's number and a colon.
const ENCRYPTED: &[u8] = b"k8s:enc:secretbox:v1:key";
const PEM_END: &str = "-----END CERTIFICATE-----";
const NAMES_MAX: usize = 10;

#[derive(Debug, Default)]
pub struct Backup {
    pub path: PathBuf,
    /// The last renewal of a Lease, which is some seconds before the snapshot.
    pub taken: Option<Timestamp>,
    pub cluster_created: Option<Timestamp>,
    pub nodes: BTreeSet<String>,
    /// The Node of each pod, by the pod's UID.
    pub(super) pods: BTreeMap<String, String>,
    /// One Secret for each number of a key that is in use.
    pub(super) secrets: BTreeMap<u32, Vec<u8>>,
    /// The key IDs of Kubernetes' CAs.
    pub(super) authorities: BTreeSet<String>,
}

impl Backup {
    pub fn read(path: &Path) -> Result<Self> {
        let mut backup = Self { path: path.to_owned(), ..Self::default() };
        let (mut pods, mut numbers) = (BTreeMap::new(), BTreeMap::new());
        let note = |key: &[u8], value: Option<&[u8]>| {
            let key = String::from_utf8_lossy(key);
            let Some((kind, name)) = key.strip_prefix("/registry/").and_then(|key| key.split_once('/'))
            else {
                return Ok(());
            };
            match (kind, name, value.map(Stored)) {
                ("pods", _, pod) => {
                    let place = pod.map(|pod| pod.place().with_context(|| format!("reading the pod {name}")));
                    pods.insert(name.to_owned(), place.transpose()?);
                }
                ("secrets", ..) => {
                    let sealed = value.and_then(sealed);
                    numbers.insert(name.to_owned(), sealed.map(|(number, _)| number));
                    backup.secrets.extend(sealed.map(|(number, bytes)| (number, bytes.to_vec())));
                }
                ("minions", _, Some(_)) => drop(backup.nodes.insert(name.to_owned())),
                ("minions", _, None) => drop(backup.nodes.remove(name)),
                ("leases", _, Some(lease)) => {
                    backup.taken = lease.time(&[2, 4], "/spec/renewTime").or(backup.taken)
                }
                ("namespaces", "kube-system", Some(first)) => {
                    backup.cluster_created = first.time(&[1, 8], "/metadata/creationTimestamp");
                }
                ("configmaps", "kube-system/kube-root-ca.crt", Some(map)) => {
                    backup.authorities = key_ids(&map.text(&[2, 2], "/data/ca.crt").unwrap_or_default());
                }
                _ => {}
            }
            Ok(())
        };
        bolt::revisions(&snapshot::open(path)?, note)
            .with_context(|| format!("reading {}", path.display()))?;
        ensure!(backup.cluster_created.is_some(), "{} has no objects of Kubernetes", path.display());
        backup.pods = pods.into_values().flatten().collect();
        let used: BTreeSet<u32> = numbers.into_values().flatten().collect();
        backup.secrets.retain(|number, _| used.contains(number));
        Ok(backup)
    }

    /// Its age and origin.
    pub fn describe(&self, now: Timestamp) -> String {
        let taken = self.taken.map_or_else(
            || "an unknown time".to_owned(),
            |time| {
                let minutes = now.duration_since(time).as_mins();
                format!("{time:.0} ({} d {} h {} min ago)", minutes / 1440, minutes / 60 % 24, minutes % 60)
            },
        );
        let names =
            Vec::from_iter(self.nodes.iter().take(NAMES_MAX).map(|name| name.escape_debug().to_string()));
        format!(
            "{} is from {taken}. Its cluster was created at {:.0}, and had {} pods on {} Nodes: {}",
            self.path.display(),
            self.cluster_created.unwrap_or_default(),
            self.pods.len(),
            self.nodes.len(),
            names.join(", ")
        )
    }

    /// Whether these keys decrypt its Secrets. None if none of them has the number of a needed key.
    pub(super) fn opens_with(&self, keys: &EncryptionKeys) -> Option<bool> {
        let tried =
            keys.all().iter().filter_map(|key| Some(decrypt(key, self.secrets.get(&key.number)?).is_some()));
        tried.min()
    }

    pub(super) fn has_pod(&self, uid: &str, node: &str) -> bool {
        self.pods.get(uid).is_some_and(|own| own == node)
    }
}

/// The keys for Secrets in a cluster's directory, if this operator can read them.
pub fn keys_in(cluster: &Path) -> Option<EncryptionKeys> {
    let secrets = directory::read_secrets(cluster).inspect_err(|error| tracing::debug!("{error:#}"));
    Some(secrets.ok()?.encryption_key)
}

/// An object in etcd. It is protobuf, unless the API server has `--storage-media-type=application/json`.
struct Stored<'a>(&'a [u8]);

impl Stored<'_> {
    fn field(&self, path: &[u64]) -> Option<&[u8]> {
        bolt::field(bolt::field(self.0.strip_prefix(b"k8s\0")?, &[2])?, path)
    }

    fn json(&self, pointer: &str) -> Option<String> {
        serde_json::from_slice::<Value>(self.0).ok()?.pointer(pointer)?.as_str().map(str::to_owned)
    }

    fn text(&self, path: &[u64], pointer: &str) -> Option<String> {
        self.field(path)
            .map(|bytes| String::from_utf8_lossy(bytes).into_owned())
            .or_else(|| self.json(pointer))
    }

    fn time(&self, path: &[u64], pointer: &str) -> Option<Timestamp> {
        let Some(time) = self.field(path) else { return self.json(pointer)?.parse().ok() };
        Timestamp::from_second(bolt::varint(bolt::field(time, &[1])?)?.0.cast_signed()).ok()
    }

    /// The UID and Node of a pod.
    fn place(&self) -> Option<(String, String)> {
        Some((
            self.text(&[1, 5], "/metadata/uid")?,
            self.text(&[2, 10], "/spec/nodeName").unwrap_or_default(),
        ))
    }
}

fn sealed(value: &[u8]) -> Option<(u32, &[u8])> {
    let mut parts = value.strip_prefix(ENCRYPTED)?.splitn(2, |byte| *byte == b':');
    Some((std::str::from_utf8(parts.next()?).ok()?.parse().ok()?, parts.next()?))
}

fn decrypt(key: &EncryptionKey, sealed: &[u8]) -> Option<()> {
    let cipher = XSalsa20Poly1305::new_from_slice(&BASE64_STANDARD.decode(key.secret.expose()).ok()?).ok()?;
    let (nonce, rest) = sealed.split_first_chunk::<24>()?;
    let (tag, text) = rest.split_first_chunk::<16>()?;
    cipher.decrypt_in_place_detached(nonce.into(), &[], &mut text.to_vec(), tag.into()).ok()
}

/// Of all certificates in a text.
pub(super) fn key_ids(text: &str) -> BTreeSet<String> {
    let id = |part: &str| Some(CertInfo::from_pem(&part[part.rfind("-----BEGIN")?..]).ok()?.key_id());
    text.split_inclusive(PEM_END).filter_map(id).filter(|id| !id.is_empty()).collect()
}
