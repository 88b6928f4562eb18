//! Gives a lab a QEMU with other arguments than the lab's own.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};

use anyhow::{Context as _, Result};

use crate::cli::{self, text};
use crate::machine::Setup;

/// Returns options of `slipway lab up`. `arguments` is bash, in which `"$@"` has the lab's arguments.
pub fn options(setup: &Setup, arguments: &str) -> Result<[String; 2]> {
    let (script, slipway, root) = (setup.path("qemu"), cli::path()?, cli::root());
    fs::write(&script, format!("#!/bin/bash\nexec {slipway:?} --root {root:?} lab qemu -- {arguments}\n"))?;
    fs::set_permissions(&script, Permissions::from_mode(0o755))?;
    symlink("/bin/true", setup.path("qemu-img"))?;
    let shared = cli::run(["lab", "qemu", "--", "-L", "help"])?;
    Ok([
        format!("--qemu={}", text(&script)),
        format!("--ovmf={}/../OVMF", shared.lines().next().context("finding the firmware")?),
    ])
}
