//! A lab that exists only while a command works with it.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use cluster::copy::Described;
use fleet::node::Site;
use machine_config::encryption::EncryptionKeys;

use super::{down, driver, running, setup, up};
use crate::Context;

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Lab")]
pub struct ThrowawayArgs {
    /// Directory of the images. Default: as for slipway lab up
    #[arg(long, value_name = "DIR")]
    images: Option<PathBuf>,
    /// Driver of the machines. Default: qemu where KVM works, or else uml
    #[arg(long, value_enum)]
    driver: Option<driver::Kind>,
    /// Signing key that the images trust. Default: ~/.config/slipway/keys/config.key, or else a new key
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
}

#[derive(Debug)]
pub struct Throwaway {
    pub description: String,
    /// For Secrets. All other secrets are new.
    pub keys: EncryptionKeys,
    /// Added to the usual memory of each machine.
    pub more_mib: u32,
}

impl Throwaway {
    /// `work` gets the directory of the lab's cluster. If this process is killed, the machines end with it.
    pub fn run<T>(
        self,
        ThrowawayArgs { images, driver, key }: &ThrowawayArgs,
        context: &Context,
        work: impl FnOnce(&Path, &Site) -> Result<T>,
    ) -> Result<T> {
        let described = Described::parse(&self.description, &context.catalog()?)?;
        let memory = described
            .plan
            .machines
            .iter()
            .map(|it| (it.name.to_string(), setup::usual_mib(it) + self.more_mib));
        let (images, key, memory) = (images.clone(), key.clone(), memory.collect());
        let args = up::Args { images, driver: *driver, key, memory, ..up::Args::default() };
        with_lab(up::boot(&args, &described, Some(self.keys), context)?, context, work)
    }
}

/// Removes the lab after `work`, unless that has failed.
pub(super) fn with_lab<T>(
    mut lab: up::Booted,
    context: &Context,
    work: impl FnOnce(&Path, &Site) -> Result<T>,
) -> Result<T> {
    let outcome = running::own_site(&lab.name).and_then(|site| work(&lab.record.cluster, &site));
    // The logs of a failed lab are kept.
    lab.record.failure = outcome.as_ref().err().map(|error| format!("{error:#}"));
    lab.record.write(&lab.dir)?;
    drop(lab.guard);
    lab.labs.down(&lab.name).with_context(|| format!("stopping lab {}", lab.name))?;
    down::discard(&lab.labs, &lab.name, context)?;
    outcome
}
