//! The architectures of machines, with the names that other programs have for them.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Arch {
    #[default]
    X86_64,
    Arm64,
}

impl Arch {
    pub const ALL: [Self; 2] = [Self::X86_64, Self::Arm64];
    /// That of the running program.
    pub const NATIVE: Self = if cfg!(target_arch = "aarch64") { Self::Arm64 } else { Self::X86_64 };

    fn pick(self, x86_64: &'static str, arm64: &'static str) -> &'static str {
        match self {
            Self::X86_64 => x86_64,
            Self::Arm64 => arm64,
        }
    }

    /// Go, OCI and Kubernetes use the same name.
    pub fn debian(self) -> &'static str {
        self.pick("amd64", "arm64")
    }

    /// The prefix of compilers, and the directory of libraries.
    pub fn triplet(self) -> &'static str {
        self.pick("x86_64-linux-gnu", "aarch64-linux-gnu")
    }

    pub fn rust_target(self) -> &'static str {
        self.pick("x86_64-unknown-linux-gnu", "aarch64-unknown-linux-gnu")
    }

    pub fn efi(self) -> &'static str {
        self.pick("x64", "aa64")
    }

    /// Firmware starts this path without a boot entry of its own.
    pub fn boot_loader(self) -> &'static str {
        self.pick("EFI/BOOT/BOOTX64.EFI", "EFI/BOOT/BOOTAA64.EFI")
    }

    pub fn has_bios(self) -> bool {
        self == Self::X86_64
    }

    /// The name of an image, a directory or a tool set: `worker` or `worker-arm64`.
    pub fn qualify(self, name: impl fmt::Display) -> String {
        format!("{name}{}", self.pick("", "-arm64"))
    }

    /// The opposite of [`Self::qualify`].
    pub fn split(name: &str) -> (&str, Self) {
        name.strip_suffix("-arm64").map_or((name, Self::X86_64), |name| (name, Self::Arm64))
    }

    /// The end of a `slipway build` command in a hint.
    pub fn option(self) -> &'static str {
        self.pick("", " --arch arm64")
    }
}

impl fmt::Display for Arch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.pick("x86-64", "arm64"))
    }
}

impl FromStr for Arch {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.trim().to_lowercase().as_str() {
            "x86-64" | "x86_64" | "amd64" => Ok(Self::X86_64),
            "arm64" | "aarch64" => Ok(Self::Arm64),
            _ => Err(format!("unknown architecture {text:?}: write x86-64 or arm64")),
        }
    }
}

impl TryFrom<String> for Arch {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Arch> for String {
    fn from(arch: Arch) -> Self {
        arch.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_of_uname_and_debian_mean_the_same() {
        for (arch, names) in
            Arch::ALL.into_iter().zip([["x86-64", "x86_64", "AMD64"], ["arm64", "aarch64", "ARM64"]])
        {
            assert!(names.iter().all(|name| name.parse() == Ok(arch)) && arch.to_string() == names[0]);
            assert_eq!(Arch::split(&arch.qualify("control-plane")), ("control-plane", arch));
        }
        assert!(["arm", "x86", ""].iter().all(|name| name.parse::<Arch>().is_err()));
    }
}
