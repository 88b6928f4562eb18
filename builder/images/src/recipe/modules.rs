//! `[modules]`: kernel modules, compiled against the headers of the locked kernel.
//!
//! The store has them unsigned, so a new key needs no compiler.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, Result, bail, ensure};
use image_format::manifest::ImagePath;

use super::linux_image::BOOT;
use super::{CC, Job};
use crate::build::inputs::Inputs;
use crate::build::output::{Content, Output};
use crate::build::{BuildContext, Built};
use crate::emit::{SecureBootKey, Signatures};
use crate::make::KERNEL;
use crate::profile::component::ModulesSource;
use crate::profile::{Component, ComponentName, Role, Source};
use crate::sandbox::Sandbox;

/// Debian's headers expect to be in /usr/src. Without their vmlinux, modules get no BTF, which would need pahole.
const PREPARE: &str = r#"mkdir -p usr/lib lib/modules
    cp -r /source/usr/src usr && cp -r /source/usr/lib/linux-kbuild-* usr/lib
    chmod -R u+w usr && rm -f "$HEADERS/vmlinux"
    sed -i 's, /usr/src, /build/usr/src,' "$HEADERS/Makefile""#;

const COLLECT: &str = r#"cp -r --no-preserve=mode /source/usr/lib/modules/$RELEASE lib/modules
    strip --strip-debug /out/*.ko
    install -D -t lib/modules/$RELEASE/extra /out/*.ko
    depmod -b /build $RELEASE
    grep ^extra/ lib/modules/$RELEASE/modules.dep > modules.dep
    cp "$HEADERS/scripts/sign-file" ."#;

/// As `uname -r` prints it.
fn release<'a>(context: &'a BuildContext, component: &Component) -> Result<&'a str> {
    let mut packages = context.lock.component_packages(component)?.into_iter();
    packages.find_map(|package| package.name.strip_prefix("linux-image-")).context("the lock has no kernel")
}

fn unpack(context: &BuildContext, component: &Component) -> Result<PathBuf> {
    let (name, packages) = (component.name.as_str(), context.lock.component_packages(component)?);
    crate::deb::unpack_packages(
        &context.store,
        name,
        &packages,
        &[],
        &["/usr/share".into()],
        &context.progress,
    )
}

pub(super) fn inputs(
    context: &BuildContext,
    component: &Component,
    source: &ModulesSource,
) -> Result<Inputs> {
    let (own, kernel) =
        (release(context, component)?, release(context, context.profiles.component(&KERNEL.parse()?)?)?);
    ensure!(
        own == kernel,
        "{} is locked for Linux {own}, not {kernel}: renew both with slipway lock --cluster",
        component.name
    );
    let mut inputs = Inputs::new("modules 1");
    inputs.add("the commands", [PREPARE, &source.build, COLLECT].concat());
    for package in context.lock.component_packages(component)? {
        inputs.add_digest(format!("package {}", package.name), package.sha256);
    }
    context.add_tools(&mut inputs, CC)?;
    Ok(inputs)
}

pub(super) fn build(
    context: &BuildContext,
    component: &Component,
    source: &ModulesSource,
    job: &Job,
) -> Result<Vec<Output>> {
    let (tree, release) = (unpack(context, component)?, release(context, component)?);
    let mut sandbox = Sandbox::new(&job.work)?;
    sandbox.tools(&context.tools(CC)?).readable(&tree, "/source");
    sandbox.set("RELEASE", release).set("HEADERS", &format!("/build/usr/src/linux-headers-{release}"));
    for (script, directory) in [(PREPARE, "/build"), (&source.build, "/build/usr/src"), (COLLECT, "/build")] {
        sandbox.run(&["bash", "-ec", script], directory, &job.log)?;
    }
    let output = |path: String, mode, made| {
        anyhow::Ok(Output { path: path.parse()?, mode, content: Content::Made(made), package: None })
    };
    let mut outputs = Vec::new();
    for (name, mode) in [("modules.dep", 0o644), ("sign-file", 0o755)] {
        outputs.push(output(format!("{BOOT}/{name}"), mode, sandbox.build_dir().join(name))?);
    }
    for entry in fs::read_dir(sandbox.out_dir()).context("listing the modules")? {
        let entry = entry.context("listing the modules")?;
        let module = output(
            format!("/usr/lib/modules/{release}/extra/{}", entry.file_name().display()),
            0o644,
            entry.path(),
        )?;
        outputs.push(Output { package: source.packages.first().cloned(), ..module });
    }
    Ok(outputs)
}

/// The key that signs the modules of `component`.
pub fn key<'a>(signatures: &'a Signatures, component: &ComponentName) -> Result<&'a SecureBootKey> {
    match signatures {
        Signatures::Key(key) => Ok(key),
        Signatures::None => bail!(
            "{component} needs a signature: run slipway keys secure-boot, and add its certificate to the machines' db"
        ),
        Signatures::Of(_) => bail!(
            "{component} is signed inside the system: build it with the same key, and compare the files"
        ),
    }
}

/// A role's signed modules, those of Debian that only they need, and the kernel's index.
pub fn signed(
    context: &BuildContext,
    role: &Role,
    built: &BTreeMap<ComponentName, Built>,
    signatures: &Signatures,
) -> Result<BTreeMap<ImagePath, Vec<u8>>> {
    let mut files = BTreeMap::new();
    for (name, own) in built.iter().filter(|(name, _)| role.components.contains(name)) {
        let component = context.profiles.component(name)?;
        let Source::Modules(_) = component.source else { continue };
        let (key, work) = (key(signatures, name)?, tempfile::tempdir()?);
        let mut sandbox = Sandbox::new(work.path())?;
        sandbox.tools(&context.tools(CC)?).readable(&own.directory.join("files"), "/in");
        sandbox.readable(&key.private, "/key").readable(&key.certificate, "/certificate");
        for (path, _) in own.manifest.iter().filter(|(path, _)| path.name().ends_with(".ko")) {
            let command = [
                "/in/boot/sign-file",
                "sha256",
                "/key",
                "/certificate",
                &format!("/in{path}"),
                "/out/signed",
            ];
            sandbox
                .run(&command, "/build", &work.path().join("log"))
                .with_context(|| format!("signing {path}"))?;
            files.insert(path.clone(), fs::read(sandbox.out_dir().join("signed"))?);
        }
        let kernel = built.get(KERNEL).context("the kernel was not built")?;
        let directory: ImagePath = format!("/usr/lib/modules/{}", release(context, component)?).parse()?;
        let lines = fs::read_to_string(own.file(&format!("{BOOT}/modules.dep").parse()?))?;
        for needed in lines.split_whitespace().filter(|path| !path.starts_with("extra/")) {
            let path = directory.join(needed)?;
            if kernel.manifest.get(&path).is_none() && !files.contains_key(&path) {
                let bytes = fs::read(unpack(context, component)?.join(path.as_str().trim_start_matches('/')));
                files.insert(path, bytes.with_context(|| format!("reading {needed} for {name}"))?);
            }
        }
        let index = directory.join("modules.dep")?;
        let of_kernel = fs::read(kernel.file(&index))?;
        files.entry(index).or_insert(of_kernel).extend(lines.bytes());
    }
    Ok(files)
}
