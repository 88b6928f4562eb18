//! `profiles/components/NAME/component.toml`: one thing to build and its source. Digests are in the lock.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use machine_config::Arch;
use serde::{Deserialize, Serialize};
use toml::Spanned;

use super::{ComponentName, ProfileError, Suite, at, parse, read};

#[derive(Debug, Clone, PartialEq)]
pub struct Component {
    pub name: ComponentName,
    pub directory: PathBuf,
    pub description: String,
    /// None where the lock has the version (Debian packages, kernels) or the workspace does.
    pub version: Option<String>,
    /// An SPDX expression.
    pub license: String,
    /// CPU time of a first build, for the order of builds and the time that they announce.
    pub cpu_seconds: u32,
    pub source: Source,
    pub arch: Arch,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Source {
    /// Go programs from a wrapper module.
    Go(GoSource),
    /// Files from Debian packages.
    Deb(DebSource),
    /// A kernel compiled from source.
    Kernel(KernelSource),
    /// A kernel of Debian, with its modules.
    LinuxImage(LinuxImageSource),
    /// Kernel modules of an extension.
    Modules(ModulesSource),
    /// A program of this workspace.
    Cargo(CargoSource),
    /// Directories, links and small files defined in the profile.
    Files(FilesSource),
    /// An OCI image for pods, made from another component.
    Image(ImageSource),
}

/// `[go]`
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct GoSource {
    /// Directory of go.mod and go.sum, relative to the component's.
    #[serde(default = "here")]
    pub module: PathBuf,
    /// Another version of Kubernetes has a file such as `go-1.37.mod`.
    #[serde(skip, default = "go_mod")]
    pub go_mod: PathBuf,
    #[serde(default)]
    pub tags: Vec<String>,
    /// Additional `-ldflags`. `{version}` and `{minor}` stand for the component's version.
    #[serde(default)]
    pub ldflags: Vec<String>,
    /// Use cgo.
    #[serde(default)]
    pub cgo: bool,
    pub buildmode: Option<String>,
    pub linkmode: Option<String>,
    pub extldflags: Option<String>,
    /// A program of the module that writes further source files before the build.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prepare: Option<String>,
    #[serde(rename = "binary")]
    pub binaries: Vec<GoBinary>,
}

fn here() -> PathBuf {
    PathBuf::from(".")
}

fn go_mod() -> PathBuf {
    PathBuf::from("go.mod")
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct GoBinary {
    /// An import path, or `./directory` in the module.
    pub package: String,
    /// Path in the image.
    pub output: PathBuf,
    /// Symbolic links to `output`.
    #[serde(default)]
    pub links: Vec<PathBuf>,
}

/// `[deb]`
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct DebSource {
    /// Packages that contain the files. Their dependencies are locked with them.
    pub packages: Vec<String>,
    #[serde(default)]
    pub suite: Suite,
    /// Files to take, each with its shared libraries.
    #[serde(default)]
    pub include: Vec<PathBuf>,
    /// Files to make by joining others.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub join: Vec<JoinedFile>,
}

/// All files of a directory of the packages, joined into one in the order of their names.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct JoinedFile {
    /// Directory in the packages.
    pub directory: PathBuf,
    /// Path in the image.
    pub output: PathBuf,
}

/// `[kernel]`
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct KernelSource {
    /// A Debian package such as `linux-source-6.12`.
    pub source_package: String,
    #[serde(default)]
    pub suite: Suite,
    pub arch: KernelArch,
    /// Fragments of `kernel-config/`, in order.
    pub fragments: Vec<String>,
    /// Patches of `kernel-config/patches/`, in order.
    #[serde(default)]
    pub patches: Vec<String>,
    /// File name of the kernel in `out/kernel`.
    pub output: String,
}

/// The architectures that we compile for. Other machines run Debian's kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum KernelArch {
    /// User-mode Linux.
    #[serde(rename = "um")]
    Um,
}

impl KernelArch {
    /// The value of `ARCH=` in kernel builds.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            KernelArch::Um => "um",
        }
    }
}

/// `[linux-image]`
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct LinuxImageSource {
    /// A package that depends on the newest kernel, such as `linux-image-amd64`.
    pub package: String,
    #[serde(default)]
    pub suite: Suite,
    /// Packages with firmware. Images contain the files that their modules name.
    #[serde(default)]
    pub firmware: Vec<String>,
    /// Packages with updates of CPU microcode.
    #[serde(default)]
    pub microcode: Vec<String>,
    /// Directories or modules to leave out, except for modules that others need.
    #[serde(default)]
    pub leave_out: Vec<String>,
    /// Modules to take from these directories nevertheless.
    #[serde(default)]
    pub keep: Vec<String>,
    /// Modules in the initramfs, besides those that they need: by name, or all of a directory such as `drivers/ata`.
    #[serde(default)]
    pub initramfs: Vec<String>,
    /// Directories or modules to leave out of the initramfs, although they are in one of its directories.
    #[serde(default)]
    pub not_in_initramfs: Vec<String>,
    #[serde(default, skip_serializing)]
    pub arm64: OtherKernel,
}

