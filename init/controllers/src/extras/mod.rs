//! Applies the objects of add-ons and of the operator that have changed, and deletes those that are no longer wanted.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use hyper::StatusCode;
use kube::objects::Metadata;
use kube::{Api, ApiError};
use machine_config::MachineConfig;
use machine_config::machine::ControlPlaneConfig;
use node_common::image::Image;
use node_common::paths;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tokio::time::sleep;

use super::applied::{self, Applied, Entry, Identity};
use super::discovery::Discovery;
use super::objects::{self, Object};
use super::wanted::{self, Origin, Wanted};
use super::{addons, nfs_policy};

/// Attempts per object: its namespace or definition may come later in the list.
const ROUNDS: usize = 5;
const ROUND_PAUSE: Duration = Duration::from_secs(1);
/// Control planes that start together write the record at the same time.
const CONFLICTS_MAX: usize = 5;
/// Bounds of the refusals in the record.
const REFUSALS_MAX: usize = 20;
const REFUSAL_CHARS_MAX: usize = 500;

#[derive(Debug)]
pub(super) struct Extras {
    objects: Vec<Wanted>,
    /// The operator's fields for base objects.
    base_changes: Vec<Value>,
    /// Never deleted, though older versions have recorded those that the operator's files have.
    base: BTreeSet<Identity>,
    /// Of the operator's files.
    digest: String,
    serial: u64,
    built: u64,
    /// Why some objects are missing.
    problems: Vec<String>,
    round_pause: Duration,
}

impl Extras {
    pub(super) fn new(config: &MachineConfig, plane: &ControlPlaneConfig) -> Self {
        let (mut addons, mut problems) = addons::objects(&plane.addons);
        if !config.cluster.has_fast_failover() {
            addons.iter_mut().for_each(addons::slow_down);
        }
        if plane.addons.contains_key(nfs_policy::ADDON) {
            addons.extend(nfs_policy::objects(config));
        }
        let unpacked = plane.manifests.as_ref().map_or(Ok(Vec::new()), addons::unpack);
        let mut manifests = unpacked.unwrap_or_else(|problem| {
            problems.push(problem);
            Vec::new()
        });
        let base = objects::all(config, plane, &[]);
        let base_changes = wanted::take_changes(&base, &mut manifests);
        let text = plane.manifests.as_ref().map_or("", |manifests| manifests.secret.expose());
        Self {
            objects: wanted::all(addons, manifests),
            base_changes,
            base: base.iter().map(|object| Identity::of(&object.path)).collect(),
            digest: format!("{:x}", Sha256::digest(text)),
            serial: config.header.serial,
            built: Image::load(Path::new(paths::IMAGE)).map_or(0, |image| image.generation()),
            problems,
            round_pause: ROUND_PAUSE,
        }
    }

    /// Adds the operator's fields to base objects.
    pub(super) fn change_base(&self, base: &mut [Object]) {
        wanted::change(base, &self.base_changes);
    }

    /// Returns what the API server refuses.
    pub(super) async fn apply(&self, api: &mut Api) -> Result<Vec<String>, ApiError> {
        for _ in 1..CONFLICTS_MAX {
            match self.reconcile(api).await {
                Err(ApiError::Refused { status: StatusCode::CONFLICT, .. }) => sleep(self.round_pause).await,
                outcome => return outcome,
            }
        }
        self.reconcile(api).await
    }

    async fn reconcile(&self, api: &mut Api) -> Result<Vec<String>, ApiError> {
        let stored = api.find(applied::PATH).await?;
        let before = stored.as_ref().map(Applied::parse).unwrap_or_default();
        let is_unused = stored.is_none() && self.objects.is_empty() && self.base_changes.is_empty();
        if is_unused || before.is_newer_than(self.serial, self.built) {
            return Ok(self.problems.clone());
        }
        let mut pass = Pass {
            api,
            record: Applied { serial: self.serial, built: self.built, ..before.clone() },
            resource_version: stored
                .and_then(|it| it["metadata"]["resourceVersion"].as_str().map(str::to_owned)),
            saved: before,
            discovery: Discovery::default(),
            wanted: self.base.clone(),
        };
        let mut refused = pass.apply_changed(self).await?;
        // As `kubectl apply --prune`: a refused object may be the replacement of one that would be deleted.
        if refused.is_empty() && self.problems.is_empty() {
            refused = pass.delete_obsolete().await?;
            pass.record.manifests.clone_from(&self.digest);
        }
        // An add-on's object matters to `apply` if it holds deletions up.
        let is_unfinished = pass.record.manifests != self.digest;
        let own = refused.iter().filter(|(origin, _)| *origin == Origin::Operator || is_unfinished);
        let own = own.take(REFUSALS_MAX);
        let line = |why: &String| why.replace('\n', " ").chars().take(REFUSAL_CHARS_MAX).collect();
        pass.record.refused = Some(own.map(|(_, why)| line(why)).collect());
        pass.save().await?;
        Ok(refused.into_iter().map(|(_, why)| why).chain(self.problems.clone()).collect())
    }
}

