//! The QEMU of a lab: an installed one, or one of unpacked Debian packages.

use std::ffi::OsString;
use std::io::{BufRead as _, BufReader, Read as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::error::{Doing as _, Error, Result, on};

const IMAGE: &str = "qemu-img";

/// The first version with `-netdev stream`.
const VERSION_MIN: (u32, u32) = (7, 2);
/// Enough for loading QEMU's libraries on a busy computer.
const VERSION_TIMEOUT: Duration = Duration::from_secs(30);

/// Where Debian and Ubuntu, Fedora, and Arch have OVMF in `/usr/share`: directory, code, code for Secure Boot, variables.
const OVMF: [[&str; 4]; 3] = [
    ["OVMF", "OVMF_CODE_4M.fd", "OVMF_CODE_4M.secboot.fd", "OVMF_VARS_4M.fd"],
    ["edk2/ovmf", "OVMF_CODE.fd", "OVMF_CODE.secboot.fd", "OVMF_VARS.fd"],
    ["edk2/x64", "OVMF_CODE.4m.fd", "OVMF_CODE.secboot.4m.fd", "OVMF_VARS.4m.fd"],
];

const AAVMF: [&str; 4] = ["AAVMF", "AAVMF_CODE.fd", "AAVMF_CODE.secboot.fd", "AAVMF_VARS.fd"];

/// The command line of QEMU, without the options of a machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct QemuProgram {
    /// `qemu-system-x86_64`, or the dynamic loader of `tree`.
    pub program: PathBuf,
    /// The directory of unpacked packages, unless QEMU is installed.
    #[serde(default)]
    pub tree: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_arm64: bool,
}

impl QemuProgram {
    /// The QEMU of Debian packages that were unpacked to `root`. Uses their loader and libraries, since those of the host
    /// may be older.
    pub fn in_tree(root: &Path) -> Result<Self> {
        let places = ["usr/lib/x86_64-linux-gnu", "lib/x86_64-linux-gnu", "usr/lib64", "lib64"];
        let loader = places
            .iter()
            .map(|place| root.join(place).join("ld-linux-x86-64.so.2"))
            .find(|path| path.exists());
        match loader {
            Some(program) => Ok(QemuProgram { program, tree: Some(root.to_owned()), is_arm64: false }),
            None => Err(Error::Other(format!("{} has no dynamic loader", root.display()))),
        }
    }

    pub fn installed(program: PathBuf) -> Self {
        QemuProgram { program, tree: None, is_arm64: false }
    }

    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.args(self.arguments()).envs(self.environment());
        command
    }

    /// `qemu-img`.
    pub fn image_command(&self) -> Command {
        let Some(root) = &self.tree else {
            return Command::new(self.program.with_file_name(IMAGE));
        };
        let mut command = Command::new(&self.program);
        command.args(loader_options(root, IMAGE)).envs(self.environment());
        command
    }

    /// The code of OVMF, the UEFI firmware, and the template of its variables.
    pub fn ovmf(&self, secure_boot: bool) -> Result<[PathBuf; 2]> {
        let share = self.tree.as_deref().unwrap_or(Path::new("/")).join("usr/share");
        let places = if self.is_arm64 { &[AAVMF][..] } else { &OVMF };
        let mut files = places.iter().map(|[directory, plain, secure, variables]| {
            [if secure_boot { secure } else { plain }, variables].map(|name| share.join(directory).join(name))
        });
        files.find(|files| files.iter().all(|file| file.is_file())).ok_or_else(|| {
            Error::Other(format!("{} has no OVMF (install the package ovmf or edk2-ovmf)", share.display()))
        })
    }

    /// Fails unless this QEMU can run the machines of labs.
    pub fn check(&self) -> Result<()> {
        let refuse = |why: String| Err(Error::Other(format!("{} {why}", self.program.display())));
        let text = first_line(self.command().arg("--version"))?;
        match version(&text) {
            None => return refuse(format!("is no QEMU: its version is {text:?}")),
            Some((major, minor)) if (major, minor) < VERSION_MIN => {
                return refuse(format!(
                    "is QEMU {major}.{minor}, but labs need {}.{}",
                    VERSION_MIN.0, VERSION_MIN.1
                ));
            }
            Some(_) => {}
        }
        if self.tree.is_none() && first_line(self.image_command().arg("--version")).is_err() {
            return refuse(format!("has no {IMAGE} beside it"));
        }
        Ok(())
    }

    /// The options of the loader, and the firmware directories.
    pub(super) fn arguments(&self) -> Vec<OsString> {
        let Some(root) = &self.tree else { return Vec::new() };
        let mut arguments =
            loader_options(root, if self.is_arm64 { "qemu-system-aarch64" } else { "qemu-system-x86_64" });
        for firmware in ["usr/share/qemu", "usr/share/seabios"] {
            arguments.extend(["-L".into(), root.join(firmware).into()]);
        }
        arguments
    }

    pub(super) fn environment(&self) -> Vec<(&'static str, OsString)> {
        let modules = self.tree.iter().map(|root| root.join("usr/lib/x86_64-linux-gnu/qemu"));
        modules.map(|path| ("QEMU_MODULE_DIR", path.into())).collect()
    }
}

