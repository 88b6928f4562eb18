//! `slipway cache`, and the options with which builds use a cache.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use cluster::keys;
use images::cache::{Filled, Policy, Trust, Writer};
use images::make;
use images::profile::ComponentName;
use lab_cluster::freshness::{KUBECTL, UML_KERNEL};
use machine_config::Arch;
use serde_json::json;
use trust::envelope::PublicKey;

use crate::mirror::HEADING;
use crate::{Context, build};

// Parsed only when a build needs them, so that a wrong variable does not break commands such as `status`.
#[derive(Debug, Clone, clap::Args)]
pub struct CacheArgs {
    /// Take built components from this cache instead of compiling them
    #[arg(long, value_name = "DIR|URL", env = "SLIPWAY_CACHE", hide_env_values = true, global = true, help_heading = HEADING)]
    cache: Option<String>,
    /// Trust a cache signed with this key. Default: all public keys in `~/.config/slipway/keys`
    #[arg(long, value_name = "KEY|FILE.pub", env = "SLIPWAY_CACHE_KEY", global = true, help_heading = HEADING)]
    cache_key: Option<String>,
    /// Trust the cache only if its index.json has this digest, instead of checking a signature
    #[arg(long, value_name = "SHA256", env = "SLIPWAY_CACHE_DIGEST", global = true, help_heading = HEADING)]
    cache_digest: Option<String>,
    /// Ignore shared caches, and use only components built on this computer
    #[arg(long, global = true, help_heading = HEADING)]
    pub(crate) no_cache: bool,
}

impl CacheArgs {
    pub(crate) fn policy(&self) -> Result<Policy> {
        match given(self.cache.as_deref()) {
            _ if self.no_cache => Ok(Policy::Never),
            Some(location) => Ok(Policy::Ask(location.parse()?, self.trust()?)),
            None => Ok(Policy::Stored),
        }
    }

    fn trust(&self) -> Result<Trust> {
        if let Some(digest) = given(self.cache_digest.as_deref()) {
            return Ok(Trust::Digest(digest.to_lowercase().parse().context("reading --cache-digest")?));
        }
        let Some(key) = given(self.cache_key.as_deref()) else {
            let own = keys::trusted_by_default()?.into_iter().map(|key| PublicKey::parse(key.text()));
            return Ok(Trust::Keys(own.collect::<Result<_, _>>()?));
        };
        let key = PublicKey::parse(key).or_else(|_| keys::load_public_key(Path::new(key)));
        Ok(Trust::Keys(vec![key.context("--cache-key is neither a public key nor a file with one")?]))
    }
}

/// CI systems pass a variable that has no value as an empty one.
fn given(value: Option<&str>) -> Option<&str> {
    value.map(str::trim).filter(|value| !value.is_empty())
}

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    /// Build components, and add them to a signed cache
    ///
    /// Components of other versions stay in the cache, and damaged ones are replaced. Share the directory, or publish it
    /// with any web server.
    Fill(Fill),
}

#[derive(Debug, clap::Args)]
struct Fill {
    /// Directory of the cache. It is created if necessary
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Add the components of these roles. Default without --component: all roles, kubectl and the kernel of labs
    #[arg(value_name = "ROLE")]
    roles: Vec<String>,
    /// Add this component. Can be repeated
    #[arg(long = "component", value_name = "NAME")]
    components: Vec<ComponentName>,
    #[command(flatten)]
    kubernetes: build::KubernetesArgs,
    /// Use the Kubernetes version, extensions and lock file of the cluster in this directory
    #[arg(long, value_name = "DIR", env = "SLIPWAY_CLUSTER")]
    cluster: Option<PathBuf>,
    /// Architecture of the components: `x86-64` or `arm64`
    #[arg(long, default_value_t)]
    arch: Arch,
    /// Key that signs the cache. Default: ~/.config/slipway/keys/config.key
    #[arg(long, value_name = "FILE.key")]
    key: Option<PathBuf>,
}

pub fn run(Args { verb: Verb::Fill(mut args) }: Args, context: &Context) -> Result<()> {
    let key = keys::load_signing_key(args.key.as_deref())?;
    let build = build::prepare(args.cluster.as_deref(), &args.kubernetes, args.arch, context)?;
    if args.roles.is_empty() && args.components.is_empty() {
        args.roles = build.profiles.roles.keys().cloned().collect();
        if args.arch == Arch::X86_64 {
            args.components = vec![KUBECTL.0.parse()?, UML_KERNEL.0.parse()?];
        }
    }
    let mut names = images::compose::needs(&args.roles, &build.profiles)?;
    names.extend(args.components);

    let (build, directory) = (Arc::new(build), args.directory.display());
    let filling = || format!("filling the cache {directory}");
    let writer = Writer::open(&build, &args.directory, &key).with_context(filling)?;
    let Filled { added, unchanged, digest } =
        writer.add(&make::components(&build, &names)?).with_context(filling)?;
    let public = key.public_text()?;
    if context.json {
        let result = json!({"event": "result", "added": added, "unchanged": unchanged, "digest": digest, "key": public});
        println!("{result}");
    } else {
        println!("{directory}: {} components added, {unchanged} unchanged", added.len());
        println!("use it with: --cache {directory} --cache-key {public}");
        println!("or pin its present contents: --cache {directory} --cache-digest {digest}");
    }
    Ok(())
}
