//! Loads kernel modules: drivers for devices, and what the kernel asks for.
//!
//! The image has the modules and their index, made by depmod. User-mode Linux has no modules.

mod devices;
mod modprobe;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use image_format::modules::{self as index, Module};
use node_sys::module;

pub use devices::make_nodes;
pub use modprobe::{PROGRAM, main};

const DIRECTORY: &str = "/usr/lib/modules";
/// Soft dependencies of soft dependencies: Debian's kernel needs two levels.
const SOFT_DEPTH: u8 = 3;

#[derive(Debug, thiserror::Error)]
pub enum ModuleError {
    #[error("there is no module {0}")]
    Unknown(String),
    #[error("loading {path}: {source}")]
    Load { path: String, source: io::Error },
}

/// The modules of the running kernel.
#[derive(Debug)]
pub struct Modules {
    directory: PathBuf,
    /// The files `modules.*`.
    dep: String,
    alias: String,
    softdep: String,
    /// The kernel's command line, which has parameters of modules, and those that the machine adds.
    cmdline: String,
    /// Devices that were searched for drivers already.
    seen: BTreeSet<String>,
}

impl Modules {
    /// Reads the index. `None` if the image has no modules for the running kernel.
    pub fn open() -> io::Result<Option<Self>> {
        Self::at(&Path::new(DIRECTORY).join(module::kernel_release()))
    }

    fn at(directory: &Path) -> io::Result<Option<Self>> {
        if !directory.is_dir() {
            return Ok(None);
        }
        let read = |name: &str| fs::read_to_string(directory.join(name));
        Ok(Some(Self {
            directory: directory.to_owned(),
            dep: read("modules.dep")?,
            alias: read("modules.alias")?,
            softdep: read("modules.softdep")?,
            cmdline: fs::read_to_string("/proc/cmdline").unwrap_or_default() + &nfs_client(),
            seen: BTreeSet::new(),
        }))
    }

    /// Loads the drivers of all devices that appeared since the last call. Drivers find further devices, such as the
    /// disks of a controller, so this repeats until there are no new ones.
    pub fn load_drivers(&mut self) -> Vec<ModuleError> {
        let mut errors = Vec::new();
        loop {
            let mut new = devices::modaliases(Path::new("/sys"));
            new.retain(|device| self.seen.insert(device.clone()));
            if new.is_empty() {
                return errors;
            }
            errors.extend(self.load_drivers_of(&new));
        }
    }

    /// Number of kinds of devices that [`Self::load_drivers`] has seen.
    #[must_use]
    pub fn devices(&self) -> usize {
        self.seen.len()
    }

    /// Loads the drivers of devices, given by their `modalias`. Devices without a driver are no error.
    pub fn load_drivers_of(&self, modaliases: &[String]) -> Vec<ModuleError> {
        let index = index::parse(&self.dep);
        let wanted: Vec<&str> = modaliases.iter().map(String::as_str).collect();
        let found = index::find(&self.alias, &wanted, module::matches);
        let mut tried = BTreeSet::new();
        let names = found.into_iter().flatten().filter(|name| tried.insert(name.clone()));
        names.filter_map(|name| self.load_module(&index, &name, SOFT_DEPTH).err()).collect()
    }

    /// Whether the kernel itself contains the module.
    #[must_use]
    pub fn is_built_in(&self, name: &str) -> bool {
        let list = fs::read_to_string(self.directory.join("modules.builtin")).unwrap_or_default();
        list.lines().any(|path| index::name(path) == index::name(name))
    }

    /// Loads a module by its name or an alias such as `fs-ext4`.
    pub fn load(&self, wanted: &str) -> Result<(), ModuleError> {
        let index = index::parse(&self.dep);
        let names = self.resolve(&index, wanted);
        if names.is_empty() {
            return Err(ModuleError::Unknown(wanted.to_owned()));
        }
        // One of several modules with an alias is enough, such as of the implementations of a cipher.
        let results: Vec<_> = names.iter().map(|name| self.load_module(&index, name, SOFT_DEPTH)).collect();
        if results.iter().any(Result::is_ok) { Ok(()) } else { results.into_iter().collect() }
    }

    fn resolve(&self, index: &BTreeMap<String, Module<'_>>, wanted: &str) -> Vec<String> {
        let name = index::name(wanted);
        if index.contains_key(&name) {
            return vec![name];
        }
        index::find(&self.alias, &[wanted], module::matches).into_iter().flatten().collect()
    }

