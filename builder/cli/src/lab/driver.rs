//! Chooses the driver of a lab's machines: QEMU where KVM works, or else User-mode Linux, which needs an eighth of the
//! CPU time of QEMU's software emulation.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use images::fetch;
use lab::{Accelerator, DriverSpec, QemuProgram, kvm_works};

use crate::Context;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Kind {
    /// User-mode Linux: fast without KVM
    Uml,
    /// QEMU: a complete machine, with KVM if it works here
    Qemu,
}

/// `has_uml` says that the kernel for User-mode Linux is built. Otherwise, a download of QEMU may save its build.
pub fn choose(
    kind: Option<Kind>,
    qemu: Option<&Path>,
    has_uml: bool,
    context: &Context,
) -> Result<DriverSpec> {
    match kind {
        Some(Kind::Uml) => Ok(DriverSpec::Uml {}),
        Some(Kind::Qemu) => Ok(with_program(find(qemu, context)?)),
        None if !may_have_kvm() => Ok(DriverSpec::Uml {}),
        None => {
            let program = if has_uml { find_present(qemu, context) } else { find(qemu, context) };
            match program.map(with_program) {
                Ok(spec @ DriverSpec::Qemu { accelerator: Accelerator::Kvm, .. }) => Ok(spec),
                _ => Ok(DriverSpec::Uml {}),
            }
        }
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

/// Like [`find_present`], but downloads the locked program if there is none.
pub fn find(named: Option<&Path>, context: &Context) -> Result<QemuProgram> {
    let download =
        || anyhow::Ok(QemuProgram::in_tree(&fetch::tools(&context.build(context.options())?, TOOLS)?)?);
    match find_present(named, context) {
        Err(_) if named.is_none() => download().with_context(|| {
            format!("downloading QEMU; or install {INSTALLED}, name one with --qemu, or use --driver uml")
        }),
        found => found,
    }
}

/// The named program, or the locked one in the store, or the installed one.
fn find_present(named: Option<&Path>, context: &Context) -> Result<QemuProgram> {
    match named {
        Some(path) if path.is_dir() => Ok(QemuProgram::in_tree(path)?),
        Some(path) => Ok(QemuProgram::installed(path.to_owned())),
        None => locked(context).or_else(|why| on_path(INSTALLED).map(QemuProgram::installed).ok_or(why)),
    }
}

const INSTALLED: &str = "qemu-system-x86_64";
/// The tool set of QEMU in profiles/tools.
const TOOLS: &str = "qemu";

/// Unpacks the tool set from the store.
fn locked(context: &Context) -> Result<QemuProgram> {
    Ok(QemuProgram::in_tree(&context.build(context.options())?.tools(TOOLS)?)?)
}

fn on_path(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|directory| directory.join(program)).find(|path| path.is_file())
}
