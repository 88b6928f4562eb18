//! Lists the files of the checkout that `slipway` carries, to build images without a checkout: see `src/sources.rs`.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// Cargo reads a workspace only if each package has a manifest and a source file, so some are from `tests/`.
const PARTS: [&str; 14] = [
    "Cargo.lock",
    "Cargo.toml",
    "builder",
    "init",
    "kernel-config",
    "profiles",
    "qemu",
    "rust-toolchain.toml",
    "tests/Cargo.toml",
    "tests/fuzz/Cargo.toml",
    "tests/fuzz/src/main.rs",
    "tests/src/lib.rs",
    "tests/xtask/Cargo.toml",
    "tests/xtask/src/main.rs",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = PathBuf::from(env::var("CARGO_MANIFEST_DIR")?).join("../..").canonicalize()?;
    let mut files = Vec::new();
    // The build of a release has only the packages that programs need.
    for part in PARTS.map(|part| root.join(part)).into_iter().filter(|part| part.exists()) {
        println!("cargo::rerun-if-changed={}", part.display());
        list(part, &mut files)?;
    }
    files.sort();
    let mut code = String::new();
    for file in files {
        writeln!(code, "({:?}, include_bytes!({file:?})),", file.strip_prefix(&root)?)?;
    }
    Ok(fs::write(Path::new(&env::var("OUT_DIR")?).join("sources.rs"), format!("&[\n{code}]"))?)
}

/// Leaves out hidden files, and the tests and build results of packages.
fn list(path: PathBuf, files: &mut Vec<PathBuf>) -> io::Result<()> {
    if !path.is_dir() {
        files.push(path);
        return Ok(());
    }
    let is_package = path.join("Cargo.toml").exists();
    for entry in fs::read_dir(&path)? {
        let name = entry?.file_name();
        let is_hidden = name.as_encoded_bytes().starts_with(b".");
        if !(is_hidden || is_package && (name == "tests" || name == "target")) {
            list(path.join(name), files)?;
        }
    }
    Ok(())
}
