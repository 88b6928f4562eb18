//! Emit: from a composed root file system to the files that boot a machine.
//!
//! Each kind of file is an [`Artifact`] in a module of its own; the store keeps one result per key. `publish` copies
//! results to the output directory. Stored files are never signed: a signature belongs between store and output.

mod artifact;
mod artifacts;
mod bios;
mod boot_files;
mod boot_tools;
pub mod compressed_files;
pub mod disk;
mod initramfs;
mod iso;
mod media;
mod pi4;
mod publish;
mod pxe;
mod role;
mod secure_boot;
mod slot;
mod uki;
mod update;

pub use artifact::Artifact;
pub use bios::BiosLoader;
pub use boot_files::{BootFiles, Kernel, Release};
pub use boot_tools::{BootTools, TOOL_SET};
pub use initramfs::Initramfs;
pub use media::Medium;
pub use publish::{Output, publish, publish_file};
pub use role::{MANIFEST, RoleImage, role};
pub use secure_boot::{SecureBootKey, Signatures};
pub use slot::{Slot, SlotImage};
pub use uki::Uki;
pub use update::sign_again;
