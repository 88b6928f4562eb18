//! `slipway lab qemu`: becomes the QEMU that labs use.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;

use anyhow::{Context as _, Result};

use super::driver;
use super::hardware::HardwareArgs;
use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// QEMU program, or directory with unpacked Debian packages. Default: the locked QEMU
    #[arg(long, value_name = "PATH")]
    qemu: Option<PathBuf>,
    /// Arguments of QEMU
    #[arg(last = true, value_name = "ARGS")]
    args: Vec<OsString>,
}

pub fn run(args: &Args, context: &Context) -> Result<()> {
    let program = driver::find(
        driver::Wanted { named: args.qemu.as_deref(), hardware: &HardwareArgs::default() },
        context,
    )?;
    let error = program.command().args(&args.args).exec();
    Err(error).with_context(|| format!("starting {}", program.program.display()))
}
