//! Readers and writers for the byte formats of images, without file access.
//!
//! Machines use [`erofs`] and [`verity`] to find their slot. The feature `author` adds what the builder needs.

#[cfg(feature = "author")]
pub mod artifacts;
pub mod authenticode;
#[cfg(feature = "gpt")]
pub mod bios;
#[cfg(feature = "gpt")]
pub mod boot_entries;
pub mod cmdline;
#[cfg(feature = "author")]
pub mod contents;
#[cfg(feature = "author")]
pub mod cpio;
pub mod digest;
#[cfg(feature = "gpt")]
pub mod disk;
#[cfg(feature = "gpt")]
pub mod disk_record;
pub mod erofs;
#[cfg(feature = "gpt")]
pub mod esp;
#[cfg(feature = "gpt")]
pub mod fat;
pub mod iso9660;
#[cfg(feature = "gpt")]
pub mod kernel_name;
#[cfg(feature = "author")]
pub mod manifest;
pub mod medium;
pub mod modules;
#[cfg(feature = "author")]
pub mod oci;
pub mod slot;
#[cfg(feature = "author")]
pub mod tar;
pub mod uki;
#[cfg(feature = "update")]
pub mod update;
pub mod user_data;
pub mod verity;

pub use digest::Digest;
