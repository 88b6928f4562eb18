//! A load balancer that writes to its disks all the time, and the checks of its data.

use std::cell::{Cell, RefCell};
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, bail, ensure};
use image_format::disk::{self, DATA, STATE};

use crate::cli::{self, text};
use crate::commands::{run, status};
use crate::console::UP;
use crate::disks::{blank, resize};
use crate::machine::{Machine, Setup};
use crate::process::Process;
use crate::tang::Tang;
use crate::wait::{self, TIMEOUT};
use crate::{descriptions, site_tools};

pub const MIRROR: &str = "mirror.path = '/dev/ubdb'";
const WHOLE: &str = "the mirror is whole";
const GIB: u64 = 3;
const EXTENSION: &str = r#"
description = "writes to the disks"
files.file = [{ path = "/usr/bin/writer", source = "writer", mode = "0755" }]

[[service]]
name = "writer"
description = "writes to the disks"
exec = ["/usr/bin/writer"]
milestones = ["config"]
ready = { by = "exec" }
root-because = "it changes the date of the last scrub"
directories = { "/state/writer" = "private", "/var/lib/writer" = "private" }
"#;

/// The files of the machine. Its disks are `a` and `b`; each boot links them to the places `first` and `second`.
#[derive(Debug)]
pub struct Files {
    pub setup: Setup,
    pub tang: Tang,
}

#[derive(Debug)]
pub struct Scene<'a> {
    pub files: &'a Files,
    pub setup: &'a Setup,
    pub machine: Machine<'a>,
    /// The disks for the next boot. The lab boots from the first one.
    pub attached: RefCell<Vec<&'static str>>,
    /// Where the console of the last action begins.
    mark: Cell<usize>,
    /// The offset in the console of the last reset. Later writes must survive.
    since_reset: Cell<usize>,
    /// The last file that was synced before that.
    synced: Cell<u64>,
    unlocking: RefCell<Option<Process>>,
}

impl Files {
    /// `machine` and `system` are lines for the description. `slipway` runs the program that makes the cluster and its image.
    pub fn new(
        lab: &str,
        machine: &str,
        system: &str,
        slipway: &dyn Fn(&[&str]) -> Result<()>,
    ) -> Result<Self> {
        let (mut setup, tang) = (Setup::new(lab)?, Tang::start()?);
        let mut rustc = Command::new("rustc");
        rustc.args([
            "--edition=2024",
            "-Copt-level=1",
            "-Cstrip=symbols",
            "-Ctarget-feature=+crt-static",
            "-o",
        ]);
        site_tools::output(
            rustc.arg(setup.path("writer")).arg(cli::root().join("tests/src/disk_writer.rs")),
        )?;
        fs::write(setup.path("writer.toml"), EXTENSION)?;
        let lines = format!("disk.path = '/dev/ubda'\n{machine}");
        let demo = descriptions::described(&descriptions::example("demo")?, "", &lines);
        fs::write(
            setup.path("cluster.toml"),
            format!("{demo}\n[system]\nextensions = ['writer.toml']\n{system}\n"),
        )?;
        let [description, cluster, images] =
            &["cluster.toml", "cluster", "images"].map(|name| text(&setup.path(name)));
        fs::remove_dir_all(cluster)?;
        slipway(&["cluster", "new", description, "--output", cluster])?;
        slipway(&["build", "lb", "--artifact=disk", "--cluster", cluster, "--out", images])?;
        cli::run(["build", "--component=kernel-um", "--out", images])?;
        setup.use_images(images.into());
        resize(&setup.disk_with_image("a")?, GIB).and_then(|()| blank(&setup.path("b"), GIB))?;
        blank(&setup.path("none"), 1)?;
        Ok(Self { setup, tang })
    }

    pub fn of_today(lab: &str, machine: &str, system: &str) -> Result<Self> {
        Self::new(lab, machine, system, &|words| cli::run(words).map(drop))
    }

