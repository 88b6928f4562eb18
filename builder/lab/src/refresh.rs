//! Builds the images and programs of a lab that `out/` lacks, or whose inputs have changed.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use cluster::keys;
use image_format::Digest;
use images::build::BuildContext;
use images::emit::Signatures;
use images::make::{Order, make};
use lab::Labs;

use crate::Context;
use crate::freshness::{self, KUBECTL, State, UML_KERNEL};
use crate::record::UpRecord;

const MAKING: &str = "making images for the lab";

#[derive(Debug)]
pub struct Refresh<'a> {
    out: &'a Path,
    inputs: Digest,
    kubernetes: Option<String>,
    roles: Vec<String>,
    /// A running lab reads these images again whenever a machine reboots.
    is_in_use: bool,
}

impl<'a> Refresh<'a> {
    /// Finds what a lab with these roles needs, and names the images that stay although they may be old.
    pub fn plan(
        out: &'a Path,
        roles: BTreeSet<String>,
        kubernetes: Option<String>,
        labs: &Labs,
        context: &dyn Context,
    ) -> Result<Self> {
        let mut is_in_use = false;
        for lab in labs.list()?.iter().filter(|lab| lab.running) {
            let record = UpRecord::find(&labs.dir(&lab.name))?;
            is_in_use |= record.is_some_and(|record| is_same_directory(&record.images, out));
        }
        let inputs = context.inputs()?;
        let inputs =
            kubernetes.as_ref().map_or(inputs, |minor| Digest::of(format!("{inputs} {minor}").as_bytes()));
        let mut refresh = Self { out, inputs, kubernetes, roles: Vec::new(), is_in_use };
        for role in roles {
            let why = match freshness::state(out, &freshness::index(&role), &inputs) {
                State::Current => continue,
                State::Foreign => {
                    "was built with other options or by another slipway; delete it for a new one"
                }
                State::Outdated if is_in_use => "is out of date, but a running lab may use it",
                State::Outdated | State::Missing => {
                    refresh.roles.push(role);
                    continue;
                }
            };
            context.progress().hint(&format!("keeping {}, which {why}", out.join(role).display()));
        }
        Ok(refresh)
    }

    /// Fails with the obstacles of this computer, for a lab under QEMU.
    pub fn check(&self, context: &dyn Context) -> Result<()> {
        let Some(order) = self.order(false)? else { return Ok(()) };
        order.prepare(&self.build(context)?).map(drop).context(MAKING)
    }

    pub fn make(&self, is_uml: bool, context: &dyn Context) -> Result<()> {
        let Some(order) = self.order(is_uml)? else { return Ok(()) };
        make(&Arc::new(self.build(context)?), &order, &|_| ()).context(MAKING)?;
        freshness::record(&order, &self.inputs)
    }

    fn build(&self, context: &dyn Context) -> Result<BuildContext> {
        let mut build = context.build()?;
        self.kubernetes.iter().try_for_each(|minor| build.profiles.use_kubernetes(minor))?;
        Ok(build)
    }

    fn needs(&self, file: &Path) -> bool {
        match freshness::state(self.out, file, &self.inputs) {
            State::Missing => true,
            State::Outdated => !self.is_in_use,
            State::Current | State::Foreign => false,
        }
    }

    /// Images come with the kernel for QEMU. Without keys of the user, machines accept any signer.
    fn order(&self, is_uml: bool) -> Result<Option<Order>> {
        let programs = [(UML_KERNEL, is_uml), (KUBECTL, true)].into_iter();
        let needed = programs.filter(|((_, file), is_used)| *is_used && self.needs(Path::new(file)));
        let components = needed.map(|((name, _), _)| name.parse()).collect::<Result<Vec<_>, _>>()?;
        if self.roles.is_empty() && components.is_empty() {
            return Ok(None);
        }
        Ok(Some(Order {
            roles: self.roles.clone(),
            components,
            media: Vec::new(),
            out: self.out.to_owned(),
            trusted: keys::trusted_by_default()?,
            signer: None,
            signatures: Signatures::None,
        }))
    }
}

/// A symbolic link can give a directory a second path.
fn is_same_directory(one: &Path, other: &Path) -> bool {
    one == other || one.canonicalize().is_ok_and(|one| other.canonicalize().is_ok_and(|other| one == other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_to_the_images_of_a_lab_is_their_directory() {
        let directory = tempfile::tempdir().unwrap();
        let [out, link, missing] = ["out", "link", "missing"].map(|name| directory.path().join(name));
        std::fs::create_dir(&out).unwrap();
        std::os::unix::fs::symlink(&out, &link).unwrap();
        assert!(is_same_directory(&link, &out));
        assert!(!is_same_directory(&missing, &out));
    }
}
