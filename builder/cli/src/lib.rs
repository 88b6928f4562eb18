//! The commands: one file each, with `Args` and `run`. Results go to stdout, progress and logs to stderr.

use std::path::PathBuf;
use std::sync::LazyLock;

use clap::{Parser, Subcommand};
use progress::Progress;

pub mod build;
pub mod cache;
pub mod cluster;
pub mod completion;
pub mod config;
mod context;
pub mod fetch;
pub mod help;
pub mod inspect;
pub mod keys;
pub mod lab;
pub mod lock;
pub mod man;
pub mod mirror;
pub mod node;
#[cfg(target_os = "linux")]
pub mod serve;
mod sources;
mod sys;
mod user_data;
pub mod verify;

pub use context::Context;
pub use sys::die_of_broken_pipe;

/// `0.1.0`, followed by the commit in programs of a release.
static VERSION: LazyLock<String> = LazyLock::new(|| {
    let commit = option_env!("SLIPWAY_COMMIT").map(|commit| format!(" (commit {commit})"));
    format!("{}{}", env!("CARGO_PKG_VERSION"), commit.unwrap_or_default())
});

/// Build immutable OS images for Kubernetes machines, boot them as a cluster, and operate it.
#[derive(Debug, Parser)]
#[command(name = "slipway", version = VERSION.as_str(), propagate_version = true)]
pub struct Cli {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Args)]
struct Global {
    /// Print results as JSON on stdout, and progress as one JSON object per line
    #[arg(long, global = true)]
    json: bool,
    /// Log more details to stderr. Repeat to log everything
    #[arg(short, long, action = clap::ArgAction::Count, global = true)]
    verbose: u8,
    /// Directory that contains `profiles/`. Default: the working directory or its closest parent that has one.
    /// Outside a checkout, slipway uses its built-in profiles and sources
    #[arg(long, value_name = "DIR", env = "SLIPWAY_ROOT", global = true)]
    root: Option<PathBuf>,
    /// Directory for downloads and builds. Default: `~/.cache/slipway`
    #[arg(long, value_name = "DIR", env = "SLIPWAY_STORE", global = true)]
    store: Option<PathBuf>,
    #[command(flatten)]
    downloads: mirror::MirrorArgs,
    #[command(flatten)]
    cache: cache::CacheArgs,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Update the lock file to the latest patch releases and Debian packages
    Lock(lock::Args),
    /// Download sources, or bundle them for an air-gapped site
    Fetch(fetch::Args),
    /// Build images, kernels and tools
    Build(build::Args),
    /// Share built components with other computers through a cache
    Cache(cache::Args),
    /// Check that a boot image can be reproduced from source
    Verify(verify::Args),
    /// Show the contents of images and disks
    Inspect(inspect::Args),
    /// Create the keys that sign machine configs and boot loaders
    Keys(keys::Args),
    /// Create a cluster from its description, and apply changes to it
    Cluster(cluster::Args),
    /// Sign, verify and show machine configs
    Config(config::Args),
    /// Boot machines over the network, and give them their configs
    #[cfg(target_os = "linux")]
    Serve(serve::Args),
    /// Run a cluster on this host, without root or KVM
    Lab(lab::Args),
    #[command(flatten)]
    Node(node::Verb),
    /// Print a shell's completion script
    Completion(completion::Args),
    /// Write manual pages
    Man(man::Args),
}

impl Cli {
    #[must_use]
    pub fn context(&self) -> Context {
        Context {
            json: self.global.json,
            verbose: self.global.verbose,
            root: self.global.root.clone(),
            store: self.global.store.clone(),
            downloads: self.global.downloads.clone(),
            cache: self.global.cache.clone(),
            progress: Progress::for_this_terminal(self.global.json),
        }
    }

    /// Commands that only print may end silently when their output is closed. Others have child processes and
    /// connections, and report broken pipes.
    #[must_use]
    pub fn only_prints(&self) -> bool {
        match &self.verb {
            Verb::Inspect(_) => true,
            Verb::Lab(args) => args.only_prints(),
            Verb::Completion(_) => true,
            _ => false,
        }
    }

    pub fn run(self, context: &Context) -> anyhow::Result<()> {
        match self.verb {
            Verb::Lock(args) => lock::run(&args, context),
            Verb::Fetch(args) => fetch::run(args, context),
            Verb::Build(args) => build::run(args, context),
            Verb::Cache(args) => cache::run(args, context),
            Verb::Verify(args) => verify::run(args, context),
            Verb::Inspect(args) => inspect::run(args, context),
            Verb::Keys(args) => keys::run(args, context),
            Verb::Cluster(args) => cluster::run(args, context),
            Verb::Config(args) => config::run(args, context),
            #[cfg(target_os = "linux")]
            Verb::Serve(args) => serve::run(&args, context),
            Verb::Lab(args) => lab::run(args, context),
            Verb::Node(verb) => node::run(verb, context),
            Verb::Completion(args) => completion::run(&args),
            Verb::Man(args) => man::run(&args, context),
        }
    }
}
