//! Fuzz targets for parsers of untrusted bytes. `cargo xtask fuzz` runs them.
//!
//! `corpus/` contains inputs of earlier runs.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a target fails by a panic")]

pub mod input;
pub mod targets;

use std::fs;
use std::path::Path;
use std::sync::OnceLock;

use targets::{TARGETS, Target};

const TARGET_VAR: &str = "FUZZ_TARGET";
/// The directory for the seeds.
const SEEDS_VAR: &str = "FUZZ_SEEDS";

static TARGET: OnceLock<&'static Target> = OnceLock::new();

/// Selects the target and writes its seeds.
pub fn begin() {
    let name = std::env::var(TARGET_VAR).expect("FUZZ_TARGET names a target");
    let target = TARGETS.iter().find(|target| target.name == name).expect("FUZZ_TARGET names a target");
    if let Some(directory) = std::env::var_os(SEEDS_VAR) {
        for (n, seed) in (target.seeds)().into_iter().enumerate() {
            let path = Path::new(&directory).join(format!("seed-{n}"));
            fs::write(&path, seed).expect("seeds can be written");
        }
    }
    TARGET.get_or_init(|| target);
}

pub fn run(input: &[u8]) {
    if let Some(target) = TARGET.get() {
        (target.run)(input);
    }
}
