//! An upgrade to kernel arguments with which the machine cannot boot.

use anyhow::{Result, ensure};
use e2e::cli::{self, text};
use e2e::machine::Setup;
use e2e::{commands, shared, upgrade};
use libtest_mimic::Trial;

pub fn trials() -> Vec<Trial> {
    vec![shared::alone(
        "bad_upgrades::kernel_arguments::a_machine_returns_from_a_wrong_kernel_argument",
        wrong_argument,
    )]
}

fn wrong_argument() -> Result<()> {
    let mut setup = Setup::described("e2e-kernel-arguments", |demo| {
        format!("{demo}[system]\nkernel-arguments = ['works=1']")
    })?;
    let cluster = text(&setup.path("cluster"));
    setup.build_disk_image(&["--cluster", &cluster])?;
    let _machine = upgrade::boot(&setup)?;
    // The kernel then cannot mount the system.
    setup.edit("works=1", "initcall_blacklist=erofs_module_init")?;
    let out = text(&setup.path("wrong"));
    cli::run(["build", "lb", "--artifact", "update", "--cluster", &cluster, "--out", &out])?;
    let (succeeded, printed) = commands::slipway(&setup, &["upgrade", &format!("{out}/lb/lb.update")])?;
    ensure!(!succeeded && printed.contains("went back"), "slipway upgrade prints {printed}");
    let (_, messages) = commands::slipway(&setup, &["dmesg"])?;
    ensure!(messages.contains("works=1"), "{messages}");
    Ok(())
}