/// The first line that a program prints, or an empty one if it takes too long.
fn first_line(command: &mut Command) -> Result<String> {
    let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
    let mut child = child.doing(on("starting", Path::new(command.get_program())))?;
    let (sender, line) = mpsc::channel();
    if let Some(output) = child.stdout.take() {
        std::thread::spawn(move || sender.send(BufReader::new(output.take(1024)).lines().next()));
    }
    let line = line.recv_timeout(VERSION_TIMEOUT).ok().flatten().and_then(std::io::Result::ok);
    // The child may have ended already.
    let _ = child.kill();
    let _ = child.wait();
    Ok(line.unwrap_or_default())
}

/// `(6, 2)` for `QEMU emulator version 6.2.0 (Debian 1:6.2+dfsg-2ubuntu6)`.
fn version(line: &str) -> Option<(u32, u32)> {
    let mut numbers = line.strip_prefix("QEMU emulator version ")?.split(['.', ' ']);
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

fn loader_options(root: &Path, program: &str) -> Vec<OsString> {
    let libraries = root.join("usr/lib/x86_64-linux-gnu");
    let nested = ["pulseaudio", "blas", "lapack"].map(|name| libraries.join(name));
    let path: Vec<_> = [libraries, root.join("lib/x86_64-linux-gnu")]
        .iter()
        .chain(&nested)
        .map(|path| path.display().to_string())
        .collect();
    vec!["--library-path".into(), path.join(":").into(), root.join("usr/bin").join(program).into()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ovmf_is_found_where_distributions_have_it() {
        for files in [
            ["edk2/ovmf/OVMF_CODE.fd", "edk2/ovmf/OVMF_VARS.fd"],
            ["edk2/x64/OVMF_CODE.4m.fd", "edk2/x64/OVMF_VARS.4m.fd"],
        ] {
            let root = tempfile::tempdir().unwrap();
            let program =
                QemuProgram { is_arm64: false, program: PathBuf::new(), tree: Some(root.path().to_owned()) };
            let files = files.map(|file| root.path().join("usr/share").join(file));
            for file in &files {
                assert!(program.ovmf(false).is_err());
                std::fs::create_dir_all(file.parent().unwrap()).unwrap();
                std::fs::write(file, "").unwrap();
            }
            assert_eq!(program.ovmf(false).unwrap(), files);
            assert!(program.ovmf(true).is_err());
        }
    }

    #[test]
    fn an_unpacked_qemu_runs_with_its_own_loader() {
        let root = tempfile::tempdir().unwrap();
        let libraries = root.path().join("usr/lib/x86_64-linux-gnu");
        std::fs::create_dir_all(&libraries).unwrap();
        assert!(QemuProgram::in_tree(root.path()).is_err());
        std::fs::write(libraries.join("ld-linux-x86-64.so.2"), b"").unwrap();
        let program = QemuProgram::in_tree(root.path()).unwrap();
        assert_eq!(program.program, libraries.join("ld-linux-x86-64.so.2"));
        assert!(program.arguments().contains(&root.path().join("usr/bin/qemu-system-x86_64").into()));
        let image_command = program.image_command();
        assert_eq!(image_command.get_args().last(), Some(root.path().join("usr/bin/qemu-img").as_os_str()));
    }
}
