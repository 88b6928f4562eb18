//! The commands: one file each, with `Args` and `run`. Results go to stdout, progress and logs to stderr.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use anyhow::Context as _;
use clap::{Parser, Subcommand};
use images::build::{BuildContext, Options};
use images::lock::Lock;
use images::profile::{Catalog, Profiles};
use images::store::Store;
use progress::Progress;

pub mod build;
pub mod cluster;
pub mod completion;
pub mod config;
pub mod fetch;
mod freshness;
pub mod inspect;
pub mod keys;
pub mod lab;
pub mod lock;
pub mod man;
pub mod mirror;
pub mod node;
pub mod serve;
mod sources;
mod sys;
pub mod verify;

pub use sys::die_of_broken_pipe;

/// `0.1.0`, followed by the commit in programs of a release.
static VERSION: LazyLock<String> = LazyLock::new(|| {
    let commit = option_env!("SLIPWAY_COMMIT").map(|commit| format!(" (commit {commit})"));
    format!("{}{}", env!("CARGO_PKG_VERSION"), commit.unwrap_or_default())
});

/// Builds images for Kubernetes machines, boots them as a cluster, and operates the machines.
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
    /// Print JSON: results on stdout, progress as one object per line
    #[arg(long, global = true)]
    json: bool,
    /// Log more on stderr. Repeat for all log lines
    #[arg(short, long, action = clap::ArgAction::Count, global = true)]
    verbose: u8,
    /// Directory that contains `profiles/`. Default: the working directory or one above it, or else the profiles and
    /// sources in this program
    #[arg(long, value_name = "DIR", env = "SLIPWAY_ROOT", global = true)]
    root: Option<PathBuf>,
    /// Directory for downloads and builds. Default: `~/.cache/slipway`
    #[arg(long, value_name = "DIR", env = "SLIPWAY_STORE", global = true)]
    store: Option<PathBuf>,
    #[command(flatten)]
    downloads: mirror::MirrorArgs,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Pin the profiles' inputs by digest in `profiles/slipway.lock`
    Lock,
    /// Download sources, or carry them in a file to a site without internet
    Fetch(fetch::Args),
    /// Build images, kernels and tools
    Build(build::Args),
    /// Rebuild a boot medium from source and compare
    Verify(verify::Args),
    /// Show the contents of images and disks
    Inspect(inspect::Args),
    /// Create the keys that sign machine configs and boot loaders
    Keys(keys::Args),
    /// Create a cluster's secrets and signed machine configs
    Cluster(cluster::Args),
    /// Sign, verify and show machine configs
    Config(config::Args),
    /// Boot machines over the network, and give them their configs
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
            Verb::Lock => lock::run(context),
            Verb::Fetch(args) => fetch::run(args, context),
            Verb::Build(args) => build::run(args, context),
            Verb::Verify(args) => verify::run(args, context),
            Verb::Inspect(args) => inspect::run(args, context),
            Verb::Keys(args) => keys::run(args, context),
            Verb::Cluster(args) => cluster::run(args, context),
            Verb::Config(args) => config::run(args, context),
            Verb::Serve(args) => serve::run(&args, context),
            Verb::Lab(args) => lab::run(args, context),
            Verb::Node(verb) => node::run(verb, context),
            Verb::Completion(args) => completion::run(&args),
            Verb::Man(args) => man::run(&args, context),
        }
    }
}

/// Where `slipway build` puts images.
const OUT: &str = "out";

/// The directory of images: the named one, or `images` beside this program as in a release, or `out`.
fn image_directory(named: Option<&Path>) -> PathBuf {
    let program = std::env::current_exe().unwrap_or_default();
    match named {
        Some(directory) => directory.to_owned(),
        None => images_beside(&program).unwrap_or_else(|| PathBuf::from(OUT)),
    }
}

fn images_beside(program: &Path) -> Option<PathBuf> {
    Some(program.parent()?.join("images")).filter(|images| images.is_dir())
}

