//! Makes images: `make` does all of it.
//!
//! Images are made in five steps: `lock` pins inputs by digest, `store` has them, `build` makes components, `compose`
//! merges the components of a role into a root file system, and `emit` writes the files that boot.

pub mod audit;
pub mod build;
pub mod bundle;
pub mod cache;
pub mod compose;
pub mod deb;
pub mod emit;
pub mod fetch;
pub mod file_contents;
pub mod gomod;
pub mod host;
pub mod inspect;
pub mod lock;
pub mod make;
pub mod mirror;
pub mod objects;
pub mod profile;
pub mod recipe;
pub mod sandbox;
pub mod sbom;
pub mod size;
pub mod snapshot;
pub mod store;
#[cfg(target_os = "linux")]
mod sys;
pub mod verify;