    /// Boots, and waits as [`Scene::settle`] does.
    pub fn boot(&self, disks: &[&'static str]) -> Result<Scene<'_>> {
        let [first, second] = &self.attach(disks)?;
        let machine =
            self.setup.boot_by_uml(&[first, second], &["--boot=disk", "--lab-only", &self.tang.option()])?;
        let (attached, [mark, since_reset]) = (disks.to_vec().into(), [0, 0].map(Cell::new));
        let scene = Scene {
            files: self,
            setup: &self.setup,
            machine,
            attached,
            mark,
            since_reset,
            synced: Cell::new(0),
            unlocking: RefCell::default(),
        };
        scene.settle().map(|()| scene)
    }

    fn attach(&self, disks: &[&str]) -> Result<[PathBuf; 2]> {
        let places = ["first", "second"].map(|place| self.setup.path(place));
        for (place, disk) in places.iter().zip(disks.iter().chain(&["none"])) {
            let _ = fs::remove_file(place);
            fs::hard_link(self.setup.path(disk), place)?;
        }
        Ok(places)
    }

    /// Builds an image or an update with today's program, and returns its path. Each `version` gives another system.
    pub fn build(&self, artifact: &str, version: &str) -> Result<PathBuf> {
        let (cluster, out) = (self.setup.path("cluster"), self.setup.path(&format!("{artifact}-{version}")));
        let extension = cluster.join("writer.toml");
        fs::write(
            &extension,
            EXTENSION.replace("writes to the disks", &format!("writes to the disks, {version}")),
        )?;
        cli::run([
            "build",
            "lb",
            "--artifact",
            artifact,
            "--cluster",
            &text(&cluster),
            "--out",
            &text(&out),
        ])?;
        fs::write(extension, EXTENSION)?;
        Ok(out.join(if artifact == "disk" { "lb/disk.raw" } else { "lb/lb.update" }))
    }
}

impl Scene<'_> {
    /// The console since the last call of [`Self::mark`].
    pub fn console(&self) -> Result<String> {
        Ok(self.machine.console()?.get(self.mark.get()..).unwrap_or_default().to_owned())
    }

    pub fn mark(&self) -> Result<()> {
        self.machine.console().map(|console| self.mark.set(console.len()))
    }

    /// Call it while the writer does not run.
    pub fn give_data_up(&self) -> Result<()> {
        self.return_to(0)
    }

    /// For disks that are put back to the moment at which [`Self::check_data`] has returned `synced`.
    pub fn return_to(&self, synced: u64) -> Result<()> {
        self.synced.set(synced);
        self.machine.console().map(|console| self.since_reset.set(console.len()))
    }

    pub fn cut(&self) -> Result<()> {
        self.machine.order("kill")?;
        self.unlocking.take();
        self.machine.wait_until_off()
    }

    /// Cuts the power first, if the machine runs.
    pub fn start(&self) -> Result<()> {
        self.cut()?;
        self.files.attach(&self.attached.borrow())?;
        self.mark().and_then(|()| self.machine.restart_with_config(&self.setup.config()))
    }

    /// Waits for one of `lines`, and unlocks the machine meanwhile. Returns the line's index.
    pub fn wait_for(&self, lines: &[&str]) -> Result<usize> {
        wait::until(&format!("the console shows one of {lines:?}"), TIMEOUT, || {
            let console = self.console()?;
            let found = lines.iter().position(|line| console.contains(line));
            if found.is_none() && console.rfind("run slipway unlock") > console.rfind("unlocked by") {
                self.begin_to_unlock()?;
            }
            found.with_context(|| format!("the console shows:\n{console}"))
        })
    }

    /// The command waits for the end of the boot, which a test may want to interrupt.
    fn begin_to_unlock(&self) -> Result<()> {
        let mut unlocking = self.unlocking.borrow_mut();
        if unlocking.as_mut().is_none_or(|command| !matches!(command.0.try_wait(), Ok(None))) {
            let mut command = self.setup.client().command(&["unlock", "--yes", "--node=lb1"])?;
            *unlocking = Some(Process(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?));
        }
        Ok(())
    }

    /// Waits until the machine runs with all attached disks, and wipes a rejected disk. Checks the data.
    pub fn settle(&self) -> Result<()> {
        self.wait_for(&[UP, "has run alone", "UNEXPECTED INCONSISTENCY"]).and_then(|found| match found {
            0 => Ok(()),
            1 => bail!(SplitBrain),
            _ => bail!("a file system is damaged"),
        })?;
        self.wait_for(&["synced ", "found damage"])?;
        self.check_data()?;
        if self.attached.borrow().len() == 2 && self.wait_for(&[WHOLE, "run slipway disk wipe"])? == 1 {
            return self.wipe_the_other_disk();
        }
        status(&self.setup.client(), "\"waiting_for\": []")
    }

    /// Only a disk that the system does not run from can be wiped.
    fn wipe_the_other_disk(&self) -> Result<()> {
        if self.console()?.contains("/dev/ubda of") && !self.console()?.contains("/dev/ubdb of") {
            self.attached.borrow_mut().reverse();
        } else {
            status(&self.setup.client(), "run slipway disk wipe")?;
            self.setup.client().text(&["disk", "wipe", "lb1", "ubdb", "--yes"])?;
        }
        self.stop().and_then(|()| self.start()).and_then(|()| self.settle())
    }

    /// Each boot must have found all that was synced before it. Returns the number of the last synced file.
    pub fn check_data(&self) -> Result<u64> {
        let (console, mut synced) = (self.machine.console()?, self.synced.get());
        for line in console
            .get(self.since_reset.get()..)
            .unwrap_or_default()
            .lines()
            .filter(|it| it.contains("writer"))
        {
            let number =
                |word| line.split_once(word).map(|(_, rest): (&str, &str)| rest.trim().parse::<u64>());
            ensure!(
                number("found ").is_none_or(|found| found.is_ok_and(|it| it >= synced)),
                "data is lost after file {synced}: {line}"
            );
            synced = number("synced ").and_then(Result::ok).unwrap_or(synced);
        }
        ensure!(synced > 0, "the writer has not written");
        Ok(synced)
    }

    pub fn stop(&self) -> Result<()> {
        self.unlocking.take();
        run(self.setup, &["shutdown", "--force"])?;
        self.machine.wait_until_off()
    }

    /// Compares the bytes that are file systems in both layouts.
    pub fn check_halves(&self) -> Result<()> {
        let [a, b] = ["a", "b"].map(|name| File::open(self.setup.path(name)));
        let (a, b, mut left, mut right) = (a?, b?, vec![0; 1 << 20], vec![0; 1 << 20]);
        let state = disk::start(&STATE) + (4 << 20)..disk::start(&DATA) - (4 << 20);
        for at in [state, disk::start(&DATA)..(GIB << 30) - (1 << 20)]
            .into_iter()
            .flat_map(|it| it.step_by(1 << 20))
        {
            a.read_exact_at(&mut left, at).and_then(|()| b.read_exact_at(&mut right, at))?;
            ensure!(left == right, "the halves differ in MiB {}", at >> 20);
        }
        Ok(())
    }
}

/// The machine waits, and says why.
#[derive(Debug)]
pub struct SplitBrain;

impl std::fmt::Display for SplitBrain {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the machine asks which disk to keep")
    }
}

/// As `dd` does. Holes in place of the image's zeros keep the file small.
pub fn reflash(image: &Path, disk: &Path) -> Result<()> {
    let length = image.metadata()?.len().to_string();
    site_tools::output(Command::new("fallocate").args(["--punch-hole", "--length", &length]).arg(disk))?;
    let files = [format!("if={}", image.display()), format!("of={}", disk.display())];
    site_tools::output(Command::new("dd").args(files).args(["bs=1M", "conv=notrunc,sparse"])).map(drop)
}

/// See `kernel-config/patches/um-bad-sector.patch`.
pub fn damage_sector(disk: &Path, at: u64) -> Result<()> {
    Ok(File::options().write(true).open(disk)?.write_all_at(&b"ubd: bad sector\n".repeat(32), at & !511)?)
}
