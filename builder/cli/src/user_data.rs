//! `slipway config user-data`

use std::path::PathBuf;

use anyhow::{Result, ensure};
use cluster::git;
use cluster::private_file::{self, Readers};
use fleet::cloud::{STUB_DAYS, user_data};
use machine_config::MachineName;
use machine_config::platform::STUB;
use serde_json::json;

use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Machines or pools of the cluster
    #[arg(value_name = "NAME", required = true)]
    names: Vec<MachineName>,
    /// Cluster directory
    #[arg(long, value_name = "DIR", env = "SLIPWAY_CLUSTER")]
    cluster: PathBuf,
    /// Directory for the files NAME.user-data
    #[arg(short, long, value_name = "DIR", default_value = ".")]
    output: PathBuf,
}

pub fn run(Args { names, cluster, output }: &Args, context: &Context) -> Result<()> {
    ensure!(
        !git::is_stale(cluster),
        "git has brought other configs: run slipway cluster unpack {}",
        cluster.display()
    );
    cluster::usage::note_export(cluster);
    for name in names {
        let (text, path) = (user_data(cluster, name)?, output.join(format!("{name}.user-data")));
        git::ignore_file(&path)?;
        private_file::write(&path, text.as_bytes(), Readers::Owner)?;
        let (is_stub, shown) = (text.starts_with(STUB), path.display());
        if context.json {
            println!("{}", json!({ "name": name, "file": path, "bytes": text.len(), "stub": is_stub }));
        } else if is_stub {
            println!("{shown}: a stub; within {STUB_DAYS} days, boot {name} and run slipway cluster apply");
        } else {
            println!("{shown}: the signed config; keep it out of git");
        }
    }
    Ok(())
}
