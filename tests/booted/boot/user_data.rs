//! A machine takes its config from the volumes that hypervisors attach.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use e2e::machine::Setup;
use e2e::wait::{self, TIMEOUT};
use e2e::{cli, shared, site_tools};
use libtest_mimic::Trial;

/// genisoimage gets the options of Proxmox and of OpenStack's Nova.
const MAKE: &str = r#"
    cp cluster/machines/lb1.slipway user-data
    mkdir --parents drive/openstack/latest && cp user-data drive/openstack/latest/user_data
    export -f genisoimage
    bash "$1/usr/bin/cloud-localds" localds user-data
    genisoimage -o proxmox -quiet -iso-level 3 -R -V cidata user-data
    genisoimage -o openstack -ldots -allow-lowercase -allow-multidot -l -quiet -J -r -V config-2 drive
    for format in nocloud config-drive; do "$SLIPWAY" config disk lb1 --cluster cluster --format $format --output $format; done"#;

pub fn trial() -> Trial {
    shared::alone("boot::user_data::a_machine_finds_its_config_in_user_data_of_all_tools", boots)
}

fn boots() -> Result<()> {
    let (setup, tools) = (Setup::new("e2e-user-data")?, cli::component(site_tools::COMPONENT)?);
    let script =
        format!("genisoimage() {{ {:?} \"$@\"; }}{MAKE}", site_tools::command(&tools, "usr/bin/genisoimage"));
    site_tools::output(
        Command::new("bash").args(["-ec", &script, "bash"]).arg(tools).current_dir(setup.path("")),
    )?;
    // The lab attaches this file on a disk of its own.
    fs::write(setup.config(), "no config")?;
    for volume in ["localds", "proxmox", "openstack", "nocloud", "config-drive"] {
        let machine = setup.boot_with_disks(&[&setup.blank_disk("data.img")?, &setup.path(volume)])?;
        machine.wait_for_line(&["machine: up"], 0)?;
        let config = wait::until("the machine answers", TIMEOUT, || {
            setup.client().reply("lb1", &["config", "running"])
        })?;
        ensure!(config["source"] == "the config on /dev/ubdc", "{volume}: {}", config["source"]);
    }
    Ok(())
}
