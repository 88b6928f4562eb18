//! Gives each disk of a mirror the same kernels and slots. Boot loaders write to their own disk, so RAID cannot do it.

use std::error::Error;
use std::fs::{self, File};
use std::io::{Cursor, Read as _, Seek as _};
use std::path::{Path, PathBuf};

use disk::system_disks::{SystemDisks, Task};
use disk::{find_partition, mirror, observe};
use image_format::disk::{ESP, SLOT_A, SLOT_B};
use image_format::fat::Volume;
use image_format::kernel_name::KernelState;
use image_format::{Digest, bios, cmdline, slot};
use machine_config::Arch;
use node_common::disks;
use node_sys::uncached::Uncached;
use node_sys::{block, host};

use super::error::step;
use super::kernels::{self, Kernel};
use super::system::{BootFiles, check_slot, write_boot_files, write_slot};

type Outcome<T> = Result<T, Box<dyn Error>>;

/// The agents for installations and for updates both copy.
const LOCK: &str = "/run/slipway/storage/system.lock";

struct Side {
    disk: PathBuf,
    esp: File,
    slots: [PathBuf; 2],
    is_bootable: bool,
}

impl Side {
    fn open(disk: &Path) -> Outcome<Self> {
        let esp = find_partition(disk, ESP.name)?;
        let slots = [find_partition(disk, SLOT_A.name)?, find_partition(disk, SLOT_B.name)?];
        Ok(Self {
            disk: disk.to_owned(),
            is_bootable: disks::has_boot_sector(&esp)?,
            esp: open(&esp)?,
            slots,
        })
    }

    /// Those with a slot, the newest good one first.
    fn kernels(&mut self) -> Outcome<Vec<Kernel>> {
        let mut all = if self.is_bootable { kernels::list(&mut self.esp)? } else { Vec::new() };
        all.retain(|kernel| self.slot(&kernel.root).is_some());
        all.sort_by_key(|kernel| {
            (kernel.name.state != KernelState::Good, std::cmp::Reverse(kernel.name.generation))
        });
        Ok(all)
    }

    fn slot(&self, root: &Digest) -> Option<&PathBuf> {
        self.slots.iter().find(|slot| has(slot, root))
    }

    /// Each step leaves a system that boots, if there was one.
    fn take(&mut self, from: &mut Self, wanted: &[Kernel]) -> Outcome<()> {
        let needed = Vec::from_iter(wanted.iter().map(|kernel| kernel.root).chain([running_root()?]));
        for kernel in wanted {
            let present = self.kernels()?;
            if let Some(same) = present.iter().find(|it| it.root == kernel.root && it.name.generation == kernel.name.generation)
// A power cut may have torn a kernel that still has this name.
&& (same.name.state != KernelState::New || kernels::is_stored(&mut self.esp, same.name.generation, &kernels::read(&mut from.esp, kernel)?)?)
            {
                continue;
            }
            let free = self.slots.iter().filter(|slot| !needed.iter().any(|root| has(slot, root)));
            let free = free.min_by_key(|slot| present.first().is_some_and(|best| has(slot, &best.root)));
            let slot = self.slot(&kernel.root).or(free).ok_or("both slots are in use")?.clone();
            if self.is_bootable {
                let stays = |name| {
                    present.iter().any(|it| {
                        it.name == name
                            && it.name.state != KernelState::New
                            // Images from the same lock file have the same generation.
                            && (it.root == kernel.root || !has(&slot, &it.root) && name.generation != kernel.name.generation)
                    })
                };
                kernels::rename(&mut self.esp, |name| stays(name).then_some(name.state))?;
            }
            copy_slot(from.slot(&kernel.root).ok_or("a slot is gone")?, &slot, &kernel.root)?;
            self.add(from, kernel)?;
        }
        let state = |generation| Some(wanted.iter().find(|it| it.name.generation == generation)?.name.state);
        if self.kernels()?.iter().any(|it| state(it.name.generation) != Some(it.name.state)) {
            kernels::rename(&mut self.esp, |name| state(name.generation))?;
        }
        Ok(())
    }

    fn add(&mut self, from: &mut Self, kernel: &Kernel) -> Outcome<()> {
        let (image, generation) = (kernels::read(&mut from.esp, kernel)?, kernel.name.generation);
        if self.is_bootable {
            kernels::add(&mut self.esp, generation, &image)?;
            return Ok(kernels::rename(&mut self.esp, |name| {
                Some(if name.generation == generation { kernel.name.state } else { name.state })
            })?);
        }
        let (mut volume, (directory, name)) =
            (Volume::open(&mut from.esp)?, Arch::NATIVE.boot_loader().rsplit_once('/').unwrap_or_default());
        let loader = volume
            .list(directory)?
            .into_iter()
            .find(|entry| entry.name == name)
            .ok_or("the boot loader is missing")?;
        let mut files = BootFiles {
            loader: &mut Cursor::new(volume.read(&loader, 0..u64::MAX)?),
            bios_loader: &bios::read_loader(&mut File::open(&from.disk)?)?,
            kernel: &mut Cursor::new(image),
            generation,
        };
        let (sector_size, [a, b, c, d, ..]) = (block::sector_size(&self.esp)?.try_into()?, host::random()?);
        write_boot_files(
            &mut open(&self.disk)?,
            &mut self.esp,
            &mut files,
            sector_size,
            u32::from_ne_bytes([a, b, c, d]),
        )?;
        self.is_bootable = true;
        Ok(())
    }
}

