//! Add-ons, and the settings of Kubernetes' programs.

mod corporate_network;
mod known_settings;
mod services;
mod volumes;
mod workloads;

use libtest_mimic::Trial;

pub fn trials() -> Vec<Trial> {
    [
        vec![known_settings::trial()],
        volumes::trials(),
        services::trials(),
        workloads::trials(),
        corporate_network::trials(),
    ]
    .into_iter()
    .flatten()
    .collect()
}
