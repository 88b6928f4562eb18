//! Kubernetes objects of the operator: `manifests` in the cluster's description.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use e2e::api::Client;
use e2e::changes::change;
use e2e::cluster::Cluster;
use e2e::expect;
use e2e::manifests::{FILE, boot_with};
use e2e::wait::{self, TIMEOUT};

/// A custom resource comes before its definition.
const OBJECTS: &str = "
apiVersion: test.example/v1
kind: Colour
metadata: {name: red}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: colours.test.example}
spec:
  group: test.example
  scope: Cluster
  names: {kind: Colour, plural: colours}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: own, labels: {number: \"1\"}}
";

const REFUSED: &str = "
---
apiVersion: v1
kind: Service
metadata: {name: own}
spec: {ports: [{port: 0}]}
";

/// Boots a cluster with `OBJECTS` in its `manifests`.
pub fn boot(description: &str) -> Result<Cluster> {
    boot_with(description, OBJECTS)
}

pub fn follow_their_file(cluster: &Cluster) -> Result<()> {
    wait::until("the objects are there", TIMEOUT, || {
        cluster.get(&["configmap/own", "colour/red"]).map(drop)
    })?;
    let edit = |text: &str| fs::write(cluster.files().join(FILE), text).context("editing a manifest");
    let changed = OBJECTS.replace("name: red", "name: green").replace("number: \"1\"", "number: \"2\"");
    edit(&format!("{changed}{REFUSED}"))?;
    let planned = change(cluster, &["apply", "--dry-run"])?;
    ensure!(planned.contains("cp1: manifests: deletes Colour red"), "{planned}");
    expect::error(change(cluster, &["apply"]), "the API server refuses objects")?;
    let client = Client::admin(&cluster.files());
    wait::until("the refused object is reported", TIMEOUT, || {
        let status = client.text(&["status"])?;
        ensure!(status.contains("namespaces/default/services/own"), "{status}");
        Ok(())
    })?;
    edit(&changed)?;
    change(cluster, &["apply"])?;
    wait::until("the objects are those of the file", TIMEOUT, || {
        let colours = cluster.kubectl(&["get", "colours", "--output", "name"])?;
        ensure!(colours.trim() == "colour.test.example/green", "{colours}");
        let own = cluster.get(&["configmap", "own"])?;
        ensure!(own["metadata"]["labels"]["number"] == "2", "{own}");
        Ok(())
    })
}
