//! Builds the images that tests, benchmarks and the demo boot.

use anyhow::Result;
use clap::ValueEnum;

use crate::run::{loud, slipway};

/// The roles of a highly available cluster.
pub const ROLES: [&str; 4] = ["lb", "etcd", "control-plane", "worker"];

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Driver {
    /// User-mode Linux: no KVM needed
    #[default]
    Uml,
    /// QEMU: uses KVM if available
    Qemu,
}

impl Driver {
    pub fn as_str(self) -> &'static str {
        match self {
            Driver::Uml => "uml",
            Driver::Qemu => "qemu",
        }
    }

    fn kernel(self) -> &'static str {
        match self {
            Driver::Uml => "kernel-um",
            Driver::Qemu => "kernel",
        }
    }
}

/// Builds images, kubectl, and the kernels for `drivers`. One command starts the longest jobs first.
pub fn build_images(drivers: &[Driver], roles: &[&str]) -> Result<()> {
    loud(&mut slipway(&["keys", "new", "--if-absent", "--no-passphrase"])?)?;
    if drivers.contains(&Driver::Qemu) {
        loud(&mut slipway(&["fetch", "--tools", "qemu"])?)?;
    }
    let mut build = slipway(&["build", "--component", "kubectl"])?;
    for driver in drivers {
        build.args(["--component", driver.kernel()]);
    }
    loud(build.args(roles))
}
