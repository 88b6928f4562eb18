//! Boots a cluster with objects in its `manifests`.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result};

use crate::cli;
use crate::cluster::Cluster;

pub const FILE: &str = "own.yaml";

pub fn boot_with(description: &str, objects: &str) -> Result<Cluster> {
    let description = format!("manifests = [\"{FILE}\"]\n{description}");
    Cluster::boot_made(&description, &["--driver", &cli::driver()], |description, files| {
        fs::write(Path::new(description).with_file_name(FILE), objects).context("writing a manifest")?;
        cli::run(["cluster", "new", description, "--output", files]).map(drop)
    })
}