fn open(path: &Path) -> std::io::Result<File> {
    File::options().read(true).write(true).open(path)
}

fn has(slot: &Path, root: &Digest) -> bool {
    File::open(slot).is_ok_and(|mut file| slot::examine(&mut file, root).is_ok())
}

fn running_root() -> Outcome<Digest> {
    Ok(cmdline::root(&fs::read_to_string("/proc/cmdline")?)?)
}

fn copy_slot(from: &Path, to: &Path, root: &Digest) -> Outcome<()> {
    let mut source = Uncached::open(from)?;
    let superblock = slot::examine(&mut source, root)?;
    source.rewind()?;
    write_slot(
        &mut open(to)?,
        &mut source.take(superblock.data_len().saturating_add(superblock.hash_area_len())),
        &mut |_| (),
    )?;
    Ok(check_slot(|| Uncached::open(to).map_err(step("opening the slot")), root, &mut |_| ())?)
}

/// Gives a stale disk the good version of `source`, unless `source` would start the running one. Returns whether it did.
pub fn catch_up(source: &Path, stale: &Path) -> Outcome<bool> {
    let (mut from, running) = (Side::open(source)?, running_root()?);
    let all = from.kernels()?;
    let is_on_trial = |it: &Kernel| {
        it.root == running && matches!(it.name.state, KernelState::Trial(tries) if tries.left > 0)
    };
    let Some(good) = all.first().filter(|good| good.root != running && !all.iter().any(is_on_trial)) else {
        return Ok(false);
    };
    Side::open(stale)?.take(&mut from, std::slice::from_ref(good)).map(|()| true)
}

/// Whether the running system is one that the disk keeps. True for a disk without a system.
pub fn has_passed_trial(disk: &Path) -> bool {
    let is_kept = || -> Outcome<bool> {
        if disks::partition(&observe::sysfs(disk), ESP.name)?.is_none() {
            return Ok(true);
        }
        let booted = observe::booted_disk()?;
        let (all, running) = (Side::open(booted.as_deref().unwrap_or(disk))?.kernels()?, running_root()?);
        Ok(all.is_empty() || all.iter().any(|it| it.root == running && it.name.state == KernelState::Good))
    };
    is_kept().unwrap_or(false)
}

/// Whether all systems on the disk have older packages than this date.
pub(crate) fn is_older(disk: &Path, built: u64) -> bool {
    Side::open(disk)
        .and_then(|mut side| side.kernels())
        .is_ok_and(|all| all.iter().all(|it| it.built < built))
}

/// Makes firmware ignore a disk, until it gets a system again.
pub(crate) fn make_unbootable(disk: &Path) -> Outcome<()> {
    let mut esp = Side::open(disk)?.esp;
    Ok(disks::write_at(&mut esp, 0, &[0; 512]).and_then(|()| esp.sync_all())?)
}

/// After a change on the disk that the machine has booted from. An error becomes an alarm, and stops no upgrade.
pub(super) fn follow() {
    for_each_copy(&mut |from, to, _| {
        let wanted = from.kernels()?;
        to.take(from, &wanted)
    });
}

/// Once in a boot. `announce` gets a disk that is about to become bootable, and its place in the mirror.
pub(crate) fn complete(mut announce: impl FnMut(&Path, usize)) {
    let mut booted = observe::booted_slot().ok().flatten().map(|slot| disks::node(&slot));
    for_each_copy(&mut |from, to, member| {
        if !to.is_bootable {
            announce(&to.disk, member);
        }
        let wanted = from.kernels()?;
        to.take(from, &wanted)?;
        if let (Some(booted), Some(copy)) =
            (booted.take_if(|slot| from.slots.contains(slot)), to.slot(&running_root()?))
        {
            mirror::mirror_root([&booted, copy])?;
        }
        Ok(())
    });
}

fn for_each_copy(work: &mut dyn FnMut(&mut Side, &mut Side, usize) -> Outcome<()>) {
    let Some(disks) =
        SystemDisks::load().ok().filter(|it| it.record.as_ref().is_some_and(|it| it.is_mirrored()))
    else {
        return;
    };
    let mut all = || -> Outcome<()> {
        let _lock = File::create(LOCK).and_then(|file| file.lock().map(|()| file))?;
        let booted = observe::booted_disk()?;
        let Some(source) = booted.as_deref().or(disks.paths().next()) else { return Ok(()) };
        let mut from = Side::open(source)?;
        for (member, path) in disks.paths.iter().enumerate() {
            if let Some(path) = path.as_ref().filter(|path| *path != source)
                && !from.kernels()?.is_empty()
            {
                work(&mut from, &mut Side::open(path)?, member)?;
            }
        }
        Ok(())
    };
    let outcome = all();
    let noted = SystemDisks::change(|disks| match outcome {
        Ok(()) => disks.problems.remove(&Task::CopySystem),
        Err(error) => {
            disks.problems.insert(Task::CopySystem, format!("copying the system to the other disk: {error}"))
        }
    });
    if let Err(error) = noted {
        tracing::error!(%error, "noting the state of the mirror");
    }
}
