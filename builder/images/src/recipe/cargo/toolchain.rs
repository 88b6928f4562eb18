//! The host's Rust toolchain, as selected by rust-toolchain.toml.
//!
//! Builds do not see the sources of the standard library: with them, rustc writes host paths into panic messages.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};
use machine_config::Arch;

use crate::build::Options;
use crate::recipe::deb::elf;

/// The version that the sources need.
const VERSION_MIN: &str = env!("CARGO_PKG_RUST_VERSION");

/// Only these are in the sandbox: other programs beside them would hide the locked ones.
const PROGRAMS: [&str; 2] = ["cargo", "rustc"];

/// The dynamic loader and the libraries of the sandbox that the Rust project's own builds use.
const LOADER: &str = "/lib64/ld-linux-x86-64.so.2";
const LIBRARIES: [&str; 8] = [
    "ld-linux-x86-64.so.",
    "libc.so.",
    "libdl.so.",
    "libgcc_s.so.",
    "libm.so.",
    "libpthread.so.",
    "librt.so.",
    "libz.so.",
];

const REMEDY: &str = "install Rust with rustup, and put its directory first in PATH";

#[derive(Debug, Clone)]
pub struct RustToolchain {
    /// Output of `rustc -vV`.
    pub version: String,
    sysroot: PathBuf,
}

impl RustToolchain {
    pub fn of(root: &Path, options: &Options) -> Result<Self> {
        let ask = |arguments: &[&str]| -> Result<String> {
            let output = Command::new("rustc")
                .args(arguments)
                .envs(options.offline.then_some(("RUSTUP_AUTO_INSTALL", "0")))
                .current_dir(root)
                .output()
                .with_context(|| {
                    format!("building init needs Rust {VERSION_MIN} ({REMEDY}): running rustc")
                })?;
            if !output.status.success() {
                bail!("rustc {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr).trim());
            }
            String::from_utf8(output.stdout).context("reading what rustc says")
        };
        let version = ask(&["-vV"])?;
        let sysroot = PathBuf::from(ask(&["--print", "sysroot"])?.trim_end());
        Ok(Self { version, sysroot })
    }

    /// Fails unless the toolchain can build in the sandbox. Those of distributions need their system's libraries.
    pub fn check(&self) -> Result<()> {
        let release =
            self.version.lines().find_map(|line| line.strip_prefix("release: ")).unwrap_or_default();
        ensure!(
            numbers(release) >= numbers(VERSION_MIN),
            "Rust {release} is older than {VERSION_MIN}: {REMEDY}"
        );
        if let Err(error) = PROGRAMS.iter().try_for_each(|program| self.check_program(program)) {
            let sysroot = self.sysroot.display();
            bail!("the Rust in {sysroot} cannot run in the build's sandbox ({error:#}): {REMEDY}");
        }
        self.parts().map(drop)
    }

    fn check_program(&self, name: &str) -> Result<()> {
        let path = self.sysroot.join("bin").join(name);
        let needs = elf::needs(&fs::read(&path).with_context(|| format!("reading {}", path.display()))?)?;
        ensure!(needs.interpreter.as_deref() == Some(LOADER), "{name} does not start with {LOADER}");
        // In /usr, a library beside the program is the system's, and needs further ones.
        let is_own = |library: &str| {
            self.sysroot != Path::new("/usr") && self.sysroot.join("lib").join(library).is_file()
        };
        for library in &needs.libraries {
            let is_known = LIBRARIES.iter().any(|known| library.starts_with(known));
            ensure!(is_known || is_own(library), "{name} needs the system's {library}");
        }
        Ok(())
    }

    /// Files and directories for the sandbox, each with its path there.
    pub(super) fn parts(&self) -> Result<Vec<(PathBuf, String)>> {
        let mut parts = Vec::from(
            PROGRAMS.map(|name| (self.sysroot.join("bin").join(name), format!("/rust/bin/{name}"))),
        );
        let library = self.sysroot.join("lib");
        let listing = || format!("listing {}", library.display());
        for entry in fs::read_dir(&library).with_context(listing)? {
            let entry = entry.with_context(listing)?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.contains(".so") {
                parts.push((entry.path(), format!("/rust/lib/{name}")));
            }
        }
        let name = Arch::X86_64.rust_target();
        let target = format!("lib/rustlib/{name}");
        ensure!(
            self.sysroot.join(&target).is_dir(),
            "the Rust toolchain at {} has no standard library for {name}: `rustup target add {name}`",
            self.sysroot.display()
        );
        parts.push((self.sysroot.join(&target), format!("/rust/{target}")));
        Ok(parts)
    }
}

/// `[1, 95, 0]` for `1.95.0-beta`.
fn numbers(version: &str) -> Vec<u32> {
    version.split(['.', '-']).map_while(|part| part.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ours() -> RustToolchain {
        RustToolchain::of(Path::new(env!("CARGO_MANIFEST_DIR")), &Options::default()).unwrap()
    }

    #[test]
    fn a_toolchain_with_its_libraries_elsewhere_is_refused() {
        let (ours, usr) = (ours(), tempfile::tempdir().unwrap());
        ours.check().unwrap();
        for (part, place) in [("bin", "bin"), ("lib", "lib64")] {
            std::os::unix::fs::symlink(ours.sysroot.join(part), usr.path().join(place)).unwrap();
        }
        let text = RustToolchain { sysroot: usr.path().to_owned(), ..ours }.check().unwrap_err().to_string();
        assert!(text.contains("librustc_driver") && text.contains("rustup"), "{text}");
    }

    #[test]
    fn an_old_toolchain_is_refused() {
        let old = RustToolchain { version: "rustc 1.9.0\nrelease: 1.9.0\n".to_owned(), ..ours() };
        assert!(old.check().unwrap_err().to_string().contains("1.9.0 is older"));
    }

    #[test]
    fn programs_beside_rustc_do_not_hide_the_locked_ones() {
        let parts = ours().parts().unwrap();
        let programs: Vec<&str> = parts.iter().filter_map(|(_, at)| at.strip_prefix("/rust/bin")).collect();
        assert_eq!(programs, ["/cargo", "/rustc"]);
    }
}
