//! One recipe per kind of source. `inputs` lists what a build reads, without building; `build` makes the files.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use image_format::Digest;
use image_format::manifest::ImagePath;
use machine_config::Arch;

use crate::build::BuildContext;
use crate::build::inputs::Inputs;
use crate::build::output::Output;
use crate::profile::{Component, Source};

pub mod cargo;
pub mod deb;
pub mod files;
pub mod go;
pub mod kernel;
pub mod linux_image;
pub mod modules;
pub mod sources;

/// Tool set with compilers, linker and kernel build tools.
const CC: &str = "cc";

#[derive(Debug)]
pub struct Job {
    /// An empty directory, removed afterwards.
    pub work: PathBuf,
    pub log: PathBuf,
}

/// The tool set that compiles programs for `arch`.
fn compilers(arch: Arch) -> &'static str {
    match arch {
        Arch::X86_64 => CC,
        Arch::Arm64 => "cc-arm64",
    }
}

/// The tool set that builds a component.
#[must_use]
pub fn tool_set(component: &Component) -> Option<&'static str> {
    match &component.source {
        Source::Kernel(_) | Source::LinuxImage(_) | Source::Modules(_) => Some(CC),
        Source::Cargo(_) => Some(compilers(component.arch)),
        Source::Go(go) => go.cgo.then(|| compilers(component.arch)),
        Source::Deb(_) | Source::Files(_) | Source::Image(_) => None,
    }
}

pub fn inputs(context: &BuildContext, component: &Component) -> Result<Inputs> {
    match &component.source {
        Source::Go(source) => go::inputs(context, component, source),
        Source::Deb(source) => deb::inputs(context, component, source),
        Source::Kernel(source) => kernel::inputs(context, component, source),
        Source::LinuxImage(source) => linux_image::inputs(context, component, source),
        Source::Modules(source) => modules::inputs(context, component, source),
        Source::Cargo(source) => cargo::inputs(context, source),
        Source::Files(source) => files::inputs(component, source),
        Source::Image(_) => not_built_alone(component),
    }
}

pub fn build(context: &BuildContext, component: &Component, job: &Job) -> Result<Vec<Output>> {
    match &component.source {
        Source::Go(source) => go::build(context, component, source, job),
        Source::Deb(source) => deb::build(context, component, source),
        Source::Kernel(source) => kernel::build(context, component, source, job),
        Source::LinuxImage(source) => linux_image::build(context, component, source, job),
        Source::Modules(source) => modules::build(context, component, source, job),
        Source::Cargo(source) => cargo::build(context, source, job),
        Source::Files(source) => files::build(component, source),
        Source::Image(_) => not_built_alone(component),
    }
}

fn not_built_alone<T>(component: &Component) -> Result<T> {
    bail!("{} is a pod image: build a role that contains it", component.name)
}

/// The source's part of the profile, without comments and description.
fn described(source: &Source) -> Result<Vec<u8>> {
    serde_json::to_vec(source).context("describing the component")
}

fn image_path(path: &Path) -> Result<ImagePath> {
    let text = path.to_str().with_context(|| format!("{} is not UTF-8", path.display()))?;
    text.parse().with_context(|| format!("placing {text}"))
}

/// Makes links to `output`, relative ones in its directory.
fn links(output: &ImagePath, links: &[PathBuf]) -> Result<Vec<Output>> {
    links
        .iter()
        .map(|link| {
            let link = image_path(link)?;
            let near = link.parent() == output.parent();
            let target = if near { output.name() } else { output.as_str() };
            Ok(Output::symlink(link, target))
        })
        .collect()
}

impl BuildContext {
    /// Unpacks a tool set.
    pub fn tools(&self, name: &str) -> Result<PathBuf> {
        let set = self.profiles.tool_set(name)?;
        crate::deb::unpack_closure(&self.store, &self.lock, set, &self.progress)
    }

    fn add_tools(&self, inputs: &mut Inputs, name: &str) -> Result<()> {
        let set = self.profiles.tool_set(name)?;
        for package in self.lock.tool_packages(set)? {
            inputs.add_digest(format!("tool {name}/{}", package.name), package.sha256);
        }
        for link in &set.links {
            let target = link.target.as_os_str().as_encoded_bytes();
            inputs.add_digest(format!("tool {name}:{}", link.path.display()), Digest::of(target));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::build::output::Content;

    #[test]
    fn further_names_in_the_same_directory_are_relative_links() {
        let output = "/usr/bin/kube-node".parse().unwrap();
        let made = links(&output, &["/usr/bin/kubelet".into(), "/opt/kubelet".into()]).unwrap();
        assert_eq!(made[0].content, Content::Symlink("kube-node".to_owned()));
        assert_eq!(made[1].content, Content::Symlink("/usr/bin/kube-node".to_owned()));
    }
}
