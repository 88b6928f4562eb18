//! `cargo xtask release`: the files of a release, in `out/release`.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use image_format::Digest;
use image_format::artifacts::{self, Artifacts};
use walkdir::WalkDir;

use crate::counts::Counts;
use crate::repro::make_empty;
use crate::run::{loud, root, slipway, target_dir};
use archive::Archive;

mod archive;
mod container;
mod package;
mod signature;

/// The larger ones last: each role is compressed as the difference to the roles before.
const ROLES: [&str; 6] = ["lb", "etcd", "worker", "control-plane", "stacked", "single"];
/// Programs for the host and the kernels of labs, behind their directory in the output of `slipway build`.
const COMPONENTS: [(&str, &str); 4] =
    [("tools", "slipway"), ("tools", "kubectl"), ("kernel", "kernel"), ("kernel", "kernel-um")];
const SUMS: &str = "SHA256SUMS";

/// Paths in the archive for labs, and in the checkout.
const DOCUMENTS: [(&str, &str); 10] = [
    ("README.md", "docs/install.md"),
    ("ci.md", "docs/ci.md"),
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
    /// Only test a new archive for labs and a new Debian package, each in a container
    #[arg(long)]
    test: bool,
}

pub fn run(args: &Args) -> Result<()> {
    if args.test {
        ensure!(test()?.failed == 0, "the test of the release failed");
        return Ok(());
    }
    // Before the builds, which take long.
    let key = signature::key(args.no_passphrase)?;
    let signer = key.secret.to_str().context("the path of the release key is not UTF-8")?;
    let media = ["--artifact=disk", "--artifact=iso", "--artifact=pxe", "--artifact=update"];
    let images = build(&[&media[..], &["--update-key", signer]].concat())?;
    let release = root().join("out/release");
    make_empty(&release)?;
    write_lab(&images, &release.join("slipway.tar.zst"))?;
    package::write(&images, &release)?;
    write_network_boot(&images, &release.join("slipway-network-boot.tar.zst"))?;
    write_updates(&images, &release.join("slipway-updates.tar.zst"))?;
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
    println!("{}\nThe release is in {}", sign(&release, &key)?, release.display());
    Ok(())
}

/// Runs the commands of docs/ci.md and docs/install.md with a new release, in containers.
pub fn test() -> Result<Counts> {
    let images = build(&[])?;
    let (release, keys) = (target_dir().join("release-test"), target_dir().join("release-test-key"));
    make_empty(&release)?;
    write_lab(&images, &release.join("slipway.tar.zst"))?;
    package::write(&images, &release)?;
    sign(&release, &signature::in_directory(&keys, None, true)?)?;
    let mut counts = container::with_archive(&release)?;
    counts += container::with_package(&release)?;
    Ok(counts)
}

/// Writes and returns the checksums of a release.
fn sign(release: &Path, key: &signature::ReleaseKey) -> Result<String> {
    let sums = checksums(release)?;
    write(&release.join(SUMS), &sums)?;
    write(&release.join(format!("{SUMS}.minisig")), &key.sign(&sums)?)?;
    write(&release.join("slipway.pub"), &key.public)?;
    Ok(sums)
}

/// Builds all images into a directory of its own: other images trust the keys of this user.
fn build(options: &[&str]) -> Result<PathBuf> {
    let images = target_dir().join("release-images");
    let mut build = slipway(&["build", "--trust-first", "--out"])?;
    build.arg(&images).args(COMPONENTS.into_iter().flat_map(|(_, name)| ["--component", name]));
    loud(build.args(options).args(ROLES))?;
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
