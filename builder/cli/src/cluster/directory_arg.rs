//! A cluster's directory, as an argument or with `--cluster`.

use std::env;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};

const VARIABLE: &str = "SLIPWAY_CLUSTER";

#[derive(Debug, clap::Args)]
pub(super) struct DirectoryArg {
    /// Cluster directory, the same as --cluster
    #[arg(value_name = "DIR", required_unless_present = "cluster")]
    directory: Option<PathBuf>,
    /// Cluster directory
    #[arg(long, value_name = "DIR", env = VARIABLE)]
    cluster: Option<PathBuf>,
}

impl DirectoryArg {
    /// The argument overrides the environment variable, but must not contradict the option.
    pub(super) fn path(&self) -> Result<&Path> {
        if let (Some(argument), Some(option)) = (&self.directory, &self.cluster)
            && argument != option
            && env::var_os(VARIABLE).is_none_or(|variable| variable != *option)
        {
            bail!(
                "both {} and --cluster {} name a cluster: remove one",
                argument.display(),
                option.display()
            );
        }
        self.directory.as_deref().or(self.cluster.as_deref()).context("name the cluster with --cluster")
    }
}
