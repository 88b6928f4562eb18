//! `slipway verify`: rebuilds a boot medium from this checkout and compares.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Result, bail};
use cluster::keys;
use machine_config::Arch;

use crate::{Context, build};

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Disk image, ISO image or unified kernel image
    file: PathBuf,
    /// Role of the image, such as `worker` or `worker-arm64`. Default: the name of its directory
    #[arg(long)]
    role: Option<String>,
    #[command(flatten)]
    kubernetes: build::KubernetesArgs,
    /// Cluster that the image was built for, if it was given to `slipway build`
    #[arg(long, value_name = "DIR", env = "SLIPWAY_CLUSTER")]
    cluster: Option<PathBuf>,
    /// Public key that the image trusts. Default: all public keys in `~/.config/slipway/keys`
    #[arg(long = "trust-key", value_name = "FILE.pub")]
    trust_keys: Vec<PathBuf>,
    /// Expect an image without trusted keys, such as a release image
    #[arg(long, conflicts_with = "trust_keys")]
    trust_first: bool,
}

pub fn run(args: Args, context: &Context) -> Result<()> {
    let file = std::path::absolute(&args.file)?;
    let role = match (args.role, file.parent().and_then(Path::file_name)) {
        (Some(role), _) => role,
        (None, Some(directory)) => directory.display().to_string(),
        (None, None) => bail!("name the role of {} with --role", file.display()),
    };
    let (role, arch) = Arch::split(&role);
    let trusted = if args.trust_first { Vec::new() } else { keys::trusted(&args.trust_keys)? };
    let mut build = build::prepare(args.cluster.as_deref(), &args.kubernetes, arch, context)?;
    // Programs from a cache would prove nothing about the sources.
    build.options.cache = images::cache::Policy::Never;
    images::verify::verify(&Arc::new(build), &file, role, trusted)?;
    if context.json {
        println!("{}", serde_json::json!({"event": "result", "identical": true}));
    } else {
        println!("identical");
    }
    Ok(())
}
