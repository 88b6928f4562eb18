//! The verbs that operate machines through their node API. A machine that does not answer makes the command fail, after
//! the others' answers were printed.

mod audit;
mod audit_log;
mod boot_times;
mod capture;
mod certs;
mod conditions;
pub(crate) mod confirm;
mod dashboard;
mod debug;
mod disk;
mod disk_keys;
mod disks;
mod dmesg;
mod etcd;
mod events;
mod explain;
mod force;
mod health;
mod logs;
mod mounts;
mod named;
mod network;
mod out_of_service;
mod pool;
mod power;
pub(super) mod preview;
mod print;
mod probe;
mod processes;
mod read;
mod reset;
mod rollback;
mod running;
mod services;
pub(crate) mod show;
mod status;
mod stream;
mod style;
mod support;
pub(crate) mod table;
mod target_args;
mod unlock;
mod upgrade;
mod upgrade_all;
pub(crate) mod upgrade_build;
mod version;

use anyhow::{Context as _, Result};
use fleet::node::Target;
use fleet::node::site::OutsideLab;
use tokio::runtime::{Builder, Handle};

use crate::Context;

pub use running::Args as RunningArgs;
pub use running::run as running;
#[cfg(target_os = "linux")]
pub(super) use target_args::load_cluster;

/// Machines that are not in the lab of their cluster are shown, but are no failure.
fn is_failure(error: &anyhow::Error) -> bool {
    !error.is::<OutsideLab>()
}

/// Some machines failed. Their errors are part of the output.
#[derive(Debug, thiserror::Error)]
#[error("{failed} of {all} machines failed")]
pub struct Failed {
    failed: usize,
    all: usize,
}

impl Failed {
    fn check(failed: usize, target: &Target) -> Result<()> {
        if failed > 0 { Err(Self { failed, all: target.machines.len() }.into()) } else { Ok(()) }
    }
}

#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Show the versions on machines, or of this program without a cluster.
    Version(version::Args),
    /// Show each machine's stage, services, alarms, memory and load.
    Status(status::Args),
    /// Exit with 0 only if machines, etcd, the API, Nodes and DNS work.
    Health(health::Args),
    /// List services, or control one.
    Services(services::Args),
    /// Print the logs of services, the kernel and PID 1.
    Logs(logs::Args),
    /// Print the events since boot with their causes.
    Events(events::Args),
    /// Explain why a service is not ready.
    Explain(explain::Args),
    /// Print the kernel's log since boot.
    Dmesg(dmesg::Args),
    /// List processes and their services.
    Processes(processes::Args),
    /// List mounted file systems and their free space.
    Mounts(mounts::Args),
    /// List disks with their contents and partitions.
    Disks(disks::Args),
    /// Wipe a disk, adopt a volume, or export the keys of an encrypted disk.
    Disk(disk::Args),
    /// Unlock encrypted disks with the cluster's recovery key.
    Unlock(unlock::Args),
    /// Show links, addresses, routes, resolvers and the DHCP lease.
    Network(network::Args),
    /// List certificates and the days until they expire.
    Certs(certs::Args),
    /// Show how long the last boot and each service's start took.
    BootTimes(boot_times::Args),
    /// List the known vulnerabilities of machines or images.
    Audit(audit::Args),
    /// Show who changed what on machines, and when.
    AuditLog(audit_log::Args),
    /// Write a support bundle for a bug report, with known secrets removed.
    Support(support::Args),
    /// Check the network from machines, or between all of them.
    Probe(probe::Args),
    /// Capture the packets of a NIC or a pod, for Wireshark.
    Capture(capture::Args),
    /// Print a file or list a directory of machines.
    Read(read::Args),
    /// Run a privileged debug container, if the machine's config allows it.
    Debug(debug::Args),
    /// Show, back up, restore and maintain etcd.
    Etcd(etcd::Args),
    /// Reboot machines. With --all, do a rolling reboot.
    Reboot(power::RebootArgs),
    /// Shut machines down. With --all, save a snapshot and stop them in order.
    Shutdown(power::ShutdownArgs),
    /// Mark a machine as powered off, so that even its StatefulSet pods move.
    OutOfService(out_of_service::Args),
    /// List, approve and remove the members of pools.
    Pool(pool::Args),
    /// Erase a machine's config and data, so that it can be set up again.
    Reset(reset::Args),
    /// Upgrade machines, with an automatic rollback if one is unhealthy.
    Upgrade(upgrade::Args),
    /// Roll back to the version before the last upgrade.
    Rollback(rollback::Args),
    /// Watch machines, logs and events in the terminal or a browser.
    Dashboard(dashboard::Args),
}

