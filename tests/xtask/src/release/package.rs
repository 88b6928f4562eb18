//! The Debian package: `slipway`, the images of labs, manual pages and shell completions.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use walkdir::WalkDir;

use super::archive::Archive;
use super::{CHANGELOG, VERSION, copy, lab_images, write as write_text};
use crate::repro::{make_empty, remove_tree};
use crate::run::{loud, quiet, root, target_dir};

/// `slipway` finds its images beside itself, so both are here.
const HOME: &str = "usr/lib/slipway";
/// The files in which shells look for completions.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "usr/share/bash-completion/completions/slipway"),
    ("fish", "usr/share/fish/vendor_completions.d/slipway.fish"),
    ("zsh", "usr/share/zsh/vendor-completions/_slipway"),
];

/// Writes the package into `release`.
pub fn write(images: &Path, release: &Path) -> Result<()> {
    let work = target_dir().join("release-package");
    make_empty(&work)?;
    let (data, control) = (work.join("data"), work.join("control"));
    stage(images, &data)?;
    describe(&data, &control)?;
    let path = release.join(format!("slipway_{VERSION}_amd64.deb"));
    let writing = || format!("writing {}", path.display());
    let mut package = ar::Builder::new(File::create(&path).with_context(writing)?);
    let header = |name: &str, size| {
        let mut header = ar::Header::new(name.into(), size);
        header.set_mode(0o100_644);
        header
    };
    package.append(&header("debian-binary", 4), &b"2.0\n"[..]).with_context(writing)?;
    for (name, directory) in [("control.tar.zst", &control), ("data.tar.zst", &data)] {
        pack(directory, &work.join(name))?;
        let part = File::open(work.join(name)).with_context(writing)?;
        package
            .append(&header(name, part.metadata().with_context(writing)?.len()), part)
            .with_context(writing)?;
    }
    remove_tree(&work)
}

/// Puts the files into `data` as they will be installed.
fn stage(images: &Path, data: &Path) -> Result<()> {
    let place = |name: &str| -> Result<PathBuf> {
        let path = data.join(name);
        fs::create_dir_all(path.parent().unwrap_or(data))
            .with_context(|| format!("creating {}", path.display()))?;
        Ok(path)
    };
    let program = images.join("tools/slipway");
    copy(&program, &place(&format!("{HOME}/slipway"))?)?;
    symlink("../lib/slipway/slipway", place("usr/bin/slipway")?).context("linking /usr/bin/slipway")?;
    for name in lab_images(images)? {
        copy(&images.join(&name), &place(&format!("{HOME}/images/{name}"))?)?;
    }
    let manual = place("usr/share/man/man1")?;
    quiet(Command::new(&program).arg("man").arg(&manual))?;
    quiet(Command::new("gzip").args(["--recursive", "--best", "--no-name"]).arg(&manual))?;
    for (shell, name) in COMPLETIONS {
        let script = File::create(place(name)?).with_context(|| format!("creating {name}"))?;
        loud(Command::new(&program).args(["completion", shell]).stdout(script))?;
    }
    copy(&root().join("LICENSE"), &place("usr/share/doc/slipway/copyright")?)?;
    let documents = ["README.md", CHANGELOG, "LICENSE-APACHE", "LICENSE-MIT", "docs", "profiles/examples"];
    for document in documents.into_iter().flat_map(|name| WalkDir::new(root().join(name))) {
        let document = document.context("listing the docs")?;
        if let (true, Ok(name)) = (document.file_type().is_file(), document.path().strip_prefix(root())) {
            copy(document.path(), &place(&format!("usr/share/doc/slipway/{}", name.display()))?)?;
        }
    }
    Ok(())
}

/// Writes the package's control files.
fn describe(data: &Path, control: &Path) -> Result<()> {
    make_empty(control)?;
    let (mut kib, mut md5sum) = (0, Command::new("md5sum"));
    for entry in WalkDir::new(data).sort_by_file_name() {
        let entry = entry.context("listing the package's files")?;
        if entry.file_type().is_file() {
            kib += entry.metadata().context("listing the package's files")?.len().div_ceil(1024);
            md5sum.arg(entry.path().strip_prefix(data).unwrap_or(entry.path()));
        }
    }
    quiet(
        md5sum.current_dir(data).stdout(File::create(control.join("md5sums")).context("creating md5sums")?),
    )?;
    // The programs are static, so the package depends on no other.
    let fields = format!(
        "Package: slipway\nVersion: {VERSION}\nArchitecture: amd64\nMaintainer: Slipway <slipway@localhost>\n\
         Installed-Size: {kib}\nSection: admin\nPriority: optional\nSuggests: qemu-system-x86\n\
         Description: images and an init for the machines of Kubernetes clusters\n \
         Builds bootable images, boots them as a cluster without root or KVM,\n and operates the machines.\n"
    );
    write_text(&control.join("control"), &fields)
}

/// dpkg needs each directory before its files.
fn pack(directory: &Path, path: &Path) -> Result<()> {
    let mut archive = Archive::for_dpkg(path)?;
    for entry in WalkDir::new(directory).min_depth(1).sort_by_file_name() {
        let entry = entry.with_context(|| format!("listing {}", directory.display()))?;
        let name = entry.path().strip_prefix(directory).unwrap_or(entry.path()).to_string_lossy();
        match fs::read_link(entry.path()) {
            Ok(target) => archive.add_link(&name, &target.to_string_lossy())?,
            Err(_) => archive.add(&name, entry.path())?,
        }
    }
    archive.finish()
}
