//! The software bill of materials of an image or a component: components with their Debian packages, Go modules and crates.
//!
//! Time and namespace come from the lock and the image, so equal images have equal documents.

mod go;
pub mod installed;
mod spdx;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result};
use image_format::Digest;
use image_format::manifest::Kind;
use jiff::Timestamp;
use uuid::Uuid;

use self::spdx::{CreationInfo, Document, Package, Relationship};
use crate::build::Built;
use crate::lock::{Lock, LockedPackage};
use crate::profile::{Component, ComponentName, Profiles, Role, Source};
use crate::recipe::cargo::crates::LockedCrate;
use crate::recipe::cargo::locked_crates;

pub const FILE: &str = "sbom.spdx.json";
/// Follows a component's name.
pub const SUFFIX: &str = "spdx.json";

const DOCUMENT: &str = "SPDXRef-DOCUMENT";
const IMAGE: &str = "SPDXRef-image";
/// Trivy finds the distribution by this prefix, and ignores Debian's packages without it.
const DEBIAN: &str = "SPDXRef-OperatingSystem-debian";
/// Trivy reads a package's source behind these words.
const SOURCE_PREFIX: &str = "built package from: ";
/// Scanners know Debian's releases by number, and its security tracker by name.
const RELEASES: [(&str, &str); 4] =
    [("bullseye", "11"), ("bookworm", "12"), ("trixie", "13"), ("forky", "14")];

/// The packages of a role's image.
#[derive(Debug, Default)]
pub struct Contents(Found);

impl Contents {
    pub fn of(
        role: &Role,
        profiles: &Profiles,
        lock: &Lock,
        built: &BTreeMap<ComponentName, Built>,
    ) -> Result<Self> {
        let mut found = Found::default();
        for component in components(role, profiles)? {
            let name = &component.name;
            let contents = built.get(name).with_context(|| format!("{name} was not built"))?;
            add_component(&mut found, IMAGE, component, contents, profiles, lock)
                .with_context(|| format!("listing what component {name} is made of"))?;
        }
        Ok(Self(found))
    }

    /// A part of the image's version: a fixed package needs an upgrade even if the image has none of its changed files.
    #[must_use]
    pub fn digest(&self) -> Digest {
        Digest::of(self.0.packages.iter().map(|package| package.id.as_str()).collect::<String>().as_bytes())
    }

    /// Returns the document as JSON.
    pub fn into_document(self, role: &str, version: &str, created: Timestamp) -> Result<String> {
        let (Self(mut found), name) = (self, format!("slipway-{role}"));
        let mut image = Package::new(IMAGE.to_owned(), &name, version);
        image.primary_package_purpose = Some("OPERATING-SYSTEM");
        found.add(DOCUMENT, image);
        let name = format!("{name}-{version}");
        let digest = Digest::of(format!("{name} {created}").as_bytes());
        found.into_document(name, &digest, created)
    }
}

#[derive(Debug, Default)]
struct Found {
    packages: BTreeSet<Package>,
    relationships: BTreeSet<Relationship>,
}

impl Found {
    fn add(&mut self, container: &str, package: Package) -> String {
        let id = package.id.clone();
        self.relate(container, if container == DOCUMENT { "DESCRIBES" } else { "CONTAINS" }, &id);
        self.packages.insert(package);
        id
    }

    /// `digest` identifies the subject.
    fn into_document(self, name: String, digest: &Digest, created: Timestamp) -> Result<String> {
        let document = Document {
            spdx_version: "SPDX-2.3",
            data_license: "CC0-1.0",
            id: DOCUMENT,
            document_namespace: format!("urn:uuid:{}", Uuid::new_v5(&Uuid::NAMESPACE_OID, digest.as_bytes())),
            name,
            creation_info: CreationInfo {
                created: created.to_string(),
                creators: vec![format!("Tool: slipway-{}", env!("CARGO_PKG_VERSION"))],
            },
            packages: self.packages.into_iter().collect(),
            relationships: self.relationships.into_iter().collect(),
        };
        Ok(format!("{}\n", serde_json::to_string_pretty(&document).context("writing the document")?))
    }

    fn relate(&mut self, from: &str, kind: &'static str, to: &str) {
        self.relationships.insert(Relationship {
            spdx_element_id: from.to_owned(),
            relationship_type: kind,
            related_spdx_element: to.to_owned(),
        });
    }
}

/// Returns the document of a component as JSON.
pub fn of_component(
    component: &Component,
    built: &Built,
    profiles: &Profiles,
    lock: &Lock,
) -> Result<String> {
    let mut found = Found::default();
    add_component(&mut found, DOCUMENT, component, built, profiles, lock)?;
    found.into_document(component.name.to_string(), &built.key, lock.date()?)
}

