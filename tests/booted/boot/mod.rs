//! Every way to boot and install a machine.

mod emulated_cluster;
mod enrolment;
mod integrity;
mod media;
mod network;
mod system_settings;
mod user_data;

use libtest_mimic::Trial;

pub fn trials() -> Vec<Trial> {
    [enrolment::trials(), integrity::trials(), vec![media::without_firmware()], vec![user_data::trial()]]
        .into_iter()
        .flatten()
        .collect()
}

pub fn on_qemu() -> Vec<Trial> {
    [
        vec![enrolment::on_qemu(), integrity::on_qemu()],
        emulated_cluster::on_qemu(),
        media::on_qemu(),
        network::on_qemu(),
        system_settings::on_qemu(),
    ]
    .into_iter()
    .flatten()
    .collect()
}