pub fn run(verb: Verb, context: &Context) -> Result<()> {
    match verb {
        Verb::Version(args) => version::run(&args, context),
        Verb::Status(args) => status::run(&args, context),
        Verb::Health(args) => health::run(&args, context),
        Verb::Services(args) => services::run(&args, context),
        Verb::Logs(args) => logs::run(&args, context),
        Verb::Events(args) => events::run(&args, context),
        Verb::Explain(args) => explain::run(&args, context),
        Verb::Dmesg(args) => dmesg::run(&args, context),
        Verb::Processes(args) => processes::run(&args, context),
        Verb::Mounts(args) => mounts::run(&args, context),
        Verb::Disks(args) => disks::run(&args, context),
        Verb::Disk(args) => disk::run(&args, context),
        Verb::Unlock(args) => unlock::run(&args, context),
        Verb::Network(args) => network::run(&args, context),
        Verb::Certs(args) => certs::run(&args, context),
        Verb::BootTimes(args) => boot_times::run(&args, context),
        Verb::Audit(args) => audit::run(&args, context),
        Verb::AuditLog(args) => audit_log::run(&args, context),
        Verb::Support(args) => support::run(&args, context),
        Verb::Probe(args) => probe::run(&args, context),
        Verb::Capture(args) => capture::run(&args, context),
        Verb::Read(args) => read::run(&args, context),
        Verb::Debug(args) => debug::run(&args, context),
        Verb::Etcd(args) => etcd::run(&args, context),
        Verb::Reboot(args) => power::run_reboot(&args, context),
        Verb::Shutdown(args) => power::run_shutdown(&args, context),
        Verb::OutOfService(args) => out_of_service::run(&args, context),
        Verb::Pool(args) => pool::run(&args, context),
        Verb::Reset(args) => reset::run(&args, context),
        Verb::Upgrade(args) => upgrade::run(&args, context),
        Verb::Rollback(args) => rollback::run(&args, context),
        Verb::Dashboard(args) => dashboard::run(&args),
    }
}

/// The name that other operators see.
pub(super) fn operator() -> Result<String> {
    let host = nix::unistd::gethostname().context("reading this host's name")?;
    let uid = nix::unistd::getuid();
    let named = || Some(nix::unistd::User::from_uid(uid).ok()??.name);
    let user = std::env::var("USER").ok().or_else(named).unwrap_or_else(|| uid.to_string());
    Ok(format!("{user}@{} (process {})", host.display(), std::process::id()))
}

/// Starts a runtime on a thread of its own: a slow reader of our output must not make connections time out.
pub(super) fn runtime() -> Result<Handle> {
    let runtime = Builder::new_current_thread().enable_all().build().context("starting the runtime")?;
    let handle = runtime.handle().clone();
    std::thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
    Ok(handle)
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use node_api::verb::{Method, Route, TABLE};

    use crate::Cli;

    #[test]
    fn verbs_that_change_machines_need_node_or_all() {
        let orders = [
            "services start etcd",
            "services stop etcd",
            "services restart etcd",
            "services reload etcd",
            "services reset etcd",
            "services signal etcd hup",
            "services hold etcd",
            "services release etcd",
            "reboot",
            "shutdown --reason test",
        ];
        for order in orders {
            let parse = |more: &[&str]| {
                Cli::try_parse_from(
                    ["slipway"].into_iter().chain(order.split(' ')).chain(more.iter().copied()),
                )
            };
            // No machine is contacted: the cluster does not exist.
            let run = |more: &[&str]| {
                let cli = parse(&[&["--cluster", "/nonexistent"], more].concat()).unwrap();
                let context = cli.context();
                cli.run(&context).unwrap_err().to_string()
            };
            assert!(run(&[]).contains("--all"), "{order}: {}", run(&[]));
            for selected in [&["--all"][..], &["--node", "w1"]] {
                assert!(run(selected).contains("/nonexistent"), "{order}: {}", run(selected));
            }
            assert!(parse(&["--all", "--node", "w1"]).is_err(), "{order}");
        }
        // `slipway cluster apply` selects the machines that need a new config, `slipway etcd` the members, `slipway upgrade`
        // takes a file, and a machine that loses data is an argument.
        let is_changing = |route: &&Route| {
            route.method == Method::Post
                && !matches!(
                    route.verb,
                    node_api::Verb::Configure
                        | node_api::Verb::TryConfig
                        | node_api::Verb::ShutdownState
                        | node_api::Verb::WipeDisk
                        | node_api::Verb::AdoptDisk
                        | node_api::Verb::ResetMachine
                )
                && !route.path.starts_with("/v1/inspect/")
                && !route.path.starts_with("/v1/etcd/")
                && !route.path.starts_with("/v1/upgrade/")
        };
        let changing = TABLE.iter().filter(is_changing).count();
        assert_eq!(orders.len(), changing, "a verb is missing here");
    }
}
