//! Makes everything that boots, from the profiles to the output directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use image_format::manifest::{ImagePath, Kind};
use machine_config::Arch;
use progress::{Amount, Outcome};
use trust::signing::SigningKey;

use crate::build::{BuildContext, Built, Estimate};
use crate::compose::{self, Rootfs, TrustedKey};
use crate::emit::{self, BootFiles, BootTools, Kernel, Medium, Release, RoleImage, Signatures};
use crate::fetch::{self, Sources};
use crate::host::{self, Work};
use crate::profile::{Component, ComponentName, Profiles, Source};
use crate::recipe::{linux_image, modules};
use crate::{cache, sbom};

/// The component that real machines boot.
pub(crate) const KERNEL: &str = "kernel";

/// What to make, and with which keys.
#[derive(Debug, Clone)]
pub struct Order {
    /// Roles to make images of, in `out/ROLE`.
    pub roles: Vec<String>,
    /// Kernels for `out/kernel`, and programs for `out/tools`.
    pub components: Vec<ComponentName>,
    /// Boot media of each role.
    pub media: Vec<Medium>,
    pub out: PathBuf,
    /// Keys that may sign the configs of machines. Without any, a machine trusts the signer of its first config.
    pub trusted: Vec<TrustedKey>,
    /// Signs updates.
    pub signer: Option<Arc<SigningKey>>,
    /// Of boot loader and kernel.
    pub signatures: Signatures,
}

/// A finished part of an order.
#[derive(Debug, Clone, Copy)]
pub enum Made<'a> {
    /// All components, in the store.
    Components(&'a BTreeMap<ComponentName, Built>),
    /// A component of the order, with its files in the output directory.
    Component {
        name: &'a ComponentName,
        built: &'a Built,
        files: &'a [PathBuf],
    },
    Image {
        directory: &'a Path,
        image: &'a RoleImage,
        media: &'a [PathBuf],
    },
}

impl Order {
    /// Takes components from the cache, and returns those that are left to build. Fails with all that keeps this computer
    /// from making the order.
    pub fn prepare<'a>(&self, build: &'a BuildContext) -> Result<Vec<&'a Component>> {
        let arch = build.profiles.arch;
        ensure!(
            arch == Arch::Arm64 || !self.media.contains(&Medium::Pi4),
            "--artifact pi4 needs --arch arm64"
        );
        let components = &self.all_components(&build.profiles)?;
        for name in compose::needs(&self.roles, &build.profiles)? {
            if let Source::Modules(_) = build.profiles.component(&name)?.source {
                modules::key(&self.signatures, &name)?;
            }
        }
        cache::restore(build, components)?;
        host::check(
            build,
            Work { components, roles: &self.roles, out: &self.out, runs_tools: !self.media.is_empty() },
        )
    }

    fn all_components(&self, profiles: &Profiles) -> Result<BTreeSet<ComponentName>> {
        let mut names = compose::needs(&self.roles, profiles)?;
        names.extend(self.components.iter().cloned());
        if !self.media.is_empty() {
            names.insert(KERNEL.parse()?);
        }
        Ok(names)
    }
}

/// Brings components into the store, without images.
pub fn components(
    build: &Arc<BuildContext>,
    names: &BTreeSet<ComponentName>,
) -> Result<BTreeMap<ComponentName, Built>> {
    cache::restore(build, names)?;
    let work = Work { components: names, roles: &[], out: build.store.root(), runs_tools: false };
    build_missing(build, names, host::check(build, work)?)
}

fn build_missing(
    build: &Arc<BuildContext>,
    names: &BTreeSet<ComponentName>,
    missing: Vec<&Component>,
) -> Result<BTreeMap<ComponentName, Built>> {
    if let Some(text) = Estimate::of(&missing).announcement() {
        build.progress.note(&text);
    }
    if !missing.is_empty() {
        fetch::download_except_go(build, &Sources::of(&build.profiles, missing)?)?;
    }
    build.build(names)
}

