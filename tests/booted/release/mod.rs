//! Boots the files of a release under QEMU, as they are published. `cargo xtask test --suite release` makes them.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use e2e::cli::{self, text};
use e2e::machine::Setup;
use e2e::upgrade::{self, Keys};
use e2e::{commands, network_boot, shared, single_node};
use libtest_mimic::Trial;

pub fn on_qemu() -> Vec<Trial> {
    let trial = |name: &str, test: fn(&Release) -> Result<()>| {
        shared::alone(&format!("release::{name}"), move || test(&Release::unpack()?))
    };
    vec![
        trial("the_qcow2_image_becomes_a_cluster_that_runs_a_pod", qcow2),
        trial("the_iso_image_installs_itself_and_takes_the_update", iso_and_update),
        trial("the_network_boot_files_enrol_a_machine", network),
        trial("its_slipway_finds_all_that_it_needs_in_its_sources", offline),
        trial("its_slipway_finds_the_compiled_components_in_its_cache", cache),
    ]
}

/// The archives of a release, unpacked in one place as `docs/start/install.md` says.
struct Release {
    files: PathBuf,
    directory: tempfile::TempDir,
}

impl Release {
    fn unpack() -> Result<Self> {
        let files =
            cli::path()?.ancestors().nth(2).context("finding cargo's directory")?.join("release-test");
        let directory = tempfile::tempdir().context("creating a directory for the release")?;
        for name in ["slipway", "slipway-network-boot", "slipway-updates", "slipway-cache"] {
            let archive = files.join(format!("{name}.tar.zst"));
            let mut tar = Command::new("tar");
            tar.args(["--extract", "--use-compress-program=zstd --long=29", "--file"]).arg(&archive);
            let status = tar.current_dir(directory.path()).status().context("starting tar")?;
            ensure!(status.success(), "unpacking {}: tar ended with {status}", archive.display());
        }
        Ok(Self { files, directory })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join("slipway").join(name)
    }

    /// Runs the release's `slipway` with a store of its own.
    fn run_offline(&self, arguments: &[&str]) -> Result<()> {
        let mut command = Command::new(self.path("slipway"));
        command.arg("--offline").args(arguments).current_dir(self.directory.path());
        command.env("SLIPWAY_STORE", self.path("store")).env("CARGO_HOME", self.path("no-cargo"));
        let output = command.output().context("starting the release's slipway")?;
        ensure!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    /// Puts a file of the release where labs look for it below `images`.
    fn place(&self, file: &str, at: &str) -> Result<PathBuf> {
        let images = self.path("images");
        symlink(self.files.join(file), images.join(at)).with_context(|| format!("linking {file}"))?;
        Ok(images)
    }
}

fn qcow2(release: &Release) -> Result<()> {
    let images = release.place("single.qcow2", "single/disk.qcow2")?;
    single_node::test(&["--driver", "qemu", "--boot", "disk", "--images", &text(&images)])
}

fn network(release: &Release) -> Result<()> {
    let mut setup = Setup::new(network_boot::LAB)?;
    setup.use_images(release.path("images"));
    network_boot::boots(setup, &["--boot", "pxe"], "UEFI PXE")
}

fn iso_and_update(release: &Release) -> Result<()> {
    let install = |demo: &str| demo.replacen("role = \"lb\"", "role = \"lb\"\ninstall = true", 1);
    let mut setup = Setup::described("e2e-release", install)?;
    setup.use_images(release.place("lb.iso", "lb/lb.iso")?);
    let machine = setup.boot_by_firmware(&[], &["--boot", "iso"])?;
    machine.wait_for_line(&["installed on /dev/vda"], 0)?;
    machine.wait_for_line(&["machine: up"], 0)?;
    machine.order("reboot")?;
    machine.wait_for_line(&["stage1: root", "verified on", "/dev/vda2"], 0)?;
    machine.wait_for_line(&["machine: up"], 1)?;

    // The machine runs the version of the update already, so it first gets another one.
    let keys = Keys::of(&[])?;
    let other = upgrade::upgrade(&setup, &upgrade::build(&setup, "other", &keys, &[&keys], &[])?)?;
    let update = release.path("updates/lb.update");
    let (succeeded, printed) = commands::slipway(&setup, &["upgrade", &text(&update)])?;
    ensure!(!succeeded && printed.contains("not trusted"), "the release key is trusted: {printed}");
    cli::run(["keys", "sign", &text(&update)])?;
    let version = upgrade::upgrade(&setup, &update)?;
    ensure!(version != other && version == version_of(&release.path("images/lb"))?, "it runs {version}");
    Ok(())
}

/// The suite `install` compiles from such a file.
fn offline(release: &Release) -> Result<()> {
    let sources = text(&release.files.join("slipway-sources.tar.zst"));
    let all = "fetch lb single --component slipway --component kernel-um --tools boot --tools qemu";
    let some = "build --component haproxy";
    [vec!["fetch", "--input", &sources], all.split(' ').collect(), some.split(' ').collect()]
        .iter()
        .try_for_each(|arguments| release.run_offline(arguments))
}

/// The store has no sources, so a miss fails.
fn cache(release: &Release) -> Result<()> {
    let key = format!("--cache-key={}", text(&release.files.join("slipway.pub")));
    let components = ["--component=init", "--component=kubernetes-server", "--component=kernel-um"];
    release.run_offline(&[&["build", "--cache=slipway/cache", &key][..], &components].concat())
}

fn version_of(images: &Path) -> Result<String> {
    let index = std::fs::read(images.join("artifacts.json")).context("reading artifacts.json")?;
    let index: serde_json::Value = serde_json::from_slice(&index).context("reading artifacts.json")?;
    index["version"].as_str().map(str::to_owned).context("artifacts.json has no version")
}
