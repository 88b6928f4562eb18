//! `profiles/tools/NAME.toml`: programs from Debian that builds and labs run instead of the host's.
//!
//! The lock has the packages and their dependencies. Maintainer scripts never run, so the set lists the links that
//! they would create.

use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::{ProfileError, Suite, ToolSetName, parse, read};

#[derive(Debug, Clone, PartialEq)]
pub struct ToolSet {
    pub name: ToolSetName,
    pub path: PathBuf,
    pub description: String,
    pub suite: Suite,
    /// Packages without their dependencies.
    pub packages: Vec<String>,
    /// Libraries and boot loaders for arm64. Their dependencies are not locked.
    pub arm64_packages: Vec<String>,
    /// Links that maintainer scripts would create.
    pub links: Vec<ToolLink>,
    /// Directories left out of the unpacked tree.
    pub leave_out: Vec<PathBuf>,
    /// Version of the Go toolchain to download. Debian's is too old.
    pub go_toolchain: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct ToolLink {
    pub path: PathBuf,
    pub target: PathBuf,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct RawToolSet {
    description: String,
    #[serde(default)]
    suite: Suite,
    packages: Vec<String>,
    #[serde(default)]
    arm64_packages: Vec<String>,
    #[serde(default, rename = "link")]
    links: Vec<ToolLink>,
    #[serde(default)]
    leave_out: Vec<PathBuf>,
    go_toolchain: Option<String>,
}

impl ToolSet {
    pub fn load(path: &Path) -> Result<Self, ProfileError> {
        let text = read(path)?;
        let raw: RawToolSet = parse(path, &text)?;
        let stem = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let name = ToolSetName::try_from(stem).map_err(|error| ProfileError::Reference {
            path: path.to_path_buf(),
            message: error.to_string(),
        })?;
        Ok(Self {
            name,
            path: path.to_path_buf(),
            description: raw.description,
            suite: raw.suite,
            packages: raw.packages,
            arm64_packages: raw.arm64_packages,
            links: raw.links,
            leave_out: raw.leave_out,
            go_toolchain: raw.go_toolchain,
        })
    }
}
