//! A lab that exists only while a command works with it.

use std::path::{Path, PathBuf};

use anyhow::Result;
use cluster::copy::Described;
use fleet::node::Site;
use machine_config::encryption::EncryptionKeys;

use crate::{Context, driver, running, setup, up};

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Lab")]
pub struct ThrowawayArgs {
    /// Directory of the images. Default: as for slipway lab up
    #[arg(long, value_name = "DIR")]
    images: Option<PathBuf>,
    /// How to run the machines. Default: qemu if KVM is available, otherwise uml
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
        context: &dyn Context,
        work: impl FnOnce(&Path, &Site) -> Result<T>,
    ) -> Result<T> {
        let described = Described::parse(&self.description, &context.catalog()?)?;
        let memory = described
            .plan
            .machines
            .iter()
            .map(|it| (it.name.to_string(), setup::usual_mib(it) + self.more_mib));
        let (images, key, memory) = (images.clone(), key.clone(), memory.collect());
        let args = up::Options { images, driver: *driver, key, memory, ..up::Options::default() };
        let booted = up::boot(&args, &described, Some(self.keys), context)?;
        booted.remove_after(context, |lab, cluster| work(cluster, &running::own_site(lab)))
    }
}
