//! The labs of this user, with their clusters and the forwarded ports of their APIs.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use cluster::usage::Usage;
use fleet::node::site::{LabPorts, Site};
use lab::{LabDir, LabName, Labs};

use crate::record::UpRecord;
use crate::{Lab, kubeconfig, labs, setup};

#[derive(Debug, Clone)]
pub struct ClusterLab {
    pub name: LabName,
    /// The cluster's directory.
    pub cluster: PathBuf,
    /// The directory of which `cluster` is a copy.
    pub original: Option<PathBuf>,
    pub dir: LabDir,
    /// None while the lab is stopped.
    pub ports: Option<LabPorts>,
}

impl ClusterLab {
    pub(crate) fn has_own_directory(&self) -> bool {
        self.cluster.starts_with(self.dir.path())
    }

    /// Whether the lab runs this directory, or a copy of it.
    pub(crate) fn is_of(&self, directory: &Path) -> bool {
        let own = self.original.as_ref().unwrap_or(&self.cluster).canonicalize();
        own.is_ok_and(|own| directory.canonicalize().is_ok_and(|named| named == own))
    }

    pub fn site(&self) -> Site {
        Site::Lab { name: self.name.to_string(), ports: self.ports.clone() }
    }
}

/// A link in a cluster's directory to the lab that runs the cluster. Other users find the lab by it, such as root after
/// `sudo`.
const LINK: &str = "lab";

/// Links a cluster to its lab. Only other users need the link, so a directory without the right to write is no error.
pub(crate) fn link(cluster: &Path, lab: &LabDir) {
    let link = cluster.join(LINK);
    // Another file of this name stays.
    if link.is_symlink() {
        let _ = fs::remove_file(&link);
    }
    let _ = std::os::unix::fs::symlink(lab.path(), link);
}

/// The labs of this user and the lab of `cluster`, running ones first. Labs that are created or removed during the call are
/// left out.
pub fn list(cluster: Option<&Path>) -> Result<Vec<ClusterLab>> {
    let own = labs()?;
    let mut found = list_in(&own)?;
    let linked = cluster.and_then(|cluster| fs::read_link(cluster.join(LINK)).ok());
    if let Some((lab, root)) = linked.as_ref().and_then(|lab| Some((lab, lab.parent()?)))
        && lab.try_exists().with_context(|| format!("looking for the lab {}", lab.display()))?
        && !found.iter().any(|own_lab| own.dir(&own_lab.name).path() == lab)
    {
        found.extend(list_in(&Labs::in_directory(root.to_owned()))?);
    }
    found.sort_by_key(|lab| lab.ports.is_none());
    Ok(found)
}

fn list_in(labs: &Labs) -> Result<Vec<ClusterLab>> {
    let mut found = Vec::new();
    for lab in labs.list()? {
        let Some(record) = UpRecord::find(&labs.dir(&lab.name))? else { continue };
        let ports = lab.running.then(|| ports(labs, &lab.name)).flatten();
        found.push(ClusterLab {
            dir: labs.dir(&lab.name),
            name: lab.name,
            cluster: record.cluster,
            original: record.original,
            ports,
        });
    }
    Ok(found)
}

/// None if the lab goes down meanwhile.
fn ports(labs: &Labs, name: &LabName) -> Option<LabPorts> {
    let status = labs.open(name).and_then(|mut client| client.status()).ok()?;
    let machine = |forward: &lab::ForwardStatus| {
        Some((forward.name.strip_prefix(setup::NODE_API)?.to_owned(), forward.host))
    };
    Some(LabPorts {
        machines: status.forwards.iter().filter_map(machine).collect(),
        kubernetes: status.forwards.iter().find(|forward| forward.name == setup::API).map(|api| api.host),
        addresses: status.forwards.iter().map(|forward| (forward.target, forward.host)).collect(),
    })
}

/// The lab with the cluster in this directory.
pub fn with_cluster<'a>(labs: &'a [ClusterLab], cluster: &Path) -> Option<&'a ClusterLab> {
    let cluster = cluster.canonicalize().ok()?;
    labs.iter().find(|lab| lab.cluster.canonicalize().is_ok_and(|found| found == cluster))
}

/// Where the cluster in this directory runs, for those that only watch it.
pub fn site(cluster: &Path) -> Result<Site> {
    let labs = list(Some(cluster))?;
    let lab = with_cluster(&labs, cluster).or_else(|| labs.iter().find(|lab| lab.is_of(cluster)));
    Ok(match lab {
        Some(lab) if lab.has_own_directory() && !lab.is_of(cluster) || Usage::of(cluster)? != Usage::Real => {
            lab.site()
        }
        _ => Site::Real,
    })
}

pub(crate) fn own_site(lab: &Lab) -> Site {
    Site::Lab { name: lab.name.to_string(), ports: ports(&lab.labs, &lab.name) }
}

/// Lets commands reach more addresses in the running lab of a cluster, if there is one.
pub fn forward(cluster: &Path, mut targets: impl Iterator<Item = SocketAddr>) -> Result<()> {
    let all = list(None)?;
    let Some(lab) = with_cluster(&all, cluster).filter(|lab| lab.ports.is_some()) else { return Ok(()) };
    let mut client = labs()?.open(&lab.name)?;
    targets.try_for_each(|target| {
        client.forward(target).map(drop).with_context(|| format!("reaching {target} in the lab"))
    })
}

/// Gives a kubeconfig the port of the lab that runs the cluster, if there is one.
pub fn reachable_kubeconfig(site: Site, text: String) -> Result<String> {
    match site {
        Site::Lab { ports: Some(LabPorts { kubernetes: Some(port), .. }), .. } => {
            kubeconfig::through(&text, port)
        }
        _ => Ok(text),
    }
}

/// Gives the running lab of a cluster the administrator's new credentials.
pub fn update_kubeconfig(cluster: &Path) -> Result<()> {
    let all = list(None)?;
    let Some(lab) = with_cluster(&all, cluster).filter(|lab| lab.ports.is_some()) else { return Ok(()) };
    kubeconfig::write(&Lab::named(&lab.name)?, &lab.cluster)
}