/// Settings that all commands share.
#[derive(Debug)]
pub struct Context {
    pub json: bool,
    /// The number of `-v` options.
    pub verbose: u8,
    pub progress: Progress,
    root: Option<PathBuf>,
    store: Option<PathBuf>,
    downloads: mirror::MirrorArgs,
}

impl Context {
    /// The named directory with `profiles/`, or the one that contains the working directory.
    pub fn checkout(&self) -> anyhow::Result<Option<PathBuf>> {
        if let Some(root) = &self.root {
            let root = std::path::absolute(root)
                .with_context(|| format!("finding the directory {}", root.display()))?;
            return Ok(Some(root));
        }
        // A removed working directory is in no checkout.
        let here = std::env::current_dir().unwrap_or_default();
        let is_checkout = |directory: &&Path| directory.join("profiles/components").is_dir();
        Ok(here.ancestors().find(is_checkout).map(Path::to_path_buf))
    }

    /// The profiles of the checkout, or else those in this program.
    pub fn profiles(&self) -> anyhow::Result<Profiles> {
        let root = match self.checkout()? {
            Some(root) => root,
            None => sources::unpack(&self.store()?)?,
        };
        Ok(Profiles::load(&root)?)
    }

    /// The roles and add-ons of the profiles. Needs no store.
    pub fn catalog(&self) -> anyhow::Result<Catalog> {
        let Some(root) = self.checkout()? else { return Ok(Catalog::shipped()?) };
        let Profiles { roles, addons, .. } = Profiles::load(&root)?;
        Ok(Catalog { roles, addons })
    }

    /// The user's options for downloads.
    #[must_use]
    pub fn options(&self) -> Options {
        self.downloads.clone().options()
    }

    /// What downloads and builds need.
    pub fn build(&self, options: Options) -> anyhow::Result<BuildContext> {
        let profiles = self.profiles()?;
        let lock = Lock::load(&profiles.lock_path())?;
        Ok(BuildContext::new(profiles, lock, self.store()?, self.progress.clone(), options))
    }

    pub fn store(&self) -> anyhow::Result<Store> {
        Ok(match &self.store {
            Some(directory) => Store::open(directory)?,
            None => Store::open(&Store::default_directory()?)?,
        })
    }

    /// Logs to stderr: warnings, or more with `-v`.
    pub fn start_logging(&self) {
        let level = match self.verbose {
            0 => tracing::Level::WARN,
            1 => tracing::Level::DEBUG,
            _ => tracing::Level::TRACE,
        };
        tracing_subscriber::fmt()
            .with_writer(self.progress.log_writer())
            .with_max_level(level)
            .with_target(self.verbose > 1)
            .without_time()
            .init();
    }

    /// Prints the error that ended the command.
    pub fn report(&self, error: &anyhow::Error) {
        let text = format!("{error:#}");
        // The JSON document on stdout is complete and already has each machine's error.
        if error.is::<node::Failed>() { self.progress.complain(&text) } else { self.progress.error(&text) }
    }
}

#[cfg(test)]
fn demo() -> fleet::cluster::Plan {
    plan_of(fleet::cluster::examples::DEMO)
}

/// Parses a description that refers to the roles of this repository.
#[cfg(test)]
fn plan_of(description: &str) -> fleet::cluster::Plan {
    fleet::cluster::Plan::parse(description, &Catalog::shipped().unwrap()).unwrap()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_of_a_release_are_beside_its_program() {
        let release = tempfile::tempdir().unwrap();
        let program = release.path().join("slipway");
        assert_eq!(images_beside(&program), None);
        std::fs::create_dir(release.path().join("images")).unwrap();
        assert_eq!(images_beside(&program), Some(release.path().join("images")));
        assert_eq!(image_directory(Some(Path::new("mine"))), Path::new("mine"));
    }
}
