//! Things that happen to a machine's disks. After each step, all synced data is there and a mirror's halves are equal.

use std::fs;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, Result};
use image_format::disk::{self, DATA, STATE};

use crate::cli::text;
use crate::commands::{apply, run};
use crate::disk_scene::{Scene, SplitBrain, damage_sector, reflash};
use crate::machine::copy;

const DISKS: [&str; 2] = ["a", "b"];
/// The description's line before a conversion.
pub const PLAIN: &str = "# plain";
pub const BY_OPERATOR: &str = "disk-encryption = {}";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Writes,
    PowerCut,
    Leaves(usize),
    Returns,
    /// Keeps copies of both disks, as they are after a power cut.
    Snapshot,
    OlderCopy(usize),
    BadSector(usize),
    Reset,
    /// The disk gets the order, and is away while the other one carries it out.
    MissesReset(usize),
    Reflash(usize),
    Upgrade,
    /// Encrypts a plain machine, or changes between Tang and an operator.
    Unlock,
}

/// Takes steps. The machine is off between them.
#[derive(Debug)]
pub struct Walk<'a> {
    scene: &'a Scene<'a>,
    random: fastrand::Rng,
    /// The description's line for encryption.
    encryption: String,
    has_snapshot: bool,
    updates: usize,
    image: Option<PathBuf>,
}

impl<'a> Walk<'a> {
    /// The description must have the line `encryption`.
    pub fn new(scene: &'a Scene<'a>, encryption: &str, seed: u64) -> Result<Self> {
        scene.stop()?;
        let (random, encryption) = (fastrand::Rng::with_seed(seed), encryption.to_owned());
        Ok(Self { scene, random, encryption, has_snapshot: false, updates: 0, image: None })
    }

    /// A step that a mirror can survive now.
    pub fn draw(&mut self) -> Step {
        use Step::*;
        let disk = self.random.usize(..2);
        let steps: &[Step] = match self.scene.attached.borrow()[..] {
            [only] => &[
                Returns,
                Returns,
                Returns,
                PowerCut,
                Reset,
                Upgrade,
                Unlock,
                Reflash(usize::from(only == "b")),
            ],
            _ => &[
                Writes,
                PowerCut,
                PowerCut,
                PowerCut,
                Leaves(disk),
                Snapshot,
                OlderCopy(disk),
                OlderCopy(disk),
                BadSector(disk),
                BadSector(disk),
                Reset,
                MissesReset(disk),
                Reflash(disk),
                Reflash(disk),
                Upgrade,
                Unlock,
            ],
        };
        match steps[self.random.usize(..steps.len())] {
            OlderCopy(_) if !self.has_snapshot => Snapshot,
            step => step,
        }
    }

    pub fn take(&mut self, step: Step) -> Result<()> {
        let scene = self.scene;
        let outcome = self.carry_out(step).and_then(|()| scene.stop());
        let outcome = outcome
            .and_then(|()| if scene.attached.borrow().len() == 2 { scene.check_halves() } else { Ok(()) });
        outcome
            .with_context(|| format!("{step:?}, with the console:\n{}", scene.console().unwrap_or_default()))
    }

    fn boot(&self) -> Result<()> {
        self.scene.start().and_then(|()| self.scene.settle())
    }

    /// Boots, and cuts the power up to two seconds after one of `lines`.
    fn cut_after(&mut self, lines: &[&str]) -> Result<()> {
        self.scene.start().and_then(|()| self.scene.wait_for(lines))?;
        sleep(Duration::from_millis(self.random.u64(..2000)));
        self.scene.cut()
    }

    /// The same at some moment of a boot, in half of the cases.
    fn maybe_cut(&mut self) -> Result<()> {
        let lines = [["stage1: root", "synced "], ["storage: ", "synced "], ["synced ", "has run alone"]];
        match lines.get(self.random.usize(..6)) {
            Some(lines) => self.cut_after(lines),
            None => Ok(()),
        }
    }

    fn attach_only(&self, disk: usize) {
        self.scene.attached.replace(vec![DISKS[disk]]);
    }

    fn attach_both(&mut self) {
        let mut disks = DISKS.to_vec();
        self.random.shuffle(&mut disks);
        self.scene.attached.replace(disks);
    }

    /// Answers a question by a boot with only the disk `current`.
    fn boot_both(&mut self, current: usize) -> Result<()> {
        self.attach_both();
        self.maybe_cut()?;
        match self.boot() {
            Err(error) if error.is::<SplitBrain>() => {
                println!("  {error}");
                self.scene.cut()?;
                self.attach_only(current);
                self.boot().and_then(|()| self.scene.stop())?;
                self.attach_both();
                self.boot()
            }
            outcome => outcome,
        }
    }

    /// The machine is off afterwards, with the order on its disks.
    fn order_reset(&self) -> Result<()> {
        self.boot()?;
        self.scene.setup.client().text(&["reset", "lb1", "--force", "--yes"])?;
        self.scene.cut().and_then(|()| self.scene.give_data_up())
    }

    fn carry_out(&mut self, step: Step) -> Result<()> {
        let (scene, setup) = (self.scene, self.scene.setup);
        let path = |disk: usize| setup.path(DISKS[disk]);
        let snapshot = |disk: usize| setup.path(&format!("{}-snapshot", DISKS[disk]));
        match step {
            Step::Writes => {}
            Step::PowerCut => self.cut_after(&["synced "])?,
            Step::Leaves(disk) => {
                self.cut_after(&["synced "])?;
                self.attach_only(disk ^ 1);
            }
            Step::Returns => {
                let current = usize::from(scene.attached.borrow()[0] == "b");
                return self.boot_both(current);
            }
            Step::Snapshot => {
                self.cut_after(&["synced "])?;
                (0..2).try_for_each(|disk| copy(&path(disk), &snapshot(disk)))?;
                self.has_snapshot = true;
            }
            Step::OlderCopy(disk) => {
                fs::remove_file(path(disk))?;
                copy(&snapshot(disk), &path(disk))?;
                return self.boot_both(disk ^ 1);
            }
            Step::BadSector(disk) => {
                let start = [disk::start(&STATE) + (4 << 20), disk::start(&DATA)][self.random.usize(..2)];
                damage_sector(&path(disk), start + self.random.u64(..48 << 20))?;
                return self.boot().and_then(|()| scene.wait_for(&["scrubbed the mirror"])).map(drop);
            }
            Step::Reset => self.order_reset().and_then(|()| self.maybe_cut())?,
            Step::MissesReset(disk) => {
                self.order_reset()?;
                self.attach_only(disk ^ 1);
                self.boot().and_then(|()| scene.stop())?;
                return self.boot_both(disk ^ 1);
            }
            Step::Reflash(disk) => {
                let image = self.image.take().map_or_else(|| scene.files.build("disk", "reflashed"), Ok)?;
                reflash(self.image.insert(image), &path(disk))?;
                self.maybe_cut()?;
            }
            Step::Upgrade => {
                self.updates += 1;
                let update = text(&scene.files.build("update", &self.updates.to_string())?);
                self.boot().and_then(|()| scene.mark())?;
                return run(setup, &["upgrade", &update]).and_then(|_| scene.settle());
            }
            Step::Unlock => {
                let by_tang = format!("disk-encryption = {{ {} }}", scene.files.tang.setting()?);
                let next = if self.encryption == by_tang { BY_OPERATOR.to_owned() } else { by_tang };
                self.boot()?;
                apply(setup, &std::mem::replace(&mut self.encryption, next.clone()), &next)?;
                scene.stop().and_then(|()| self.maybe_cut())?;
            }
        }
        self.boot()
    }
}