/// `[linux-image.arm64]`
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct OtherKernel {
    /// Entries of the other lists that this kernel lacks.
    pub without: Vec<String>,
    /// Additions to the lists.
    pub keep: Vec<String>,
    pub initramfs: Vec<String>,
}

impl LinuxImageSource {
    /// All packages but the kernel's, which the lock knows.
    #[must_use]
    pub fn other_packages(&self) -> Vec<String> {
        self.firmware.iter().chain(&self.microcode).cloned().collect()
    }
}

/// `[modules]` of an extension
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct ModulesSource {
    /// Packages with sources. Their dependencies are not locked.
    pub packages: Vec<String>,
    /// Commands for bash.
    pub build: String,
}

/// `[cargo]`
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct CargoSource {
    pub package: String,
    pub binary: String,
    pub profile: String,
    /// Features besides the default ones.
    #[serde(default)]
    pub features: Vec<String>,
    /// Other packages of the workspace, if the program contains their sources.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub carries: Vec<String>,
    /// Other directories and files of the repository that the package reads.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub include: Vec<PathBuf>,
    /// Sets `SLIPWAY_COMMIT` for the compiler.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub commit: bool,
    /// Path in the image.
    pub output: PathBuf,
    /// Symbolic links to `output`.
    #[serde(default)]
    pub links: Vec<PathBuf>,
}

