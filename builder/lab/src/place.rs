//! Decides whether a command acts on a lab or on real machines.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};
use cluster::copy;
use cluster::usage::Usage;
use fleet::node::Site;

use crate::record::{self, UpRecord};
use crate::running::{self, ClusterLab};

#[derive(Debug, Clone, Copy, clap::Args)]
pub struct NoLab {
    /// Act on the real machines, even while a lab is running a copy of the cluster
    #[arg(long, env = "SLIPWAY_NO_LAB", value_parser = clap::builder::FalseyValueParser::new(), help_heading = "Machines")]
    pub no_lab: bool,
}

#[derive(Debug, Clone)]
pub struct Place {
    /// The directory that the command reads and writes.
    pub directory: PathBuf,
    pub site: Site,
    /// The command has named this directory, and `directory` is the lab's copy of it.
    pub original: Option<PathBuf>,
}

impl Place {
    pub fn real(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), site: Site::Real, original: None }
    }

    pub fn of_directory(named: &Path, NoLab { no_lab }: NoLab) -> Result<Self> {
        let labs = running::list(Some(named))?;
        if let Some(lab) = running::with_cluster(&labs, named).filter(|lab| lab.has_own_directory()) {
            ensure!(!no_lab, "{} belongs to lab {}, and has no real machines", named.display(), lab.name);
            return Self::of_lab(lab);
        }
        let mut own = labs.iter().filter(|lab| lab.is_of(named));
        let Some(lab) = own.next().filter(|_| !no_lab) else { return Ok(Self::real(named)) };
        if let Some(other) = own.find(|other| other.ports.is_some()) {
            bail!(
                "the labs {} and {} both run {}: remove one, or use --node LAB/MACHINE",
                lab.name,
                other.name,
                named.display()
            );
        }
        let directory = separate(lab)?;
        let original = directory.starts_with(lab.dir.path()).then(|| named.to_owned());
        let place = Self { directory, site: lab.site(), original };
        if Usage::of(named)? == Usage::Real {
            place.refuse_if_ambiguous()?;
        }
        Ok(place)
    }

    pub fn of_lab(lab: &ClusterLab) -> Result<Self> {
        Ok(Self { directory: separate(lab)?, site: lab.site(), original: None })
    }

    /// Fails if the named directory may also have real machines.
    pub fn refuse_if_ambiguous(&self) -> Result<()> {
        let (Some(original), Site::Lab { name, .. }) = (&self.original, &self.site) else { return Ok(()) };
        bail!(
            "lab {name} has a copy of {}, so this could mean the lab or real machines:\n  for the real machines, add \
             --no-lab\n  for the lab, name the directory {}",
            original.display(),
            self.directory.display()
        )
    }
}

/// Returns the directory of a lab's cluster. A shared one is copied as soon as real machines may depend on it.
fn separate(lab: &ClusterLab) -> Result<PathBuf> {
    let is_shared = match Usage::of(&lab.cluster)? {
        Usage::Labs => true,
        Usage::Unknown => record::lab_only_path(&lab.dir).exists(),
        Usage::Real => false,
    };
    if is_shared || lab.has_own_directory() {
        return Ok(lab.cluster.clone());
    }
    let cluster = record::own_cluster_path(&lab.dir);
    copy::directory(&lab.cluster, &cluster)?;
    running::link(&cluster, &lab.dir);
    UpRecord { cluster: cluster.clone(), original: Some(lab.cluster.clone()), ..UpRecord::read(&lab.dir)? }
        .write(&lab.dir)?;
    Ok(cluster)
}
