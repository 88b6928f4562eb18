//! Agents configure the machine. Each is a process of its own: `init agent NAME`.

pub mod clock;
pub(crate) mod cloud;
pub mod cluster;
pub mod config;
pub mod debug;
pub mod devices;
pub(crate) mod efi;
pub mod enrol;
pub mod etcd;
pub mod firewall;
pub mod guest;
pub(crate) mod health;
pub mod host_name;
pub(crate) mod icmp;
pub mod initiator;
pub mod inspect;
pub mod install;
pub mod keepalived;
pub mod kernel_settings;
pub mod kubelet;
pub mod logind;
pub mod machine;
pub mod member;
pub mod network;
pub(crate) mod node_client;
pub mod pki;
pub mod pod_address;
pub mod power;
pub mod probe;
pub mod probed;
pub mod pstore;
pub(crate) mod restart;
pub mod service_config;
pub mod update;

#[cfg(test)]
pub(crate) mod fixture;

use std::process::ExitCode;

use machine_config::volumes::VolumeName;
use node_common::process::{self, Outcome};

pub(crate) static HOST: disk::Host = disk::Host {
    new_config: config::new_config,
    owner: config::owner,
    has_config_disk: config::is_on_a_disk,
    catch_up: |source, stale| update::replica::catch_up(source, stale).map_err(|error| error.to_string()),
    has_passed_trial: update::replica::has_passed_trial,
    is_up: || health::services().is_ok_and(|services| health::waiting(&services).is_empty()),
};

fn find(name: &str) -> Option<fn() -> Outcome> {
    match name {
        "clock" => Some(|| Ok(clock::run()?)),
        "cluster" => Some(|| Ok(cluster::run()?)),
        "config" => Some(|| Ok(config::run()?)),
        "devices" => Some(|| Ok(devices::run()?)),
        "disks" => Some(|| Ok(disk::agent::run(&HOST)?)),
        "early-network" => Some(|| {
            disk::unlock::network::run(|config, nic| {
                network::run_early(config, nic).map_err(|error| error.to_string())
            })
        }),
        "enrol" => Some(|| Ok(enrol::run()?)),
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
