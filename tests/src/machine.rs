//! Boots one machine alone: the load balancer of the demo cluster, with a changed config, image or data disk.

use std::cell::Cell;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use crate::api::Client;
use crate::cli::text;
use crate::{cli, site_tools, wait};

const NAME: &str = "lb1";
/// The files are sparse.
const DISK_BYTES: u64 = 8 << 30;
const TIMEOUT: Duration = Duration::from_secs(90);
/// Long enough for emulation without KVM.
const FIRMWARE_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug)]
pub struct Machine<'a> {
    setup: &'a Setup,
    timeout: Duration,
    /// The time of the power-on, until the first boot has been reported.
    started: Cell<Option<Instant>>,
}

/// The files of a machine before its first boot.
#[derive(Debug)]
pub struct Setup {
    lab: String,
    directory: tempfile::TempDir,
    images: PathBuf,
}

impl Setup {
    pub fn new(lab: &str) -> Result<Self> {
        Self::described(lab, str::to_owned)
    }

    /// Boots a machine of the demo cluster after changes to the cluster's description.
    pub fn described(lab: &str, change: impl Fn(&str) -> String) -> Result<Self> {
        let directory = tempfile::tempdir().context("creating a directory for the machine")?;
        let setup = Self { lab: lab.to_owned(), directory, images: cli::root().join("out") };
        // An interrupted run leaves its lab running.
        let _ = cli::attempt(["lab", "down", lab]);
        let plan = setup.path("cluster.toml");
        std::fs::write(&plan, change(include_str!("../../profiles/examples/demo.toml")))
            .with_context(|| format!("writing {}", plan.display()))?;
        cli::run(["cluster", "new", &text(&plan), "--output", &text(&setup.path("cluster"))])?;
        Ok(setup)
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub fn config(&self) -> PathBuf {
        self.path("cluster/machines").join(format!("{NAME}.slipway"))
    }

    /// Replaces text in the cluster's description.
    pub fn edit(&self, from: &str, to: &str) -> Result<()> {
        let path = self.path("cluster/cluster.toml");
        let description = std::fs::read_to_string(&path).context("reading the description")?;
        ensure!(description.contains(from), "the description does not contain {from:?}");
        std::fs::write(&path, description.replacen(from, to, 1)).context("writing the description")
    }

    /// Replaces text in the config and signs it again.
    pub fn change_config(&self, from: &str, to: &str) -> Result<()> {
        let payload = cli::run(["config", "show", "--payload", &text(&self.config())])?;
        if !payload.contains(from) {
            bail!("the config does not contain {from:?}");
        }
        let file = self.path("payload.toml");
        std::fs::write(&file, payload.replacen(from, to, 1))
            .with_context(|| format!("writing {}", file.display()))?;
        cli::run(["config", "sign", "--unchecked", &text(&file), "--output", &text(&self.config())])
            .map(|_| ())
    }

    /// Copies the images, so that a test can change them. Returns the path of the slot image.
    pub fn copy_images(&mut self) -> Result<PathBuf> {
        let to = self.path("images");
        std::fs::create_dir(&to).with_context(|| format!("creating {}", to.display()))?;
        for part in ["lb", "kernel"] {
            copy(&cli::root().join("out").join(part), &to)?;
        }
        self.images = to;
        Ok(self.images.join("lb/slot.img"))
    }

    pub fn use_images(&mut self, directory: PathBuf) {
        self.images = directory;
    }

    /// Builds the disk image again, signed for Secure Boot.
    pub fn build_signed_image(&mut self) -> Result<()> {
        // Fails if there is a key already.
        let _ = cli::attempt(["keys", "secure-boot"])?;
        self.build_disk_image(&["--cluster", &text(&self.path("cluster"))])
    }

    /// Builds the disk image, and the kernel that runs it under User-mode Linux.
    pub fn build_disk_image(&mut self, options: &[&str]) -> Result<()> {
        let images = self.path("images");
        let build = ["build", "lb", "--artifact", "disk", "--component", "kernel-um", "--out"];
        cli::run([&build[..], &[&text(&images)], options].concat())?;
        self.images = images;
        Ok(())
    }

    /// Creates a blank disk.
    pub fn blank_disk(&self, name: &str) -> Result<PathBuf> {
        let path = self.path(name);
        let creating = || format!("creating {}", path.display());
        File::create(&path).with_context(creating)?.set_len(DISK_BYTES).with_context(creating)?;
        Ok(path)
    }

    /// Creates a disk with an ext4 file system labelled "photos" in a partition, as an earlier system leaves it.
    pub fn used_disk(&self, name: &str) -> Result<PathBuf> {
        const START: u64 = 1 << 20;
        let path = self.blank_disk(name)?;
        let mut made = site_tools::mke2fs()?;
        let made = made.args(["-q", "-F", "-t", "ext4", "-L", "photos", "-E"]);
        let made =
            made.arg(format!("offset={START}")).arg(&path).arg("64M").status().context("starting mke2fs")?;
        ensure!(made.success(), "creating a file system on {}: mke2fs ended with {made}", path.display());
        let disk = File::options().write(true).open(&path).context("opening the disk")?;
        // An MBR with a Linux partition from the first megabyte on.
        let mut entry = [0; 16];
        entry[4] = 0x83;
        entry[8..12].copy_from_slice(&2048_u32.to_le_bytes());
        entry[12..].copy_from_slice(&131_072_u32.to_le_bytes());
        disk.write_all_at(&entry, 446).context("writing a partition table")?;
        disk.write_all_at(&[0x55, 0xaa], 510).context("writing a partition table")?;
        Ok(path)
    }

    /// A client of the cluster's node API.
    pub fn client(&self) -> Client {
        Client::admin(&self.path("cluster"))
    }

    /// Creates a disk with the role's disk image, which is smaller.
    pub fn disk_with_image(&self, name: &str) -> Result<PathBuf> {
        let (image, path) = (self.images.join("lb/disk.raw"), self.path(name));
        copy(&image, &path)?;
        let growing = || format!("growing {}", path.display());
        File::options()
            .write(true)
            .open(&path)
            .with_context(growing)?
            .set_len(DISK_BYTES)
            .with_context(growing)?;
        Ok(path)
    }

    /// Does not wait until the machine is up.
    pub fn boot(&self, data_disk: Option<&Path>) -> Result<Machine<'_>> {
        self.boot_with_disks(data_disk.as_slice())
    }

