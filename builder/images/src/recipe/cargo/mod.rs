//! `[cargo]`: statically linked programs from this repository.
//!
//! The host's Rust toolchain is the only input without a digest: its version is part of the key. The target directory is
//! kept between builds, so that a small change recompiles one crate.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use image_format::Digest;
use machine_config::Arch;

use self::toolchain::RustToolchain;
use self::workspace::Workspace;
use super::{Job, compilers, image_path, sources};
use crate::build::BuildContext;
use crate::build::inputs::Inputs;
use crate::build::output::{Content, Output};
use crate::profile::Source;
use crate::profile::component::CargoSource;
use crate::sandbox::Sandbox;
use crate::store::KeyHasher;

pub mod crates;
pub mod toolchain;
pub mod workspace;

const RUSTFLAGS: &str = "-C target-feature=+crt-static";

/// Makes cargo use the locked crates and no network.
const CARGO_CONFIG: &str = "[source.crates-io]\nreplace-with = \"locked\"\n\n[source.locked]\ndirectory = \"/crates\"\n\n[net]\noffline = true\n";

/// The registry crates of a workspace package.
pub fn locked_crates(root: &Path, source: &CargoSource) -> Result<Vec<crates::LockedCrate>> {
    let workspace = Workspace::load(root)?;
    crates::closure(&workspace.lock, &workspace.closure(&packages(source))?)
}

fn packages(source: &CargoSource) -> Vec<&str> {
    std::iter::once(&source.package).chain(&source.carries).map(String::as_str).collect()
}

/// The cross compilers have a Rust of their own, so no host needs a second standard library.
fn host_rust(context: &BuildContext) -> Result<Option<&RustToolchain>> {
    (context.profiles.arch == Arch::X86_64).then(|| context.rust()).transpose()
}

struct Parts {
    sources: sources::Sources,
    crates: Vec<crates::LockedCrate>,
}

impl Parts {
    fn of(context: &BuildContext, source: &CargoSource) -> Result<Self> {
        let workspace = Workspace::load(&context.profiles.root)?;
        let members = workspace.closure(&packages(source))?;
        let crates = crates::closure(&workspace.lock, &members)?;
        let mut sources = workspace.sources(&members)?;
        for top in &source.include {
            for (path, text) in sources::read(&context.profiles.root.join(top), |_| true)? {
                // The path is empty if `top` is a file.
                sources.insert(top.iter().chain(&path).collect(), text);
            }
        }
        Ok(Self { sources, crates })
    }

    /// The key of the kept target directory.
    fn work_key(&self, context: &BuildContext, source: &CargoSource) -> Result<Digest> {
        let mut tools = Inputs::new("cargo work 1");
        context.add_tools(&mut tools, compilers(context.profiles.arch))?;
        Ok(KeyHasher::new("cargo work 1")
            .field("tools", tools.key().as_bytes())
            .field("crates", crates::key(&self.crates).as_bytes())
            .field("rustc", host_rust(context)?.map_or("", |rust| &rust.version))
            .field("component", super::described(&Source::Cargo(source.clone()))?)
            .finish())
    }
}

pub(super) fn inputs(context: &BuildContext, source: &CargoSource) -> Result<Inputs> {
    let parts = Parts::of(context, source)?;
    let mut inputs = Inputs::new("cargo 1");
    inputs.add("component.toml", super::described(&Source::Cargo(source.clone()))?);
    inputs.add("the Rust toolchain", host_rust(context)?.map_or("", |rust| &rust.version));
    for (path, text) in &parts.sources {
        // Cargo.lock also covers other packages: only the crates below are inputs.
        if path != Path::new("Cargo.lock") {
            inputs.add(path.display().to_string(), text);
        }
    }
    if let Some(commit) = commit(context, source) {
        inputs.add("the commit", commit);
    }
    for locked in &parts.crates {
        inputs.add_digest(format!("crate {} {}", locked.name, locked.version), locked.checksum);
    }
    context.add_tools(&mut inputs, compilers(context.profiles.arch))?;
    Ok(inputs)
}

