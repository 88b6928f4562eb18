//! Checks the members and the data of etcd.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use serde_json::Value;

use crate::api::Client;
use crate::cluster::Cluster;
use crate::wait::{self, TIMEOUT};

/// Waits until the cluster has a leader and only these members, and all have a vote.
pub fn members_ready(client: &Client, members: &[&str]) -> Result<()> {
    wait::until(&format!("the etcd members {members:?} are ready"), TIMEOUT, || {
        for member in members {
            let etcd = client.reply(member, &["etcd", "status"])?["member"].clone();
            let listed = etcd["members"].as_array().into_iter().flatten().filter_map(Value::as_str);
            let listed: BTreeSet<&str> = listed.collect();
            ensure!(etcd["has_leader"] == true && etcd["is_learner"] == false, "{member}: {etcd}");
            ensure!(listed.iter().eq(members), "{member} lists {listed:?}");
        }
        Ok(())
    })
}

pub fn create(cluster: &Cluster, name: &str) -> Result<()> {
    wait::until(&format!("ConfigMap {name} is created"), TIMEOUT, || {
        // A request that has timed out may have succeeded.
        if exists(cluster, name)? {
            Ok(())
        } else {
            cluster.kubectl(&["create", "configmap", name]).map(drop)
        }
    })
}

pub fn exists(cluster: &Cluster, name: &str) -> Result<bool> {
    let found = cluster.kubectl(&["get", "configmap", name, "--ignore-not-found", "--output", "name"])?;
    Ok(!found.trim().is_empty())
}
