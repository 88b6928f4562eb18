//! Loads the kernel modules and sets the sysctls of the machine config. Reports settings that need another image.
//!
//! Errors do not stop the boot.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io, thread};

use machine_config::system::System;
use modules::{ModuleError, Modules};
use node_common::notify::Notifier;
use node_common::paths;
use runtime::machine::{self, MachineError};

/// Has a file for each extension of the image, with its kernel modules.
const EXTENSIONS: &str = "/usr/share/slipway/extensions";
/// Some sysctls appear later, with their module or interface.
const RETRY: Duration = Duration::from_secs(10);

pub fn run() -> Result<(), MachineError> {
    let mut notifier = Notifier::from_environment();
    let system = machine::load_plain()?.system;
    let lists =
        fs::read_dir(EXTENSIONS).into_iter().flatten().flatten().flat_map(|it| fs::read_to_string(it.path()));
    let of_extensions = lists.flat_map(|list| Vec::from_iter(list.lines().map(str::to_owned)));
    // All machines of a role get its extensions, also those without the hardware.
    let mut lasting = load_modules(&Vec::from_iter(of_extensions), ModuleError::is_harmless);
    lasting.extend(load_modules(&system.kernel_modules, |_| false));
    let cmdline = fs::read_to_string("/proc/cmdline").unwrap_or_default();
    lasting.extend(missing_in_image(&system, &cmdline, |name| Path::new(EXTENSIONS).join(name).exists()));
    let sysctls = Sysctls { kernel: Path::new("/proc/sys"), originals: Path::new(paths::OWN_SYSCTLS) };
    lasting.extend(sysctls.restore_others(&system.sysctls));
    if !system.kexec {
        // Lasts until the next boot. User-mode Linux has no kexec.
        let error = fs::write("/proc/sys/kernel/kexec_load_disabled", "1").err();
        let error = error.filter(|error| error.kind() != io::ErrorKind::NotFound);
        lasting.extend(error.map(|error| format!("turning kexec off: {error}")));
    }
    let mut refused = sysctls.set_all(&system.sysctls);
    notifier.ready();
    loop {
        match [&lasting[..], &refused].concat().join("; ").as_str() {
            "" => notifier.solved("has set all sysctls"),
            problems => notifier.problem(problems),
        }
        // A new config restarts this agent.
        thread::sleep(if refused.is_empty() { Duration::MAX } else { RETRY });
        refused = sysctls.set_all(&system.sysctls);
    }
}

fn load_modules(names: &[String], is_expected: fn(&ModuleError) -> bool) -> Vec<String> {
    if names.is_empty() {
        return Vec::new();
    }
    match Modules::open() {
        Ok(Some(modules)) => {
            let missing = names.iter().filter(|name| !modules.is_built_in(name));
            let errors = missing.filter_map(|name| modules.load(name).err());
            errors.filter(|error| !is_expected(error)).map(|error| error.to_string()).collect()
        }
        // User-mode Linux.
        Ok(None) => Vec::new(),
        Err(error) => vec![format!("reading the index of modules: {error}")],
    }
}

fn missing_in_image(system: &System, cmdline: &str, exists: impl Fn(&str) -> bool) -> Option<String> {
    let arguments = system.kernel_arguments.iter().map(String::as_str);
    let arguments =
        arguments.filter(|argument| cmdline.split_ascii_whitespace().all(|word| word != *argument));
    let missing =
        arguments.chain(system.all_extensions().filter(|name| !exists(name))).collect::<Vec<_>>().join(" ");
    (!missing.is_empty())
        .then(|| format!("this image lacks {missing}: upgrade to one of slipway build --cluster"))
}

struct Sysctls<'a> {
    kernel: &'a Path,
    originals: &'a Path,
}

impl Sysctls<'_> {
    fn path(&self, name: &str) -> PathBuf {
        self.kernel.join(name.replace('.', "/").trim_start_matches('/'))
    }

    fn set_all(&self, wanted: &BTreeMap<String, String>) -> Vec<String> {
        let problem = |(name, value): (&String, &String)| match self.set(name, value).err()? {
            error if error.kind() == io::ErrorKind::NotFound => {
                Some(format!("the kernel has no sysctl {name}"))
            }
            error => Some(format!("setting {name} to {value}: {error}")),
        };
        wanted.iter().filter_map(problem).collect()
    }

    fn set(&self, name: &str, value: &str) -> io::Result<()> {
        let (path, original) = (self.path(name), self.originals.join(name));
        if !original.exists() {
            fs::write(original, fs::read(&path)?)?;
        }
        fs::write(path, value)
    }

    /// Gives sysctls that the config no longer has their earlier values.
    fn restore_others(&self, wanted: &BTreeMap<String, String>) -> Vec<String> {
        let restore = |original: fs::DirEntry| {
            let name = original.file_name().into_string().ok().filter(|name| !wanted.contains_key(name))?;
            let restored = fs::read(original.path()).and_then(|value| fs::write(self.path(&name), value));
            let error = restored.and(fs::remove_file(original.path())).err()?;
            Some(format!("{name} keeps its value until the next boot: {error}"))
        };
        fs::read_dir(self.originals).into_iter().flatten().flatten().filter_map(restore).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_sysctl_gets_its_first_value_back() {
        let [kernel, originals] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let sysctls = Sysctls { kernel: kernel.path(), originals: originals.path() };
        let file = kernel.path().join("vm/swappiness");
        fs::create_dir(kernel.path().join("vm")).unwrap();
        fs::write(&file, "60").unwrap();
        for value in ["1", "2"] {
            let wanted = ["vm.swappiness", "vm.typo"].map(|name| (name.to_owned(), value.to_owned())).into();
            assert_eq!(sysctls.set_all(&wanted), ["the kernel has no sysctl vm.typo"]);
            assert_eq!(fs::read_to_string(&file).unwrap(), value);
        }
        assert!(sysctls.restore_others(&BTreeMap::new()).is_empty());
        assert_eq!(fs::read_to_string(&file).unwrap(), "60");
    }

    #[test]
    fn settings_of_another_image_are_reported() {
        let system =
            toml::from_str("kernel-arguments = ['nosmt', 'iommu=pt']\nguest-agents = ['qemu']").unwrap();
        let problem = missing_in_image(&system, "nosmt amd_iommu=pt", |_| false).unwrap();
        assert!(problem.contains("lacks iommu=pt qemu-guest-agent:"), "{problem}");
        assert_eq!(missing_in_image(&system, "nosmt iommu=pt", |_| true), None);
    }
}