/// Runs cargo. Returns the directory of its results for the architecture.
fn run(context: &BuildContext, source: &CargoSource, job: &Job, command: &[&str]) -> Result<PathBuf> {
    let parts = Parts::of(context, source)?;
    let vendored = crates::unpack(context, &parts.crates)?;
    let key = parts.work_key(context, source)?;
    let (kept, _lock) = if context.options.cold {
        (job.work.join("build"), None)
    } else {
        let lock = context.store.lock_exclusively(&format!("cargo-{key}"), || ())?;
        (context.store.root().join("cargo").join(key.to_string()), Some(lock))
    };
    sources::mirror(&parts.sources, &kept.join("src"))?;
    write(&kept.join("home/config.toml"), CARGO_CONFIG)?;

    let mut sandbox = sandbox(context, job, &kept, &vendored)?;
    if let Some(commit) = commit(context, source) {
        sandbox.set("SLIPWAY_COMMIT", &commit);
    }
    let target = context.profiles.arch.rust_target();
    sandbox.run(
        &[&["cargo"], command, &["--offline", "--target", target]].concat(),
        "/build/src",
        &job.log,
    )?;
    Ok(kept.join("target").join(target))
}

/// Runs `cargo check` on the package and those that it carries.
pub fn check(context: &BuildContext, source: &CargoSource, job: &Job) -> Result<()> {
    let options = packages(source).into_iter().flat_map(|package| ["--package", package]);
    run(context, source, job, &Vec::from_iter(["check"].into_iter().chain(options))).map(drop)
}

pub(super) fn build(context: &BuildContext, source: &CargoSource, job: &Job) -> Result<Vec<Output>> {
    let mut command = vec!["build", "--profile", &source.profile];
    command.extend(["--package", &source.package, "--bin", &source.binary]);
    let features = source.features.join(",");
    if !features.is_empty() {
        command.extend(["--features", &features]);
    }
    let results =
        run(context, source, job, &command).with_context(|| format!("building {}", source.package))?;

    let directory = if source.profile == "dev" { "debug" } else { source.profile.as_str() };
    let made = results.join(directory).join(&source.binary);
    let path = image_path(&source.output)?;
    let mut outputs = super::links(&path, &source.links)?;
    // Copied, because cargo needs the file for its next build.
    outputs.push(Output { path, mode: 0o755, content: Content::Copied(made), package: None });
    Ok(outputs)
}

/// The checkout's commit, if the program should know it. `None` outside of git.
fn commit(context: &BuildContext, source: &CargoSource) -> Option<String> {
    let describe = ["describe", "--always", "--dirty", "--abbrev=12", "--exclude=*"];
    let mut git = Command::new("git");
    git.args(describe).current_dir(&context.profiles.root);
    let output = source.commit.then(|| git.output().ok()).flatten()?;
    let text = String::from_utf8(output.stdout).ok()?.trim().to_owned();
    (output.status.success() && !text.is_empty()).then_some(text)
}

fn sandbox(context: &BuildContext, job: &Job, kept: &Path, vendored: &Path) -> Result<Sandbox> {
    let mut sandbox = Sandbox::new(&job.work)?;
    sandbox
        .tools(&context.tools(compilers(context.profiles.arch))?)
        .writable(kept, "/build")
        .readable(vendored, "/crates");
    for (part, at) in host_rust(context)?.map(RustToolchain::parts).transpose()?.unwrap_or_default() {
        sandbox.readable(&part, &at);
    }
    let variables = [
        ("PATH", "/rust/bin:/shims:/usr/bin"),
        ("CARGO_HOME", "/build/home"),
        ("CARGO_TARGET_DIR", "/build/target"),
        ("CARGO_INCREMENTAL", "0"),
        ("RUSTFLAGS", RUSTFLAGS),
        ("CC", "gcc"),
        ("AR", "ar"),
    ];
    for (name, value) in variables {
        sandbox.set(name, value);
    }
    let arch = context.profiles.arch;
    if arch != Arch::X86_64 {
        let (target, gcc) = (arch.rust_target().replace('-', "_"), format!("{}-gcc", arch.triplet()));
        sandbox.set(&format!("CARGO_TARGET_{}_LINKER", target.to_uppercase()), &gcc).set("TARGET_CC", &gcc);
        sandbox.set("TARGET_AR", &format!("{}-ar", arch.triplet()));
    }
    // rustc calls the linker `cc`.
    sandbox.shim("cc", "/usr/bin/gcc");
    Ok(sandbox)
}

fn write(path: &PathBuf, text: &str) -> Result<()> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent).with_context(|| format!("making {}", parent.display()))?;
    }
    fs::write(path, text).with_context(|| format!("writing {}", path.display()))
}
