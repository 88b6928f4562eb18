//! `slipway lab`: a cluster of virtual machines on this host, without root and without KVM.

mod console;
mod fault;
mod machine;
mod status;
pub mod target;
mod timeline;
mod up;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result};
use lab::LabName;
use lab_cluster::record::kubeconfig_path;
use lab_cluster::{Lab, MachineName, driver, labs, pool};
use serde_json::json;

use crate::Context;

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
    Up(Box<lab_cluster::up::Options>),
    /// Show each machine's stage, services and last problem
    Status(LabArg),
    /// Print a machine's console since power-on
    Console(console::Args),
    /// Run kubectl against a lab's cluster
    Kubectl {
        #[command(flatten)]
        lab: LabArg,
        /// Arguments of kubectl
        #[arg(last = true, value_name = "ARGS")]
        args: Vec<OsString>,
    },
    /// Print the path of a lab's kubeconfig, for programs such as kubectl
    Kubeconfig(LabArg),
    /// Load local container images onto the nodes of a running lab
    Load {
        /// Archive from `docker save`, or an OCI image layout (directory or tar file). It may be compressed with
        /// gzip, xz or zstd
        #[arg(required = true, value_name = "IMAGE")]
        images: Vec<PathBuf>,
        /// Lab name. Default: the only running lab
        #[arg(long)]
        lab: Option<LabName>,
    },
    /// Run the QEMU that labs use, with your own arguments
    Qemu {
        /// QEMU binary, or a directory with unpacked Debian packages. Default: the QEMU version pinned in the lock
        /// file
        #[arg(long, value_name = "PATH")]
        qemu: Option<PathBuf>,
        /// Arguments of QEMU
        #[arg(last = true, value_name = "ARGS")]
        args: Vec<OsString>,
    },
    /// Power individual machines on and off
    Machine(machine::Args),
    /// Add or remove members of a pool, as an autoscaling group would
    Pool {
        /// Pool name, prefixed with its lab if several are running
        #[arg(value_name = "[LAB/]POOL")]
        pool: MachineName,
        /// Desired number of machines. Surplus machines shut down, and new ones start with blank disks
        count: usize,
        /// Start all new machines at once and return, for example if they need approval. Default: boot two per CPU at a time
        #[arg(long)]
        no_wait: bool,
        /// Fail if a new machine is not up this long after its start
        #[arg(long, value_name = "SECONDS", default_value_t = 600)]
        timeout: u64,
    },
    /// Inject faults: links, partitions, hanging machines, disks, clocks
    Fault(fault::Args),
    /// Forward a port of this host to an address in the lab, such as that of a LoadBalancer Service, and print the port
    Forward {
        /// Address and TCP port in the lab, such as 10.77.0.240:80
        #[arg(value_name = "ADDRESS:PORT")]
        target: SocketAddr,
        /// Lab name. Default: the only running lab
        #[arg(long)]
        lab: Option<LabName>,
    },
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
        Verb::Up(args) => up::run(&args, context),
        Verb::Status(args) => status::run(&args.find()?, context),
        Verb::Console(args) => console::run(&args),
        Verb::Kubectl { lab, args } => exec(lab.find()?.kubectl()?.args(args)),
        Verb::Kubeconfig(args) => args.find().map(|lab| println!("{}", kubeconfig_path(&lab.dir).display())),
        Verb::Load { images, lab } => load(&Lab::find(lab.as_ref())?, &images, context),
        Verb::Qemu { qemu, args } => {
            let wanted = driver::Wanted { named: qemu.as_deref(), hardware: &Default::default() };
            exec(driver::find(wanted, context)?.command().args(args))
        }
        Verb::Machine(args) => machine::run(args, context),
        Verb::Pool { pool: MachineName { lab, machine: pool }, count, no_wait, timeout } => {
            let (lab, wait) = (Lab::find(lab.as_ref())?, (!no_wait).then(|| Duration::from_secs(timeout)));
            let (names, added, removed) = pool::resize(&lab, &pool, count, wait, &context.progress)?;
            match context.json {
                true => println!("{}", json!({ "pool": pool, "machines": names })),
                false => println!("pool {pool}: {added} added, {removed} removed, {} in all", names.len()),
            }
            Ok(())
        }
        Verb::Fault(args) => fault::run(args),
        Verb::Forward { target, lab } => {
            println!("{}", Lab::find(lab.as_ref())?.open()?.forward(target)?);
            Ok(())
        }
        Verb::Timeline(args) => timeline::run(&args.find()?, context),
        Verb::List => list(context),
        Verb::Down(args) => args.find()?.down(&context.progress),
        #[cfg(target_os = "linux")]
        Verb::Supervise { publish, directory } => lab_cluster::supervisor::run(&directory, &publish),
    }
}

/// The lab of a verb.
#[derive(Debug, clap::Args)]
pub struct LabArg {
    /// Lab name. Default: the only running lab
    lab: Option<LabName>,
}

impl LabArg {
    fn find(&self) -> Result<Lab> {
        Lab::find(self.lab.as_ref())
    }
}

fn list(context: &Context) -> Result<()> {
    let labs = labs()?;
    for lab in labs.list()? {
        let directory = labs.dir(&lab.name);
        let directory = directory.path();
        if context.json {
            println!("{}", json!({ "name": lab.name, "running": lab.running, "directory": directory }));
        } else {
            let state = if lab.running { "running" } else { "stopped" };
            println!("{:<16} {state:<8} {}", lab.name.as_str(), directory.display());
        }
    }
    Ok(())
}

fn load(lab: &Lab, images: &[PathBuf], context: &Context) -> Result<()> {
    for name in lab_cluster::load::images(lab, images, &context.progress)? {
        match context.json {
            true => println!("{}", json!({ "event": "loaded", "image": name, "lab": lab.name })),
            false => println!("{name}"),
        }
    }
    Ok(())
}

/// Replaces this process.
fn exec(command: &mut Command) -> Result<()> {
    Err(command.exec()).with_context(|| format!("starting {}", command.get_program().display()))
}
