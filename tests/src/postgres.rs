//! PostgreSQL in a StatefulSet, with a volume of the default StorageClass.

use std::time::Duration;

use anyhow::{Result, ensure};

use crate::cluster::Cluster;
use crate::pod_image::Layer;

pub const POD: &str = "db-0";
const TIMEOUT: Duration = Duration::from_secs(240);

/// Starts the database with one row.
pub fn start(cluster: &Cluster) -> Result<()> {
    load_image(cluster)?;
    cluster.apply(include_str!("postgres.yaml"))?;
    cluster.pod_ready(POD, TIMEOUT)?;
    query(cluster, "CREATE TABLE kept AS SELECT 'row' AS value").map(drop)
}

pub fn has_its_row(cluster: &Cluster) -> Result<()> {
    let rows = query(cluster, "SELECT value FROM kept")?;
    ensure!(rows == "row\n", "the table contains {rows:?}");
    Ok(())
}

fn query(cluster: &Cluster, query: &str) -> Result<String> {
    cluster.kubectl(&["exec", POD, "--", "psql", "--tuples-only", "--no-align", "--command", query])
}

/// Loads an image with the component `e2e-storage`.
pub fn load_image(cluster: &Cluster) -> Result<()> {
    let layer = Layer::of(&["e2e-storage"])?;
    layer.run(
        "ln -s ../proc/self/mounts etc/mtab; echo db:x:999:999::/: > etc/passwd; ln -s usr/{bin,lib,lib64} .",
        &[],
    )?;
    layer.load(cluster, &[("storage:1", serde_json::json!({}))])
}