/// Makes all of an order, and reports each part when it is finished.
pub fn make(build: &Arc<BuildContext>, order: &Order, report: &dyn Fn(Made<'_>)) -> Result<()> {
    let profiles = &build.profiles;
    let names = order.all_components(profiles)?;
    let built = build_missing(build, &names, order.prepare(build)?)?;
    report(Made::Components(&built));
    for (name, built) in &built {
        let component = profiles.component(name)?;
        let is_ordered = order.components.contains(name);
        // An image boots only with the kernel that its modules belong to.
        if is_ordered || matches!(component.source, Source::LinuxImage(_)) {
            let files = publish(build, component, built, &order.out)?;
            if is_ordered {
                report(Made::Component { name, built, files: &files });
            }
        }
    }
    let boot = match order.media.is_empty() {
        true => None,
        false => {
            let tools = BootTools::new(fetch::tools(build, emit::TOOL_SET)?);
            let loaders = fetch::tools(build, &profiles.arch.qualify(emit::TOOL_SET))?;
            Some((tools.with_loaders(profiles.arch, loaders), kernel(&built)?))
        }
    };
    for role in &order.roles {
        let directory = order.out.join(profiles.arch.qualify(role));
        let (rootfs, image) = make_image(build, role, &built, order, &directory)?;
        let media = match &boot {
            Some(boot) => make_media(build, order, boot, (&rootfs, &image), &directory)
                .with_context(|| format!("making media of role {role}"))?,
            None => Vec::new(),
        };
        report(Made::Image { directory: &directory, image: &image, media: &media });
    }
    Ok(())
}

fn make_image(
    build: &BuildContext,
    role: &str,
    built: &BTreeMap<ComponentName, Built>,
    order: &Order,
    directory: &Path,
) -> Result<(Rootfs, RoleImage)> {
    let BuildContext { profiles, lock, store, progress, .. } = build;
    let making = || format!("making the image of role {role}");
    let task = progress.task("image", role, Amount::Unknown);
    let signed =
        modules::signed(build, profiles.role(role)?, built, &order.signatures).with_context(making)?;
    let rootfs = compose::compose(profiles.role(role)?, profiles, lock, built, &order.trusted, signed)?;
    let image = emit::role(store, &rootfs, &|text| task.message(text)).with_context(making)?;
    emit::publish(&image.files, directory).with_context(making)?;
    task.finish(if image.from_store { Outcome::FromStore } else { Outcome::Done(String::new()) });
    Ok((rootfs, image))
}

fn make_media(
    build: &BuildContext,
    order: &Order,
    (tools, kernel): &(BootTools, Kernel),
    role: (&Rootfs, &RoleImage),
    directory: &Path,
) -> Result<Vec<PathBuf>> {
    let task = build.progress.task("media", &role.0.role.name, Amount::Unknown);
    let signed = tempfile::tempdir()?;
    let files = BootFiles::new(&build.store, tools, &order.signatures, role, kernel, signed.path())?;
    let version = |prefix: &str| {
        let component = role.0.role.components.iter().find(|name| name.as_str().starts_with(prefix))?;
        build.profiles.component(component).ok()?.version.clone()
    };
    let release = order.signer.as_ref().map(|signer| Release {
        signer: Arc::clone(signer),
        kubernetes: version("kubernetes-"),
        etcd: version("etcd"),
        components: role.0.role.optional_components(),
    });
    let files = BootFiles { release, ..files };
    let mut made = Vec::new();
    for medium in &order.media {
        made.extend(medium.publish(&files, tools, directory)?);
    }
    task.finish(Outcome::Done(String::new()));
    Ok(made)
}

fn kernel(built: &BTreeMap<ComponentName, Built>) -> Result<Kernel> {
    let kernel = built.get(&KERNEL.parse::<ComponentName>()?).context("the kernel was not built")?;
    let file = |name: &str| {
        let (path, _) = kernel.manifest.iter().find(|(path, _)| path.name() == name)?;
        Some(kernel.file(path))
    };
    let image = file("vmlinuz").context("the component kernel has no vmlinuz")?;
    Ok(Kernel { image, microcode: file("microcode.cpio") })
}

/// Copies kernels and host tools to the output directory, each component with its SBOM. Components that only images use
/// stay in the store.
fn publish(build: &BuildContext, component: &Component, built: &Built, out: &Path) -> Result<Vec<PathBuf>> {
    let directory = match component.source {
        Source::Kernel(_) | Source::LinuxImage(_) => out.join(component.arch.qualify("kernel")),
        Source::Go(_) | Source::Cargo(_) if !is_in_an_image(&build.profiles, &component.name) => {
            out.join(component.arch.qualify("tools"))
        }
        _ => return Ok(Vec::new()),
    };
    let mut published = Vec::new();
    let is_wanted = |path: &ImagePath| match component.source {
        Source::LinuxImage(_) => path.parent().is_some_and(|parent| parent.as_str() == linux_image::BOOT),
        _ => true,
    };
    for (path, node) in built.manifest.iter().filter(|(path, _)| is_wanted(path)) {
        if matches!(node.kind, Kind::File { .. }) {
            let to = directory.join(path.name());
            emit::publish_file(&built.file(path), &to)?;
            published.push(to);
        }
    }
    let path = directory.join(format!("{}.{}", component.name, sbom::SUFFIX));
    let sbom = sbom::of_component(component, built, &build.profiles, &build.lock)?;
    std::fs::write(&path, sbom).with_context(|| format!("writing {}", path.display()))?;
    Ok(published)
}

fn is_in_an_image(profiles: &Profiles, name: &ComponentName) -> bool {
    profiles.roles.values().any(|role| role.components.contains(name))
        || profiles
            .components
            .values()
            .any(|component| matches!(&component.source, Source::Image(image) if image.component == *name))
}
