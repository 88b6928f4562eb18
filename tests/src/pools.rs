//! Resizes and lists the pool `web`.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::api::Client;
use crate::cli;
use crate::cluster::Cluster;
use crate::wait::{self, TIMEOUT};

pub fn resize(cluster: &Cluster, words: &[&str]) -> Result<()> {
    cli::run([&["lab", "pool", &format!("{}/web", cluster.lab())], words].concat()).map(drop)
}

pub fn list(cluster: &Cluster) -> Result<Value> {
    Ok(serde_json::from_str(&Client::admin(&cluster.files()).text(&["pool", "list", "--json"])?)?)
}

/// Waits until the roster and the Nodes have this many members. Returns their names by address, as the lab numbers them.
pub fn members<const N: usize>(cluster: &Cluster) -> Result<[String; N]> {
    wait::until(&format!("the pool has {N} members"), TIMEOUT, || {
        let list = list(cluster)?;
        let entries = list["members"].as_array().into_iter().flatten();
        let names: BTreeMap<_, _> = entries
            .filter_map(|it| Some((it["address"].as_str(), it["name"].as_str()?.to_owned())))
            .collect();
        let nodes = cluster.kubectl(&["get", "nodes", "--selector=slipway-pool=web", "--output=name"])?;
        ensure!(nodes.lines().count() == N, "{nodes}");
        Vec::from_iter(names.into_values()).try_into().ok().with_context(|| list.to_string())
    })
}
