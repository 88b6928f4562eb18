//! Boots a machine over the network: `slipway serve` runs beside the lab's DHCP server.

use e2e::machine::Setup;
use e2e::network_boot::{LAB, boots};
use e2e::shared;
use libtest_mimic::Trial;

/// Ways to boot, as options of `slipway lab up`, and what the firmware says about itself.
const PATHS: [(&str, &[&str], &str); 3] = [
    ("a_machine_boots_by_uefi_pxe_and_enrols", &["--boot", "pxe"], "UEFI PXE"),
    // The ROMs of QEMU's NICs are iPXE.
    ("a_machine_boots_by_bios_pxe_and_enrols", &["--boot", "pxe", "--firmware", "bios"], "iPXE"),
    ("a_machine_boots_by_uefi_http_boot_and_enrols", &["--boot", "http"], "UEFI HTTP boot"),
];

pub fn on_qemu() -> Vec<Trial> {
    let trial = |(name, options, firmware): (&str, &'static [&'static str], &'static str)| {
        shared::alone(&format!("boot::network::{name}"), move || boots(Setup::new(LAB)?, options, firmware))
    };
    PATHS.map(trial).into()
}
