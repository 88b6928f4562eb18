//! Chooses the driver of a lab's machines: QEMU where KVM works, or else User-mode Linux, which needs an eighth of the
//! CPU time of QEMU's software emulation.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use images::fetch;
use lab::{Accelerator, DriverSpec, QemuProgram, kvm_works};
use machine_config::Arch;

use crate::Context;
use crate::hardware::HardwareArgs;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Kind {
    /// User-mode Linux: fast without KVM
    Uml,
    /// QEMU: a complete machine, with KVM if it works here
    Qemu,
}

/// What the user asks of QEMU.
#[derive(Debug, Clone, Copy)]
pub struct Wanted<'a> {
    /// The program of `--qemu`.
    pub named: Option<&'a Path>,
    pub hardware: &'a HardwareArgs,
}

/// Whether [`choose`] returns User-mode Linux without a look at QEMU.
pub fn is_surely_uml(kind: Option<Kind>) -> bool {
    kind.map_or_else(|| !may_have_kvm(), |kind| kind == Kind::Uml)
}

/// `has_uml` says that the kernel for User-mode Linux is built. Otherwise, a download of QEMU may save its build.
pub fn choose(
    kind: Option<Kind>,
    qemu: Wanted<'_>,
    has_uml: bool,
    context: &dyn Context,
) -> Result<DriverSpec> {
    if is_surely_uml(kind) {
        return Ok(DriverSpec::Uml {});
    }
    if kind.is_some() {
        return Ok(with_program(find(qemu, context)?));
    }
    let program = if has_uml { find_present(qemu, context) } else { find(qemu, context) };
    match program.map(with_program) {
        Ok(spec @ DriverSpec::Qemu { accelerator: Accelerator::Kvm, .. }) => Ok(spec),
        Err(error) if qemu.named.is_some() => Err(error),
        _ => Ok(DriverSpec::Uml {}),
    }
}

/// Whether the CPU has virtualization, and this user may use it.
fn may_have_kvm() -> bool {
    let cpus = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    cpus.split_whitespace().any(|flag| flag == "vmx" || flag == "svm")
        && File::options().read(true).write(true).open("/dev/kvm").is_ok()
}

fn with_program(program: QemuProgram) -> DriverSpec {
    let accelerator = if kvm_works(&program) { Accelerator::Kvm } else { Accelerator::Tcg };
    DriverSpec::Qemu { program, accelerator }
}

/// The locked QEMU for arm64 machines. It is downloaded if necessary.
pub fn emulator(context: &dyn Context) -> Result<QemuProgram> {
    let tree = fetch::tools(&context.build()?, &Arch::Arm64.qualify(TOOLS))?;
    Ok(QemuProgram { is_arm64: true, ..QemuProgram::in_tree(&tree)? })
}

/// Like [`find_present`], but downloads the locked program if none is fit.
pub fn find(qemu: Wanted<'_>, context: &dyn Context) -> Result<QemuProgram> {
    let why = match find_present(qemu, context) {
        Err(why) if qemu.named.is_none() => why,
        found => return found,
    };
    context.progress().hint(&format!("{why:#}: using the locked QEMU"));
    let download = || anyhow::Ok(QemuProgram::in_tree(&fetch::tools(&context.build()?, TOOLS)?)?);
    download().with_context(|| {
        format!("downloading QEMU; or install {INSTALLED}, name one with --qemu, or use --driver uml")
    })
}

/// The named program, or the locked one in the store, or the installed one if it is fit.
fn find_present(qemu: Wanted<'_>, context: &dyn Context) -> Result<QemuProgram> {
    let fit = |program| qemu.hardware.check(&program).map(|()| program);
    let Some(path) = qemu.named else {
        let installed = || on_path(INSTALLED).with_context(|| format!("{INSTALLED} is not installed"));
        return locked(context).or_else(|_| fit(QemuProgram::installed(installed()?)));
    };
    let program =
        if path.is_dir() { QemuProgram::in_tree(path)? } else { QemuProgram::installed(path.to_owned()) };
    fit(program).context("checking the QEMU of --qemu; without the option, slipway takes the locked one")
}

const INSTALLED: &str = "qemu-system-x86_64";
/// The tool set of QEMU in profiles/tools.
const TOOLS: &str = "qemu";

/// Unpacks the tool set from the store.
fn locked(context: &dyn Context) -> Result<QemuProgram> {
    Ok(QemuProgram::in_tree(&context.build()?.tools(TOOLS)?)?)
}

fn on_path(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|directory| directory.join(program)).find(|path| path.is_file())
}
