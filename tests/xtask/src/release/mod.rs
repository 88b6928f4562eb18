//! `cargo xtask release`: the files of a release, in `out/release/VERSION`.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use image_format::Digest;
use image_format::artifacts::{self, Artifacts};
use walkdir::WalkDir;

use crate::repro::{make_empty, remove_tree};
use crate::run::{loud, root, slipway, target_dir};
use crate::test;
use archive::Archive;

mod archive;
mod changelog;
mod container;
mod package;
mod signature;

/// The larger ones last: each role is compressed as the difference to the roles before.
const ROLES: [&str; 6] = ["lb", "etcd", "worker", "control-plane", "stacked", "single"];
/// Programs for the host and the kernels of labs, behind their directory in the output of `slipway build`.
const COMPONENTS: [(&str, &str); 4] =
    [("tools", "slipway"), ("tools", "kubectl"), ("kernel", "kernel"), ("kernel", "kernel-um")];
const VERSION: &str = env!("CARGO_PKG_VERSION");
const CHANGELOG: &str = "CHANGELOG.md";
const SUMS: &str = "SHA256SUMS";

/// Paths in the archive for labs, and in the checkout.
const DOCUMENTS: [(&str, &str); 10] = [
    ("README.md", "docs/start/install.md"),
    ("ci.md", "docs/start/ci.md"),
    ("LICENSE", "LICENSE"),
    ("LICENSE-APACHE", "LICENSE-APACHE"),
    ("LICENSE-MIT", "LICENSE-MIT"),
    ("examples/demo.toml", "profiles/examples/demo.toml"),
    ("examples/ha.toml", "profiles/examples/ha.toml"),
    ("examples/single.toml", "profiles/examples/single.toml"),
    ("examples/stacked.toml", "profiles/examples/stacked.toml"),
    ("examples/three.toml", "profiles/examples/three.toml"),
];

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Create the release key without a passphrase, if there is none yet
    #[arg(long)]
    no_passphrase: bool,
    /// Run the suite `release`: make the files with a key for tests, and boot them
    #[arg(long)]
    test: bool,
}

pub fn run(args: &Args) -> Result<()> {
    if args.test {
        return test::run(&test::Args::suite("release"));
    }
    // Before the builds, which take long.
    changelog::check(&fs::read_to_string(root().join(CHANGELOG)).context("reading the changelog")?, VERSION)?;
    make(&root().join("out/release").join(VERSION), &signature::key(args.no_passphrase)?)
}

/// Where the suite `release` finds its files. `tests/booted/release/mod.rs` has this path, too.
fn for_tests() -> PathBuf {
    target_dir().join("release-test")
}

/// Makes a whole release with a key of its own.
pub fn make_for_tests() -> Result<()> {
    make(&for_tests(), &signature::in_directory(&target_dir().join("release-test-key"), None, true)?)
}

pub fn test_archive() -> Result<()> {
    container::with_archive(&for_tests())
}

pub fn test_package() -> Result<()> {
    container::with_package(&for_tests())
}

fn make(destination: &Path, key: &signature::ReleaseKey) -> Result<()> {
    let signer = key.secret.to_str().context("the path of the release key is not UTF-8")?;
    let images = build(signer)?;
    // An interrupted run leaves the files of the last whole one.
    let release = destination.with_added_extension("partial");
    make_empty(&release)?;
    write_lab(&images, &release.join("slipway.tar.zst"))?;
    package::write(&images, &release)?;
    write_network_boot(&images, &release.join("slipway-network-boot.tar.zst"))?;
    write_updates(&images, &release.join("slipway-updates.tar.zst"))?;
    write_cache(signer, &release.join("slipway-cache.tar.zst"))?;
    loud(slipway(&["fetch", "--output"])?.arg(release.join("slipway-sources.tar.zst")))?;
    for role in ROLES {
        let files = images.join(role);
        copy(&files.join("disk.qcow2"), &release.join(format!("{role}.qcow2")))?;
        copy(&files.join(format!("{role}.iso")), &release.join(format!("{role}.iso")))?;
        copy(&files.join("sbom.spdx.json"), &release.join(format!("{role}.spdx.json")))?;
    }
    for (directory, component) in COMPONENTS {
        let name = format!("{component}.spdx.json");
        copy(&images.join(directory).join(&name), &release.join(&name))?;
    }
    copy(&root().join(CHANGELOG), &release.join(CHANGELOG))?;
    sign(&release, key)?;
    remove_tree(destination)?;
    fs::rename(&release, destination).with_context(|| format!("creating {}", destination.display()))?;
    println!("Slipway {VERSION} is in {}:", destination.display());
    for entry in WalkDir::new(destination).min_depth(1).sort_by_file_name() {
        let entry = entry.context("listing the release")?;
        let kib = entry.metadata().context("listing the release")?.len().div_ceil(1024);
        println!("{kib:>10} KiB  {}", entry.file_name().display());
    }
    Ok(())
}

/// Writes the checksums of a release, their signature and its public key.
fn sign(release: &Path, key: &signature::ReleaseKey) -> Result<()> {
    let sums = checksums(release)?;
    write(&release.join(SUMS), &sums)?;
    write(&release.join(format!("{SUMS}.minisig")), &key.sign(&sums)?)?;
    write(&release.join("slipway.pub"), &key.public)
}

