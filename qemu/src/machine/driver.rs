//! The interface of `uml` and `qemu`. Drivers keep no state.

use std::ffi::OsString;
use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;

use super::place::Place;
use super::power::Abilities;
use super::spec::MachineSpec;
use crate::Framing;
use crate::error::Result;

pub(crate) type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// The command line of a machine's process.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Invocation {
    pub(crate) program: PathBuf,
    pub(crate) arguments: Vec<OsString>,
    pub(crate) environment: Vec<(&'static str, OsString)>,
    /// The boot entry that the lab has selected.
    pub(crate) entry: Option<String>,
}

pub(crate) trait Driver: std::fmt::Debug {
    /// The framing of its NIC.
    fn framing(&self) -> Framing;

    fn abilities(&self) -> Abilities;

    /// Creates the machine's files that do not exist yet.
    fn prepare(&self, spec: &MachineSpec, place: &Place) -> Result<()> {
        place.prepare(spec)
    }

    fn invocation(&self, spec: &MachineSpec, place: &Place) -> Result<Invocation>;

    /// Asks the guest to shut down.
    fn press_power<'a>(&'a self, place: &'a Place) -> Pending<'a, Result<()>>;

    /// Delays each operation of the guest's disks. None if the lab must slow the process itself.
    fn delay_disks<'a>(&'a self, _place: &'a Place, _milliseconds: u64) -> Option<Pending<'a, Result<()>>> {
        None
    }

    /// Sets the carrier of a NIC, unless the guest learns it from the switch.
    fn set_carrier<'a>(&'a self, _place: &'a Place, _cable: usize, _on: bool) -> Pending<'a, Result<()>> {
        Box::pin(async { Ok(()) })
    }

    /// Resets the guest. Only called if `abilities` includes it.
    fn reset_in_place<'a>(&'a self, place: &'a Place) -> Pending<'a, Result<()>>;
}