    fn load_module(
        &self,
        index: &BTreeMap<String, Module<'_>>,
        name: &str,
        soft_depth: u8,
    ) -> Result<(), ModuleError> {
        let module = index.get(name).ok_or_else(|| ModuleError::Unknown(name.to_owned()))?;
        for path in module.needs().chain([module.path]) {
            let name = index::name(path);
            if is_loaded(&name) {
                continue;
            }
            let (before, after) = index::soft_needs(&self.softdep, &name);
            let load_all = |soft: Vec<&str>| {
                let Some(depth) = soft_depth.checked_sub(1) else { return };
                for name in soft.iter().flat_map(|wanted| self.resolve(index, wanted)) {
                    // The module works without them.
                    let _ = self.load_module(index, &name, depth);
                }
            };
            load_all(before);
            self.insert(path, &name)?;
            load_all(after);
        }
        Ok(())
    }

    fn insert(&self, path: &str, name: &str) -> Result<(), ModuleError> {
        let load = || {
            let file = File::open(self.directory.join(path))?;
            module::load(&file, !path.ends_with(".ko"), &parameters(&self.cmdline, name))
        };
        match load() {
            // Another process was faster.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            loaded => loaded.map_err(|source| ModuleError::Load { path: path.to_owned(), source }),
        }
    }
}

impl ModuleError {
    /// The machine lacks the hardware. Several drivers find that out only when they are loaded.
    #[must_use]
    pub fn is_harmless(&self) -> bool {
        const ENODEV: i32 = 19;
        /// From KVM, if firmware has disabled virtualization.
        const EOPNOTSUPP: i32 = 95;
        matches!(self, Self::Load { source, .. } if matches!(source.raw_os_error(), Some(ENODEV | EOPNOTSUPP)))
    }
}

/// Whether a module has finished loading.
fn is_loaded(name: &str) -> bool {
    fs::read_to_string(format!("/sys/module/{name}/initstate")).is_ok_and(|state| state.trim() == "live")
}

/// The id by which NFS servers know this machine. Otherwise it is the host name, which machines of two clusters may share:
/// the server would take one for the other, and drop its locks.
fn nfs_client() -> String {
    let id = fs::read_to_string("/etc/machine-id").unwrap_or_default();
    if id.is_empty() { id } else { format!(" nfs.nfs4_unique_id={}", id.trim_end()) }
}

/// The parameters of a module on the kernel's command line, such as `ramoops.mem_size=…`.
fn parameters(cmdline: &str, module: &str) -> String {
    let words = cmdline.split_ascii_whitespace().filter_map(|word| word.split_once('.'));
    let own = words.filter(|(owner, _)| index::name(owner) == module);
    own.map(|(_, parameter)| parameter).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_come_from_the_kernel_s_command_line() {
        let cmdline = "panic=10 ramoops.mem_size=0x100000 nf-conntrack.hashsize=1 ramoops.max_reason=4 a.b\n";
        assert_eq!(parameters(cmdline, "ramoops"), "mem_size=0x100000 max_reason=4");
        assert_eq!(parameters(cmdline, "nf_conntrack"), "hashsize=1");
        assert_eq!(parameters(cmdline, "ext4"), "");
    }

    #[test]
    fn an_image_without_modules_for_the_kernel_is_no_error() {
        let directory = tempfile::tempdir().unwrap();
        assert!(Modules::at(&directory.path().join("6.12")).unwrap().is_none());
        assert!(Modules::at(directory.path()).is_err(), "modules without an index");
    }

    #[test]
    fn an_unknown_module_is_named_in_the_error() {
        let directory = tempfile::tempdir().unwrap();
        let files = [
            ("modules.dep", "kernel/a-b.ko.xz: kernel/missing.ko.xz\nkernel/missing.ko.xz:\n"),
            ("modules.alias", "alias fs-x a_b\n"),
            ("modules.softdep", "softdep a_b pre: a_b\n"),
        ];
        for (name, text) in files {
            fs::write(directory.path().join(name), text).unwrap();
        }
        let modules = Modules::at(directory.path()).unwrap().unwrap();
        assert_eq!(modules.load("fs-y").unwrap_err().to_string(), "there is no module fs-y");
        let error = modules.load("fs-x").unwrap_err().to_string();
        assert!(error.starts_with("loading kernel/missing.ko.xz: "), "what it needs comes first: {error}");
        assert_eq!(modules.load("a-b").unwrap_err().to_string(), error);
    }
}
