//! Files generated for a role: its name and version, trusted keys, add-ons, services and users.
//!
//! The version contains a digest of the image's other files. The build time is the lock's date, so equal inputs give
//! equal images.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use anyhow::{Context as _, Result};
use image_format::Digest;
use image_format::manifest::{ImagePath, Manifest};
use image_format::uki::{BUILT, IGNORES_SETTINGS, READS_SCHEMA, READS_SECOND_LAYOUT};
use machine_config::machine::SCHEMA;
use machine_config::service::{Group, Table};
use serde::Serialize;

use super::Part;
use crate::profile::{Addons, Role};

/// A public key that may sign machine configs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrustedKey {
    key: trust::envelope::PublicKey,
    text: String,
}

impl TrustedKey {
    /// Parses the text of a `.pub` file.
    pub fn parse(text: &str) -> Result<Self> {
        Ok(Self { key: trust::envelope::PublicKey::parse(text)?, text: format!("{}\n", text.trim_end()) })
    }

    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }
}

pub(super) struct ImageInfo<'a> {
    pub(super) role: &'a Role,
    pub(super) services: &'a Table,
    pub(super) trusted: &'a [TrustedKey],
    pub(super) addons: &'a Addons,
    pub(super) built: jiff::Timestamp,
    /// Of the names and versions in the SBOM.
    pub(super) packages: Digest,
}

/// `/usr/share/slipway/image.toml`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct ImageFile<'a> {
    role: &'a str,
    version: &'a str,
    built: String,
}

pub(super) const HOME: &str = "/usr/share/slipway";

const NOBODY: u32 = 65534;

/// Returns the generated files and the image's version. `rest` has all other files of the image.
pub(super) fn part(info: &ImageInfo, rest: &Manifest) -> Result<(Part, String)> {
    let mut part = Part::default();
    let table = info.services.encode().context("encoding the services' table")?;
    let node = part.contents.add_bytes(table, 0o644);
    part.manifest.insert(format!("{HOME}/services.table").parse::<ImagePath>()?, node)?;
    let mut add = |path: &str, text: String| -> Result<()> {
        let node = part.contents.add_bytes(text, 0o644);
        Ok(part.manifest.insert(path.parse::<ImagePath>()?, node)?)
    };
    // By key id, so that a key given twice becomes one file.
    let trusted: BTreeMap<String, &String> =
        info.trusted.iter().map(|trusted| (trusted.key.id().to_string(), &trusted.text)).collect();
    for (id, text) in trusted {
        add(&format!("{HOME}/trusted-keys/{id}.pub"), text.clone())?;
    }
    // Control planes apply them.
    if info.role.parts.contains(&machine_config::Part::ControlPlane) {
        for (name, addon) in info.addons {
            add(&format!("{HOME}/addons/{name}.json"), addon.image_file()?)?;
        }
    }
    // Other arguments make another version, so a machine tries them like any upgrade and can go back.
    if !info.role.kernel_arguments.is_empty() {
        add(&format!("{HOME}/kernel-arguments"), info.role.kernel_arguments.join("\n"))?;
    }
    for (name, modules) in &info.role.extensions {
        add(&format!("{HOME}/extensions/{name}"), modules.join("\n"))?;
    }
    let (passwd, group) = users(info.services);
    add("/etc/passwd", passwd)?;
    add("/etc/group", group)?;
    let version = version(rest, &part.manifest, &info.packages);
    let role = info.role.name.as_str();
    let built = info.built.to_string();
    let image = toml::to_string(&ImageFile { role, version: &version, built })?;
    let mut add = |path: &str, text: String| -> Result<()> {
        let node = part.contents.add_bytes(text, 0o644);
        Ok(part.manifest.insert(path.parse::<ImagePath>()?, node)?)
    };
    add(&format!("{HOME}/image.toml"), image)?;
    // PID 1 shows this line and parses no TOML.
    add(&format!("{HOME}/label"), format!("role {role}, version {version}"))?;
    add("/etc/os-release", os_release(role, &version, info.built.as_second()))?;
    Ok((part, version))
}

fn version(rest: &Manifest, generated: &Manifest, packages: &Digest) -> String {
    let files = Digest::salted(rest.digest().as_bytes(), generated.digest().as_bytes());
    let content = Digest::salted(files.as_bytes(), packages.as_bytes()).to_string();
    format!("{}+{}", env!("CARGO_PKG_VERSION"), content.get(..8).unwrap_or_default())
}

fn os_release(role: &str, version: &str, built: i64) -> String {
    format!(
        "NAME=Slipway\nID=slipway\nVERSION_ID={version}\nVARIANT_ID={role}\n\
         PRETTY_NAME=\"Slipway {version} ({role})\"\n{IGNORES_SETTINGS}\n{READS_SCHEMA}{SCHEMA}\n\
         {READS_SECOND_LAYOUT}\n{BUILT}{built}\n"
    )
}

/// Makes /etc/passwd and /etc/group, with one user per service.
fn users(services: &Table) -> (String, String) {
    let mut users = BTreeMap::from([(0, "root"), (NOBODY, "nobody")]);
    for unit in &services.units {
        if let Some(user) = unit.user {
            users.entry(user).or_insert(unit.name.as_str());
        }
    }
    let (mut passwd, mut group) = (String::new(), String::new());
    for (id, name) in &users {
        let _ = writeln!(passwd, "{name}:x:{id}:{id}::/:/usr/sbin/nologin");
        let _ = writeln!(group, "{name}:x:{id}:");
    }
    for shared in Group::ALL {
        let members = services.units.iter().filter(|unit| unit.groups.contains(shared));
        let members: Vec<&str> = members.map(|unit| unit.name.as_str()).collect();
        let _ = writeln!(group, "{}:x:{}:{}", shared.name(), shared.number(), members.join(","));
    }
    (passwd, group)
}