    /// The first disk is for the machine's data.
    pub fn boot_with_disks(&self, disks: &[&Path]) -> Result<Machine<'_>> {
        self.boot_with(disks, &["--driver", &cli::driver()], TIMEOUT)
    }

    /// Boots by firmware under QEMU, with these options of `slipway lab up`.
    pub fn boot_by_firmware(&self, disks: &[&Path], options: &[&str]) -> Result<Machine<'_>> {
        self.boot_with(disks, &[&["--driver", "qemu"], options].concat(), FIRMWARE_TIMEOUT)
    }

    /// Boots the disk image under User-mode Linux.
    pub fn boot_from_disk(&self) -> Result<Machine<'_>> {
        self.boot_with(&[], &["--driver", "uml", "--boot", "disk"], TIMEOUT)
    }

    /// The same for a disk of [`Self::disk_with_image`].
    pub fn boot_from(&self, disk: &Path) -> Result<Machine<'_>> {
        self.boot_with(&[disk], &["--driver", "uml", "--boot", "disk"], TIMEOUT)
    }

    /// Boots under User-mode Linux, with these options of `slipway lab up`.
    pub fn boot_by_uml(&self, disks: &[&Path], options: &[&str]) -> Result<Machine<'_>> {
        self.boot_with(disks, &[&["--driver", "uml"], options].concat(), TIMEOUT)
    }

    fn boot_with(&self, disks: &[&Path], options: &[&str], timeout: Duration) -> Result<Machine<'_>> {
        let (cluster, images) = (text(&self.path("cluster")), text(&self.images));
        let mut args = vec!["lab", "up", &self.lab, "--only", NAME, "--no-wait"];
        args.extend(["--cluster", &cluster, "--images", &images]);
        args.extend(options);
        let disks: Vec<String> = disks.iter().map(|disk| format!("{NAME}={}", disk.display())).collect();
        for disk in &disks {
            args.extend(["--data-disk", disk]);
        }
        let started = Cell::new(Some(Instant::now()));
        cli::run(args)?;
        Ok(Machine { setup: self, timeout, started })
    }
}

impl Machine<'_> {
    /// The output of all boots.
    pub fn console(&self) -> Result<String> {
        cli::run(["lab", "console", &format!("{}/{NAME}", self.setup.lab)])
    }

    /// Waits for a console line with all `words`. `skip` ignores earlier lines with the same words.
    pub fn wait_for_line(&self, words: &[&str], skip: usize) -> Result<String> {
        wait::until(&format!("the console shows {words:?}"), self.timeout, || {
            let console = self.console()?;
            if console.contains("machine: up")
                && let Some(started) = self.started.take()
            {
                println!("boot of {}: {} s", self.setup.lab, started.elapsed().as_secs());
            }
            let line = console.lines().filter(|line| words.iter().all(|word| line.contains(word))).nth(skip);
            line.map(str::to_owned).with_context(|| format!("the console shows:\n{console}"))
        })
    }

    pub fn wait_until_off(&self) -> Result<()> {
        crate::lab_files::wait_until_off(&self.setup.lab, NAME, self.timeout)
    }

    /// `slipway lab machine VERB`.
    pub fn order(&self, verb: &str) -> Result<()> {
        cli::run(["lab", "machine", verb, &format!("{}/{NAME}", self.setup.lab)]).map(|_| ())
    }

    /// `slipway lab fault`, for example `clock +1h`.
    pub fn fault(&self, fault: &[&str]) -> Result<()> {
        let machine = format!("{}/{NAME}", self.setup.lab);
        cli::run([&["lab", "fault", &machine], fault].concat()).map(|_| ())
    }

    /// Power-cycles the machine with another config disk.
    pub fn restart_with_config(&self, config: &Path) -> Result<()> {
        let machine = format!("{}/{NAME}", self.setup.lab);
        self.order("kill")?;
        cli::run(["lab", "machine", "start", &machine, "--config", &text(config)]).map(|_| ())
    }
}

impl Drop for Machine<'_> {
    fn drop(&mut self) {
        if let Err(error) = cli::run(["lab", "down", &self.setup.lab]) {
            eprintln!("stopping lab {}: {error:#}", self.setup.lab);
        }
    }
}

/// Copies a file or directory. Sparse files stay sparse.
pub fn copy(from: &Path, to: &Path) -> Result<()> {
    let status = Command::new("cp").args(["--recursive", "--sparse=always"]).args([from, to]).status();
    let status = status.context("starting cp")?;
    ensure!(status.success(), "copying {} to {}: cp ended with {status}", from.display(), to.display());
    Ok(())
}