/// One comparison of the wanted objects with the record.
struct Pass<'a> {
    api: &'a mut Api,
    record: Applied,
    saved: Applied,
    resource_version: Option<String>,
    discovery: Discovery,
    wanted: BTreeSet<Identity>,
}

type Refused<'a> = Vec<(&'a Wanted, ApiError)>;

impl Pass<'_> {
    async fn apply_changed(&mut self, extras: &Extras) -> Result<Vec<(Origin, String)>, ApiError> {
        let changed = self.changed(&extras.objects).await?;
        let (mut located, mut refused) = self.locate(changed).await?;
        // An older version has recorded one digest for all files.
        if self.record.manifests == extras.digest {
            located.retain(|(object, path)| {
                object.origin == Origin::Addon || !self.record.adopt(path, &object.digest)
            });
        }
        refused.extend(self.apply(located).await?);
        for _ in 1..ROUNDS {
            if refused.is_empty() {
                break;
            }
            sleep(extras.round_pause).await;
            let again = refused.into_iter().map(|(object, _)| object).collect();
            (located, refused) = self.locate(again).await?;
            refused.extend(self.apply(located).await?);
        }
        Ok(refused.into_iter().map(|(object, error)| (object.origin, error.to_string())).collect())
    }

    /// The objects that differ from their record. Add-ons also get deleted objects back.
    async fn changed<'a>(&mut self, objects: &'a [Wanted]) -> Result<Vec<&'a Wanted>, ApiError> {
        let (known, mut changed) = (self.record.by_digest(), Vec::new());
        for object in objects {
            let Some(entry) = known.get(object.digest.as_str()) else {
                changed.push(object);
                continue;
            };
            self.wanted.insert(Identity::of(&entry.path));
            if object.origin == Origin::Addon {
                let found = self.api.find_metadata(&entry.path).await;
                if !matches!(self.api.tolerate(found).await?, Ok(Some(_))) {
                    changed.push(object);
                }
            }
        }
        Ok(changed)
    }

    /// Finds the paths of objects.
    async fn locate<'a>(
        &mut self,
        objects: Vec<&'a Wanted>,
    ) -> Result<(Vec<(&'a Wanted, String)>, Refused<'a>), ApiError> {
        let (mut located, mut refused) = (Vec::new(), Vec::new());
        for object in objects {
            let path = self.discovery.path(self.api, &object.body).await;
            match self.api.tolerate(path).await? {
                Ok(path) => {
                    self.wanted.insert(Identity::of(&path));
                    located.push((object, path));
                }
                Err(error) => refused.push((object, error)),
            }
        }
        Ok((located, refused))
    }

    async fn apply<'a>(&mut self, objects: Vec<(&'a Wanted, String)>) -> Result<Refused<'a>, ApiError> {
        if objects.is_empty() {
            return Ok(Vec::new());
        }
        let before: Vec<Option<Entry>> = objects.iter().map(|(_, path)| self.record.begin(path)).collect();
        self.save().await?;
        let mut refused = Vec::new();
        for ((object, path), before) in objects.into_iter().zip(before) {
            let outcome = self.api.apply(&path, &object.body, true).await;
            match self.api.tolerate(outcome).await? {
                Ok(Metadata { uid, .. }) => {
                    let entry =
                        Entry { path: path.clone(), uid: Some(uid), digest: Some(object.digest.clone()) };
                    self.record.set(&path, Some(entry));
                }
                Err(error) => {
                    // After a timeout or a server's error, the object may have changed.
                    if matches!(&error, ApiError::Refused { status, .. } if status.is_client_error()) {
                        self.record.set(&path, before);
                    }
                    refused.push((object, error));
                }
            }
        }
        Ok(refused)
    }

    async fn delete_obsolete(&mut self) -> Result<Vec<(Origin, String)>, ApiError> {
        let obsolete = self.record.obsolete(&self.wanted);
        if obsolete.is_empty() {
            return Ok(Vec::new());
        }
        // If the files get an object back after an interruption, it must be applied again.
        obsolete.iter().for_each(|entry| drop(self.record.begin(&entry.path)));
        self.save().await?;
        let mut refused = Vec::new();
        for entry in obsolete {
            let outcome = self.delete(&entry).await;
            match self.api.tolerate(outcome).await? {
                Ok(()) => self.record.set(&entry.path, None),
                Err(error) => refused.push((Origin::Operator, error.to_string())),
            }
        }
        Ok(refused)
    }

    async fn delete(&mut self, entry: &Entry) -> Result<(), ApiError> {
        let Some(found) = self.api.find_metadata(&entry.path).await? else { return Ok(()) };
        if entry.owns(&found) && !self.record.is_wanted(&found.uid, &self.wanted) {
            self.api.delete_exactly(&entry.path, &found.uid).await?;
            tracing::info!(path = entry.path, "deleted: the cluster's description no longer has it");
        }
        Ok(())
    }

    /// Fails with a conflict if another control plane has written the record meanwhile.
    async fn save(&mut self) -> Result<(), ApiError> {
        if self.record != self.saved {
            let written = self.record.object(self.resource_version.as_deref()).apply(self.api).await?;
            (self.saved, self.resource_version) = (self.record.clone(), written.resource_version);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
