//! A lab with the description of a real cluster, on which its updates and edits are tried first.

use std::path::{Path, PathBuf};

use anyhow::Result;
use cluster::copy::Described;
use fleet::node::Site;
use images::profile::ComponentName;

use crate::freshness::{KUBECTL, UML_KERNEL};
use crate::hardware::HardwareArgs;
use crate::{Context, driver, pool, up};

const BOOT_SECONDS: u64 = 1200;

#[derive(Debug)]
pub struct Rehearsal<'a> {
    /// From [`Described::for_rehearsal`].
    pub described: Described,
    /// Has the disk images that the lab begins with.
    pub images: PathBuf,
    pub key: Option<&'a Path>,
}

impl Rehearsal<'_> {
    /// What the directory of images needs besides the roles.
    pub fn components() -> Result<Vec<ComponentName>> {
        let names = [Some(KUBECTL.0), driver::is_surely_uml(None).then_some(UML_KERNEL.0)];
        Ok(names.into_iter().flatten().map(str::parse).collect::<Result<_, _>>()?)
    }

    /// `work` gets the directory of the lab's cluster, which has secrets of its own, and a member of each pool.
    pub fn run<T>(self, context: &dyn Context, work: impl FnOnce(&Path, &Site) -> Result<T>) -> Result<T> {
        let args = up::Options {
            lab: Some("rehearsal".parse()?),
            images: Some(self.images),
            hardware: HardwareArgs::from_disks(),
            timeout: Some(BOOT_SECONDS),
            key: self.key.map(Path::to_owned),
            ..up::Options::default()
        };
        up::boot(&args, &self.described, None, context)?.remove_after(context, |lab, cluster| {
            for pool in &self.described.plan.pools {
                pool::add_first(lab, pool.name.as_str(), BOOT_SECONDS, context.progress())?;
            }
            work(cluster, &crate::running::own_site(lab))
        })
    }
}