/// Builds all images into a directory of its own: other images trust the keys of this user.
fn build(signer: &str) -> Result<PathBuf> {
    let images = target_dir().join("release-images");
    let mut build = slipway(&["build", "--no-cache", "--trust-first", "--out"])?;
    build.arg(&images).args(COMPONENTS.into_iter().flat_map(|(_, name)| ["--component", name]));
    build.args(["--artifact=disk", "--artifact=iso", "--artifact=pxe", "--artifact=update"]);
    loud(build.args(["--update-key", signer]).args(ROLES))?;
    Ok(images)
}

/// Writes the archive that CI systems download: all that `slipway lab` needs.
fn write_lab(images: &Path, path: &Path) -> Result<()> {
    let mut archive = Archive::create(path)?;
    archive.add("slipway", &images.join("tools/slipway"))?;
    archive.add_link("kubectl", "images/tools/kubectl")?;
    for (name, from) in DOCUMENTS {
        archive.add(name, &root().join(from))?;
    }
    for name in lab_images(images)? {
        archive.add(&format!("images/{name}"), &images.join(&name))?;
    }
    archive.finish()
}

/// The files below `images` that labs need.
fn lab_images(images: &Path) -> Result<Vec<String>> {
    let mut files = Vec::from(["kernel/linux-um", "kernel/vmlinuz", "tools/kubectl"].map(str::to_owned));
    for role in ROLES {
        files.extend(lab_files(images, role)?.map(|name| format!("{role}/{name}")));
    }
    Ok(files)
}

/// The files of a role that boot without firmware.
fn lab_files(images: &Path, role: &str) -> Result<[String; 3]> {
    let path = images.join(role).join(artifacts::FILE);
    let reading = || format!("reading {}", path.display());
    let index = Artifacts::from_json(&fs::read(&path).with_context(reading)?).with_context(reading)?;
    Ok([artifacts::FILE.to_owned(), index.slot, index.initramfs])
}

/// Writes the files that `slipway serve` offers.
fn write_network_boot(images: &Path, path: &Path) -> Result<()> {
    let mut archive = Archive::create(path)?;
    for role in ROLES {
        for entry in WalkDir::new(images.join(role).join("pxe")).sort_by_file_name() {
            let entry = entry.context("listing the files for a network boot")?;
            if entry.file_type().is_file() {
                let name = entry.path().strip_prefix(images).unwrap_or(entry.path());
                archive.add(&format!("images/{}", name.display()), entry.path())?;
            }
        }
    }
    archive.finish()
}

fn write_updates(images: &Path, path: &Path) -> Result<()> {
    let mut archive = Archive::create(path)?;
    for role in ROLES {
        let name = format!("{role}.update");
        archive.add(&format!("updates/{name}"), &images.join(role).join(&name))?;
    }
    archive.finish()
}

/// Writes the components of all roles, so that users build images of their own without compiling.
fn write_cache(signer: &str, path: &Path) -> Result<()> {
    let cache = target_dir().join("release-cache");
    make_empty(&cache)?;
    loud(slipway(&["cache", "fill", "--no-cache", "--key", signer])?.arg(&cache))?;
    let mut archive = Archive::create(path)?;
    for entry in WalkDir::new(&cache).min_depth(1).sort_by_file_name() {
        let entry = entry.context("listing the cache")?;
        archive.add(&format!("cache/{}", entry.file_name().display()), entry.path())?;
    }
    archive.finish()
}

/// The files of a directory as `sha256sum` prints them.
fn checksums(directory: &Path) -> Result<String> {
    let mut text = String::new();
    for entry in WalkDir::new(directory).min_depth(1).sort_by_file_name() {
        let entry = entry.with_context(|| format!("listing {}", directory.display()))?;
        let reading = || format!("reading {}", entry.path().display());
        let mut file = fs::File::open(entry.path()).with_context(reading)?;
        let (digest, _) = Digest::of_reader(&mut file).with_context(reading)?;
        text += &format!("{digest}  {}\n", entry.file_name().display());
    }
    Ok(text)
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::copy(from, to).with_context(|| format!("copying {} to {}", from.display(), to.display())).map(drop)
}

fn write(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text).with_context(|| format!("writing {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksums_have_the_format_of_sha256sum() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("b"), "").unwrap();
        fs::write(directory.path().join("a"), "a\n").unwrap();
        assert_eq!(
            checksums(directory.path()).unwrap(),
            "87428fc522803d31065e7bce3cf03fe475096631e5e07bbd7a0fde60c4cf25c7  a\n\
             e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855  b\n"
        );
    }

    #[test]
    fn the_archive_for_labs_has_the_files_that_an_index_names() {
        let images = tempfile::tempdir().unwrap();
        let directory = images.path().join("lb");
        fs::create_dir(&directory).unwrap();
        let index = r#"{"role":"lb","version":"1","root-hash":"HASH","hash-offset":0,"slot":"slot.img",
            "initramfs":"i.zst","kernel":{"x86-64":"","um":""},"cmdline":""}"#;
        fs::write(directory.join(artifacts::FILE), index.replace("HASH", &"ab".repeat(32))).unwrap();
        assert_eq!(lab_files(images.path(), "lb").unwrap(), ["artifacts.json", "slot.img", "i.zst"]);
        assert!(lab_files(images.path(), "etcd").is_err());
    }
}