/// `[files]`
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct FilesSource {
    #[serde(rename = "directory")]
    pub directories: Vec<DirectoryEntry>,
    #[serde(rename = "symlink")]
    pub symlinks: Vec<SymlinkEntry>,
    /// Files with their text in the profile.
    #[serde(rename = "text")]
    pub texts: Vec<TextEntry>,
    /// Files copied from the component's directory.
    #[serde(rename = "file")]
    pub files: Vec<FileEntry>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct DirectoryEntry {
    pub path: PathBuf,
    #[serde(default = "Mode::directory")]
    pub mode: Mode,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct SymlinkEntry {
    pub path: PathBuf,
    pub target: PathBuf,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct TextEntry {
    pub path: PathBuf,
    #[serde(default = "Mode::file")]
    pub mode: Mode,
    pub text: String,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct FileEntry {
    pub path: PathBuf,
    #[serde(default = "Mode::file")]
    pub mode: Mode,
    /// Relative to the component's directory.
    pub source: PathBuf,
}

/// Permission bits, written as octal text such as `"0755"`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Mode(u32);

impl Mode {
    fn directory() -> Self {
        Self(0o755)
    }

    fn file() -> Self {
        Self(0o644)
    }

    #[must_use]
    pub fn bits(self) -> u32 {
        self.0
    }
}

impl TryFrom<String> for Mode {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match u32::from_str_radix(&text, 8) {
            Ok(bits) if text.len() == 4 && bits <= 0o7777 => Ok(Self(bits)),
            _ => Err(format!("invalid mode {text:?}: expected four octal digits, such as \"0755\"")),
        }
    }
}

impl From<Mode> for String {
    fn from(mode: Mode) -> Self {
        format!("{:04o}", mode.0)
    }
}

/// `[image]`
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct ImageSource {
    /// The reference that pods use.
    pub name: String,
    /// The component that provides the image's root file system.
    pub component: ComponentName,
    pub entrypoint: Vec<String>,
    /// Default arguments.
    #[serde(default)]
    pub arguments: Vec<String>,
    /// `user` or `user:group` as numbers. Default: root.
    pub user: Option<String>,
    #[serde(default)]
    pub environment: BTreeMap<String, String>,
    pub working_directory: Option<PathBuf>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct RawComponent {
    description: String,
    version: Option<String>,
    license: String,
    #[serde(default)]
    cpu_seconds: u32,
    go: Option<Spanned<GoSource>>,
    deb: Option<Spanned<DebSource>>,
    kernel: Option<Spanned<KernelSource>>,
    linux_image: Option<Spanned<LinuxImageSource>>,
    cargo: Option<Spanned<CargoSource>>,
    files: Option<Spanned<FilesSource>>,
    image: Option<Spanned<ImageSource>>,
}

const KINDS: &str = "[go], [deb], [kernel], [linux-image], [cargo], [files] or [image]";

impl Component {
    /// Reads `directory/component.toml`.
    pub fn load(directory: &Path) -> Result<Self, ProfileError> {
        let path = directory.join("component.toml");
        Self::parse(directory, &read(&path)?)
    }

    /// Parses a component. Its name is that of `directory`.
    pub fn parse(directory: &Path, text: &str) -> Result<Self, ProfileError> {
        let path = directory.join("component.toml");
        let raw: RawComponent = parse(&path, text)?;
        let name = directory.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let name = ComponentName::try_from(name)
            .map_err(|error| ProfileError::Reference { path: path.clone(), message: error.to_string() })?;
        let mut sources: Vec<(usize, Source)> = Vec::new();
        fn take<T>(found: &mut Vec<(usize, Source)>, table: Option<Spanned<T>>, kind: fn(T) -> Source) {
            if let Some(table) = table {
                found.push((table.span().start, kind(table.into_inner())));
            }
        }
        take(&mut sources, raw.go, Source::Go);
        take(&mut sources, raw.deb, Source::Deb);
        take(&mut sources, raw.kernel, Source::Kernel);
        take(&mut sources, raw.linux_image, Source::LinuxImage);
        take(&mut sources, raw.cargo, Source::Cargo);
        take(&mut sources, raw.files, Source::Files);
        take(&mut sources, raw.image, Source::Image);
        sources.sort_by_key(|(offset, _)| *offset);
        let mut sources = sources.into_iter();
        let Some((offset, source)) = sources.next() else {
            return Err(at(&path, text, 0, format!("it has no source: one of {KINDS}")));
        };
        if let Some((second, _)) = sources.next() {
            return Err(at(&path, text, second, format!("a second source: exactly one of {KINDS}")));
        }
        match (&source, &raw.version) {
            (Source::Go(_), None) => {
                return Err(at(&path, text, offset, "a [go] component needs a version".to_owned()));
            }
            (Source::Deb(_) | Source::Kernel(_) | Source::LinuxImage(_), Some(_)) => {
                let message = "its version is in the lock: leave `version` out".to_owned();
                return Err(at(&path, text, 0, message));
            }
            _ => {}
        }
        Ok(Self {
            name,
            arch: Arch::default(),
            directory: directory.to_path_buf(),
            description: raw.description,
            version: raw.version,
            license: raw.license,
            cpu_seconds: raw.cpu_seconds,
            source,
        })
    }

    /// The directory of a Go component's go.mod.
    #[must_use]
    pub fn go_module(&self) -> Option<PathBuf> {
        let Source::Go(go) = &self.source else { return None };
        Some(self.directory.join(&go.module))
    }

    /// A Go component's go.mod and go.sum, by the names that Go expects.
    #[must_use]
    pub fn go_files(&self) -> Option<[(&'static str, PathBuf); 2]> {
        let Source::Go(go) = &self.source else { return None };
        let go_mod = self.directory.join(&go.module).join(&go.go_mod);
        let go_sum = go_mod.with_extension("sum");
        Some([("go.mod", go_mod), ("go.sum", go_sum)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "description = 'd'\nlicense = 'MIT'\n";

    fn parsed(text: &str) -> Result<Component, ProfileError> {
        Component::parse(Path::new("profiles/components/thing"), &format!("{HEAD}{text}"))
    }

    #[test]
    fn a_component_has_exactly_one_source() {
        assert!(parsed("").is_err());
        let two = parsed("[deb]\npackages = []\ninclude = []\n[files]\n").unwrap_err();
        let ProfileError::Parse { line, .. } = two else { panic!("{two}") };
        assert_eq!(line, 6, "the second table is pointed at");
    }

    #[test]
    fn a_debian_component_has_no_version_of_its_own() {
        assert!(parsed("version = '1'\n[deb]\npackages = []\ninclude = []\n").is_err());
        assert!(parsed("[deb]\npackages = ['haproxy']\ninclude = ['/usr/sbin/haproxy']\n").is_ok());
    }

    #[test]
    fn a_mode_is_four_octal_digits() {
        let text = |mode: &str| format!("[[files.directory]]\npath = '/var'\nmode = '{mode}'\n");
        assert!(parsed(&text("0755")).is_ok());
        assert!(parsed(&text("755")).is_err());
        assert!(parsed(&text("0855")).is_err());
    }

    #[test]
    fn every_source_refuses_unknown_fields() {
        for table in ["go", "deb", "kernel", "linux-image", "cargo", "files", "image"] {
            let error = parsed(&format!("[{table}]\nsurprise = 1\n")).unwrap_err();
            assert!(error.to_string().contains("surprise"), "{table}: {error}");
        }
    }
}
