//! `slipway lab`: a cluster of virtual machines on this host, without root and without KVM.

mod artifacts;
mod cables;
mod cloud;
mod console;
mod down;
mod driver;
mod failure;
mod fault;
mod forward;
mod hardware;
mod kubeconfig;
mod kubectl;
mod list;
mod load;
mod machine;
mod network_boot;
pub mod place;
mod pool;
mod qemu;
mod record;
mod refresh;
mod rehearsal;
pub mod running;
mod secure_boot;
mod setup;
mod status;
mod throwaway;
mod timeline;
mod up;
mod watch;

use std::fmt;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use anyhow::{Context as _, Result, bail};
use cluster::config_disk;
use lab::{HostService, LabName, Labs, Protocol};

use crate::Context;

pub use rehearsal::Rehearsal;
pub use throwaway::{Throwaway, ThrowawayArgs};

/// A cluster on this host.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

impl Args {
    /// Whether the verb may end silently when its output is no longer read.
    pub(super) fn only_prints(&self) -> bool {
        matches!(&self.verb, Verb::Status(_) | Verb::Console(_) | Verb::Timeline(_) | Verb::List)
    }
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    /// Boot a cluster and wait until its nodes are Ready
    Up(Box<up::Args>),
    /// Show each machine's stage, services and last problem
    Status(LabArg),
    /// Print a machine's console since power-on
    Console(console::Args),
    /// Run kubectl against a lab's cluster
    Kubectl(kubectl::Args),
    /// Print the path of a lab's kubeconfig, for programs such as kubectl
    Kubeconfig(LabArg),
    /// Put local images on the nodes of a running lab
    Load(load::Args),
    /// Run the QEMU that labs use, with your own arguments
    Qemu(qemu::Args),
    /// Switch single machines on and off
    Machine(machine::Args),
    /// Add or remove members of a pool, as an autoscaling group would
    Pool(pool::Args),
    /// Inject faults: links, partitions, hanging machines, disks, clocks
    Fault(fault::Args),
    /// Forward a port of this host to an address in the lab, such as that of a LoadBalancer Service, and print the port
    Forward(forward::Args),
    /// Show the milestones of each machine's last boot
    Timeline(LabArg),
    /// List the labs of this user
    List,
    /// Stop a lab and remove it
    Down(LabArg),
    /// Run the supervisor of a lab
    #[command(hide = true)]
    #[cfg(target_os = "linux")]
    Supervise {
        #[arg(long)]
        publish: Vec<u16>,
        directory: PathBuf,
    },
}

pub fn run(args: Args, context: &Context) -> Result<()> {
    match args.verb {
        Verb::Up(args) => up::run(*args, context),
        Verb::Status(args) => status::run(&args, context),
        Verb::Console(args) => console::run(&args),
        Verb::Kubectl(args) => kubectl::run(&args),
        Verb::Kubeconfig(args) => kubeconfig::run(&args),
        Verb::Load(args) => load::run(&args, context),
        Verb::Qemu(args) => qemu::run(&args, context),
        Verb::Machine(args) => machine::run(args, context),
        Verb::Pool(args) => pool::run(&args, context),
        Verb::Fault(args) => fault::run(args),
        Verb::Forward(args) => forward::run(&args),
        Verb::Timeline(args) => timeline::run(&args, context),
        Verb::List => list::run(context),
        Verb::Down(args) => down::run(&args, context),
        #[cfg(target_os = "linux")]
        Verb::Supervise { publish, directory } => supervise(&directory, &publish),
    }
}

#[cfg(target_os = "linux")]
fn supervise(directory: &Path, publish: &[u16]) -> Result<()> {
    let images = lab_registry::ImageStore::of(directory);
    let registry = HostService {
        port: lab_registry::server::PORT,
        protocol: Protocol::Tcp,
        address: lab_registry::server::start(images)?,
    };
    let mut services = vec![registry];
    services.extend(publish.iter().map(|port| HostService {
        port: *port,
        protocol: Protocol::Tcp,
        address: (Ipv4Addr::LOCALHOST, *port).into(),
    }));
    services.extend(cloud::start(lab::LabDir::at(directory))?);
    services.extend(network_boot::start(&lab::LabDir::at(directory))?);
    lab::supervise(directory, &services, lab_boot::loader::select)
        .with_context(|| format!("running the lab in {}", directory.display()))
}

/// `~/.local/state/slipway`, or below `XDG_STATE_HOME`.
fn state_directory() -> Result<PathBuf> {
    let state = std::env::var_os("XDG_STATE_HOME")
        .map(PathBuf::from)
        .filter(|path| path.is_absolute())
        .or_else(|| std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".local/state")));
    state
        .map(|state| state.join("slipway"))
        .context("finding the directory of labs: neither XDG_STATE_HOME nor HOME is set")
}

fn labs() -> Result<Labs> {
    Ok(Labs::in_directory(state_directory()?.join("labs")))
}

/// The lab of a verb.
#[derive(Debug, clap::Args)]
pub struct LabArg {
    /// Lab name. Default: the only running lab
    lab: Option<LabName>,
}

impl LabArg {
    fn find(&self, labs: &Labs) -> Result<LabName> {
        find_lab(labs, self.lab.as_ref())
    }
}

/// `[LAB/]MACHINE` on the command line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MachineName {
    pub lab: Option<LabName>,
    pub machine: String,
}

impl FromStr for MachineName {
    type Err = lab::Error;

    fn from_str(text: &str) -> Result<Self, lab::Error> {
        Ok(match text.split_once('/') {
            Some((lab, machine)) => Self { lab: Some(lab.parse()?), machine: machine.to_owned() },
            None => Self { lab: None, machine: text.to_owned() },
        })
    }
}

impl fmt::Display for MachineName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(lab) = &self.lab {
            write!(f, "{lab}/")?;
        }
        f.write_str(&self.machine)
    }
}

impl MachineName {
    /// The lab, and the machine's name in it.
    fn find(&self, labs: &Labs) -> Result<(LabName, &str)> {
        let lab = find_lab(labs, self.lab.as_ref())?;
        let spec = labs.dir(&lab).read_spec()?;
        if !spec.machines.iter().any(|known| known.name == self.machine) {
            let names: Vec<&str> = spec.machines.iter().map(|known| known.name.as_str()).collect();
            bail!("lab {lab} has no machine named {}; it has {}", self.machine, names.join(", "));
        }
        Ok((lab, &self.machine))
    }
}

/// The named lab, or else the only running one, or else the only one.
fn find_lab(labs: &Labs, name: Option<&LabName>) -> Result<LabName> {
    if let Some(name) = name {
        if !labs.dir(name).is_lab() {
            bail!("there is no lab named {name} (see: slipway lab list)");
        }
        return Ok(name.clone());
    }
    let all = labs.list()?;
    let running: Vec<_> = all.iter().filter(|lab| lab.running).collect();
    match (running.as_slice(), all.as_slice()) {
        ([only], _) => Ok(only.name.clone()),
        ([], [only]) => Ok(only.name.clone()),
        (_, []) => bail!("there is no lab; boot one with: slipway lab up"),
        _ => {
            let names: Vec<&str> = all.iter().map(|lab| lab.name.as_str()).collect();
            bail!("there are several labs: name one of {}", names.join(", "))
        }
    }
}
