//! PostgreSQL in a StatefulSet, with a volume of the default StorageClass.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::cli;
use e2e::cluster::Cluster;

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
    let files = cli::component("e2e-storage")?;
    let directory = tempfile::tempdir().context("creating a directory for the image")?;
    let shell = r#"mkdir --parents links/etc
        ln -s ../proc/self/mounts links/etc/mtab
        echo db:x:999:999::/: > links/etc/passwd
        ln -s usr/bin links/bin
        ln -s usr/lib links/lib
        ln -s usr/lib64 links/lib64
        tar --create --file layer.tar --directory "$1" . --directory "$PWD/links" bin etc lib lib64
        digest=$(sha256sum layer.tar | cut -d ' ' -f 1)
        echo '{"architecture":"amd64","os":"linux","rootfs":{"type":"layers","diff_ids":["sha256:'$digest'"]}}' > config.json
        echo '[{"Config":"config.json","RepoTags":["storage:1"],"Layers":["layer.tar"]}]' > manifest.json
        tar --create --file image.tar layer.tar config.json manifest.json"#;
    let mut command = Command::new("sh");
    let status = command.args(["-ec", shell, "sh"]).arg(files).current_dir(directory.path()).status();
    ensure!(status.context("starting a shell")?.success(), "creating an image failed");
    cli::run(["lab", "load", "--lab", cluster.lab(), &directory.path().join("image.tar").to_string_lossy()])
        .map(drop)
}
