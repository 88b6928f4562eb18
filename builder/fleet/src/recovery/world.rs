//! The machines as a recovery sees them. Tests simulate them.

use std::fs::File;
use std::path::Path;

use anyhow::Result;
use node_api::Verb;
use node_api::reply::Etcd;
use progress::Amount;
use serde::de::DeserializeOwned;

use crate::node::fan_out::{self, Reply};
use crate::node::{ApiRequest, Connection, Machine, Target, Upload};
use crate::rollout::Fleet;

pub trait World {
    /// Asks all machines of `target` at once.
    fn send<T: DeserializeOwned + Send + 'static>(
        &self,
        target: &Target,
        request: &ApiRequest,
    ) -> impl Future<Output = Vec<Reply<T>>>;
    fn upload(&self, snapshot: &Path, machine: &Machine) -> impl Future<Output = Result<Etcd>>;
    fn pods_answer(&self, nodes: &Target) -> impl Future<Output = Result<()>>;
    fn read_secrets(&self) -> impl Future<Output = Result<()>>;
}

/// The real machines.
#[derive(Debug)]
pub struct Running<'a> {
    pub(super) fleet: &'a Fleet,
}

impl World for Running<'_> {
    async fn send<T: DeserializeOwned + Send + 'static>(
        &self,
        target: &Target,
        request: &ApiRequest,
    ) -> Vec<Reply<T>> {
        fan_out::send(target, request).all().await
    }

    async fn upload(&self, snapshot: &Path, machine: &Machine) -> Result<Etcd> {
        let file = File::open(snapshot)?;
        let length = file.metadata()?.len();
        let task = self.fleet.progress.task("upload", &machine.name, Amount::Bytes(length));
        let mut connection = Connection::open(&self.fleet.target, machine).await?;
        connection.upload::<Etcd>(Verb::EtcdUpload, Upload::new(file, length, Some(task))).await
    }

    async fn pods_answer(&self, nodes: &Target) -> Result<()> {
        super::answers::wait(self.fleet, nodes).await
    }

    async fn read_secrets(&self) -> Result<()> {
        // Without a kubeconfig, readiness is the evidence: an API server is ready only after it has listed all Secrets.
        let Some(api) = &self.fleet.api else { return Ok(()) };
        api.count("/api/v1/secrets").await.map(drop)
    }
}
