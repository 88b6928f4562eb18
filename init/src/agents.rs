//! Agents configure the machine. Each is a process of its own: `init agent NAME`.

use std::process::ExitCode;

use diagnose::{inspect, pstore};
use machine_config::volumes::VolumeName;
use net::{clock, firewall, host_name, network};
use node::{initiator, logind, member};
use node_common::process::{self, Outcome};
use platform::{devices, guest, kernel_settings};
use provision::{config, enrol};
use services::pki;
use update::install;

static HOST: disk::Host = disk::Host {
    new_config: config::new_config,
    owner: config::owner,
    has_config_disk: config::is_on_a_disk,
    catch_up: |source, stale| update::replica::catch_up(source, stale).map_err(|error| error.to_string()),
    has_passed_trial: update::replica::has_passed_trial,
};

fn find(name: &str) -> Option<fn() -> Outcome> {
    match name {
        "clock" => Some(|| Ok(clock::run()?)),
        "cluster" => Some(|| Ok(controllers::run()?)),
        "config" => Some(|| Ok(config::run()?)),
        "devices" => Some(|| Ok(devices::run()?)),
        "disks" => Some(|| Ok(disk::agent::run(&HOST)?)),
        "early-network" => Some(|| {
            disk::unlock::network::run(|config, nic| {
                network::run_early(config, nic).map_err(|error| error.to_string())
            })
        }),
        "enrol" => Some(|| Ok(enrol::run(&HOST)?)),
        "etcd" => Some(|| Ok(etcd::run()?)),
        "etcd-volume" => Some(|| disk::own_disk::run(&[VolumeName::Etcd])),
        "firewall" => Some(|| firewall::run()),
        "host-name" => Some(|| Ok(host_name::run()?)),
        "initiator" => Some(initiator::run),
        "inspect" => Some(|| Ok(inspect::run()?)),
        "install" => Some(|| Ok(install::run()?)),
        "storage" => Some(|| Ok(disk::run(&HOST)?)),
        "kernel-settings" => Some(|| Ok(kernel_settings::run()?)),
        "kexec" => Some(|| Ok(update::kexec::run()?)),
        "qemu-guest" => Some(|| Ok(guest::qemu()?)),
        "vmware-guest" => Some(|| Ok(guest::vmware()?)),
        "logind" => Some(|| Ok(logind::run()?)),
        "member" => Some(|| Ok(member::run()?)),
        "network" => Some(|| Ok(network::run()?)),
        "node-volumes" => Some(|| disk::own_disk::run(&[VolumeName::Containerd, VolumeName::Local])),
        "pstore" => Some(|| {
            pstore::run();
            Ok(())
        }),
        "pki" => Some(|| Ok(pki::run()?)),
        "reenrol" => Some(|| Ok(enrol::run_again(&HOST)?)),
        "unlock" => Some(disk::unlock::run),
        "update" => Some(|| Ok(update::run()?)),
        _ => None,
    }
}

pub fn main(arguments: &[String]) -> ExitCode {
    process::log_to_stdout();
    let [name] = arguments else {
        tracing::error!("usage: init agent NAME");
        return ExitCode::from(2);
    };
    let Some(run) = find(name) else {
        tracing::error!(name, "no such agent");
        return ExitCode::from(2);
    };
    process::run(run)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_agent_is_refused() {
        assert_eq!(main(&["nobody".to_owned()]), ExitCode::from(2));
    }
}