/// The role's components, and those inside its pod images.
fn components<'a>(role: &Role, profiles: &'a Profiles) -> Result<Vec<&'a Component>> {
    let mut found = Vec::new();
    for name in role.components.iter().chain(&role.images) {
        let component = profiles.component(name)?;
        found.push(match &component.source {
            Source::Image(image) => profiles.component(&image.component)?,
            _ => component,
        });
    }
    Ok(found)
}

fn add_component(
    found: &mut Found,
    container: &str,
    component: &Component,
    built: &Built,
    profiles: &Profiles,
    lock: &Lock,
) -> Result<()> {
    let name = component.name.as_str();
    let version = component.version.as_deref().unwrap_or(env!("CARGO_PKG_VERSION"));
    let mut package = Package::new(spdx::id("component", name), name, version);
    package.license_declared.clone_from(&component.license);
    match &component.source {
        Source::Deb(_) | Source::LinuxImage(_) | Source::Modules(_) => {
            // Versions are those of the packages.
            package.version_info = spdx::NO_ASSERTION.to_owned();
            let id = found.add(container, package);
            add_debian_packages(found, &id, component, built, lock)
        }
        Source::Go(_) => {
            let id = found.add(container, package);
            add_go_modules(found, &id, built)
        }
        Source::Cargo(source) => {
            let id = found.add(container, package);
            for locked in locked_crates(&profiles.root, source)? {
                found.add(&id, crate_package(&locked));
            }
            Ok(())
        }
        Source::Kernel(_) | Source::Files(_) | Source::Image(_) => {
            found.add(container, package);
            Ok(())
        }
    }
}

fn add_debian_packages(
    found: &mut Found,
    id: &str,
    component: &Component,
    built: &Built,
    lock: &Lock,
) -> Result<()> {
    let mut used: BTreeSet<&String> = built.packages.values().collect();
    if let Source::LinuxImage(image) = &component.source {
        // They share one archive, so no file belongs to one of them.
        used.extend(&image.microcode);
    }
    for locked in lock.component_packages(component)? {
        if !used.contains(&locked.name) {
            continue;
        }
        let text = format!("{} {}", locked.name, locked.version);
        let (source, source_version) = tracked_source(locked);
        let codename = locked.suite.as_str().split('-').next().unwrap_or_default();
        let release =
            RELEASES.iter().find(|(name, _)| *name == codename).map_or(codename, |(_, number)| number);
        // Grype reads the source from `upstream`.
        let purl = format!(
            "pkg:deb/debian/{}@{}?arch={}&distro=debian-{release}&upstream={}",
            spdx::purl_text(&locked.name),
            spdx::purl_text(&locked.version),
            locked.architecture,
            spdx::purl_text(&format!("{source}@{source_version}")),
        );
        let mut package = Package::new(spdx::id("deb", &text), &locked.name, &locked.version)
            .with_sha256(&locked.sha256)
            .with_purl(purl);
        package.source_info = Some(format!("{SOURCE_PREFIX}{source} {source_version}"));
        found.add(id, package);
        if found.packages.iter().all(|package| package.id != DEBIAN) {
            found.add(id, Package::new(DEBIAN.to_owned(), "debian", release));
        }
    }
    Ok(())
}

/// Name and version of the source package, as Debian's security tracker has them.
pub(crate) fn tracked_source(locked: &LockedPackage) -> (&str, &str) {
    match locked.source.split_once(' ').unwrap_or((&locked.source, &locked.version)) {
        // This source only adds signatures, and spells the version in another way.
        (name, _) if name.starts_with("linux-signed-") => ("linux", &locked.version),
        source => source,
    }
}

fn add_go_modules(found: &mut Found, id: &str, built: &Built) -> Result<()> {
    for (path, node) in built.manifest.iter() {
        if !matches!(node.kind, Kind::File { .. }) || node.mode & 0o111 == 0 {
            continue;
        }
        for module in go::modules(&built.file(path))? {
            let text = format!("{} {}", module.path, module.version);
            let purl =
                format!("pkg:golang/{}@{}", spdx::purl_text(&module.path), spdx::purl_text(&module.version));
            let mut package =
                Package::new(spdx::id("go", &text), &module.path, &module.version).with_purl(purl);
            package.source_info = (!module.sum.is_empty()).then(|| format!("Go checksum {}", module.sum));
            found.add(id, package);
        }
    }
    Ok(())
}

fn crate_package(locked: &LockedCrate) -> Package {
    let (name, version) = (&locked.name, &locked.version);
    let purl = format!("pkg:cargo/{}@{}", spdx::purl_text(name), spdx::purl_text(version));
    Package::new(spdx::id("crate", &format!("{name} {version}")), name, version)
        .with_sha256(&locked.checksum)
        .with_purl(purl)
}
