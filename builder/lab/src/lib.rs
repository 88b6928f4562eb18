//! Runs a Slipway cluster in a lab. The package `lab` in `qemu/` provides the virtual machines and their network.
#![cfg_attr(not(target_os = "linux"), allow(dead_code, unused_imports))]

pub mod artifacts;
mod boot_loader;
pub mod boot_log;
mod cables;
mod cloud;
pub mod driver;
mod failure;
pub mod freshness;
mod handle;
mod hardware;
mod kubeconfig;
pub mod load;
mod network_boot;
pub mod place;
pub mod pool;
pub mod power;
pub mod record;
mod refresh;
pub mod rehearsal;
pub mod running;
mod secure_boot;
mod setup;
pub mod supervisor;
pub mod throwaway;
pub mod up;
mod watch;

pub use handle::{Lab, MachineName, labs};

/// What labs need from the command. A lab with finished images builds nothing, so all is loaded on demand.
pub trait Context {
    fn progress(&self) -> &progress::Progress;
    /// The number of `-v` options.
    fn verbosity(&self) -> u8;
    fn catalog(&self) -> anyhow::Result<images::profile::Catalog>;
    fn build(&self) -> anyhow::Result<images::build::BuildContext>;
    /// A digest that changes whenever images may be out of date.
    fn inputs(&self) -> anyhow::Result<image_format::Digest>;
}
