//! Tests on booted machines. `cargo xtask test` builds the images and runs them by `suites.toml`; `cargo test` ignores them.

mod addons_services;
mod api;
mod arm64;
mod bad_upgrade;
mod changes;
mod clouds;
mod cluster;
mod company;
mod dashboard;
mod disasters;
mod disk_layers;
mod docs;
mod earlier_release;
mod etcd;
mod feeds;
mod firewall;
mod firmware;
mod fixed_mirror;
mod ha;
mod inspect;
mod integrity;
mod ipv6;
mod kernel_modules;
mod kexec;
mod known_settings;
mod life;
mod links;
mod lost_nodes;
mod machines;
mod more_disks;
mod network_boot;
mod other_host;
mod outage;
mod own_objects;
mod patches;
mod plugins;
mod pod_image;
mod policies;
mod pools;
mod postgres;
mod release;
mod rolling_upgrade;
mod rollouts;
mod shared;
mod single;
mod site_tools;
mod sites;
mod stacked;
mod storage_drivers;
mod system;
mod three;
mod trials;
mod two_clones;
mod upgrade;
mod user_data;
mod volumes;
mod web;
mod whole_life;
mod workloads;

use std::process::ExitCode;

use e2e::cli;
use libtest_mimic::{Arguments, Trial};

fn main() -> ExitCode {
    let mut arguments = Arguments::from_args();
    // The tests share a cluster, and a machine needs all CPUs.
    arguments.test_threads = Some(1);
    let mut trials: Vec<Trial> = if cli::driver() == "qemu" {
        // Emulation is slow, so QEMU runs only tests that depend on its kernel.
        [
            vec![integrity::on_qemu(), plugins::on_qemu(), more_disks::on_qemu()],
            bad_upgrade::on_qemu(),
            disk_layers::on_qemu(),
            kernel_modules::on_qemu(),
            arm64::trials(),
            kexec::trials(),
            single::trials(),
            machines::trials(),
            network_boot::trials(),
            firmware::trials(),
            system::on_qemu(),
            release::trials(),
        ]
        .into_iter()
        .flatten()
        .collect()
    } else {
        // The last tests stop machines of the shared cluster. `etcd`, `ha`, `rolling_upgrade` and `life`
        // boot their own.
        [
            integrity::trials(),
            vec![machines::without_firmware()],
            links::trials(),
            system::trials(),
            vec![user_data::trial(), known_settings::trial()],
            upgrade::trials(),
            bad_upgrade::trials(),
            etcd::trials(),
            cluster::trials(),
            firewall::trials(),
            dashboard::trials(),
            policies::trials(),
            api::trials(),
            web::trials(),
            ha::trials(),
            lost_nodes::trials(),
            kernel_modules::trials(),
            pools::trials(),
            plugins::trials(),
            storage_drivers::trials(),
            more_disks::trials(),
            disk_layers::trials(),
            clouds::trials(),
            rolling_upgrade::trials(),
            life::trials(),
            whole_life::trials(),
            changes::trials(),
            trials::trials(),
            disasters::trials(),
            inspect::trials(),
            patches::trials(),
            volumes::trials(),
            addons_services::trials(),
            workloads::trials(),
            sites::trials(),
            ipv6::trials(),
            company::trials(),
            docs::trials(),
            other_host::trials(),
            vec![three::trial(), stacked::trial()],
            earlier_release::trials(),
        ]
        .into_iter()
        .flatten()
        .collect()
    };
    if cli::path().is_err() {
        trials = trials.into_iter().map(|trial| trial.with_ignored_flag(true)).collect();
    }
    let conclusion = libtest_mimic::run(&arguments, trials);
    shared::stop();
    conclusion.exit_code()
}
