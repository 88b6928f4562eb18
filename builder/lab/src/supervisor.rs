//! The background process of a lab, with its image registry, metadata service and boot server.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result};
use lab::{HostService, Protocol};

use crate::{Context, boot_loader, cloud, network_boot};

#[cfg(target_os = "linux")]
pub fn run(directory: &Path, publish: &[u16]) -> Result<()> {
    let images = lab_registry::ImageStore::of(directory);
    let registry = HostService {
        port: lab_registry::server::PORT,
        protocol: Protocol::Tcp,
        address: lab_registry::server::start(images)?,
    };
    let mut services = vec![registry];
    services.extend(publish.iter().map(|port| HostService {
        port: *port,
        protocol: Protocol::Tcp,
        address: (Ipv4Addr::LOCALHOST, *port).into(),
    }));
    services.extend(cloud::start(lab::LabDir::at(directory))?);
    services.extend(network_boot::start(&lab::LabDir::at(directory))?);
    lab::supervise(directory, &services, boot_loader::select)
        .with_context(|| format!("running the lab in {}", directory.display()))
}

/// The command of the supervisor: this program.
pub(crate) fn command(context: &dyn Context, publish: &[u16]) -> Result<Command> {
    let program = std::env::current_exe().context("finding this program")?;
    let mut command = Command::new(program);
    let verbose = (0..context.verbosity().max(1)).map(|_| "-v");
    command.args(verbose).args(["lab", "supervise"]);
    command.args(publish.iter().map(|port| format!("--publish={port}")));
    Ok(command)
}
