//! Errors of writing a system to a disk.

use std::io;
use std::path::PathBuf;

use disk::StorageError;
use image_format::cmdline::CmdlineError;
use image_format::slot::NotTheSlot;
use image_format::verity::Mismatch;
use node_common::image::ImageError;
use runtime::machine::MachineError;

#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    #[error("{doing}: {source}")]
    Step { doing: String, source: io::Error },
    #[error("{} has no partition {name}", disk.display())]
    NoPartition { disk: PathBuf, name: &'static str },
    #[error("{0}")]
    Machine(#[from] MachineError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Image(#[from] ImageError),
    #[error(transparent)]
    Cmdline(#[from] CmdlineError),
    #[error("the system on the disk differs from what was written: {0}; the disk or the memory is defective")]
    Unreadable(#[from] NotTheSlot),
    #[error("the system on the disk differs from what was written: {0}; the disk or the memory is defective")]
    Altered(#[from] Mismatch),
}

pub(crate) fn step(doing: impl Into<String>) -> impl FnOnce(io::Error) -> InstallError {
    let doing = doing.into();
    move |source| InstallError::Step { doing, source }
}
