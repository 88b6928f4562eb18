//! Finds the slot, maps it with dm-verity, switches the root and executes the slot's PID 1.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use image_format::cmdline::{self, CmdlineError};
use image_format::verity::{BLOCK_LEN, Superblock};
use image_format::{Digest, disk, slot};
use modules::{ModuleError, Modules};
use node_common::console::{Console, Subject};
use node_common::monotonic::Monotonic;
use node_common::{disks, paths};
use node_sys::mount::{self, Options};
use node_sys::{dm, loop_device, power};

use super::patience::Patience;
use super::{boot_disk, medium, slow_drivers, watchdog};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const REBOOT_AFTER: Duration = Duration::from_secs(10);
/// What a slot needs besides the drivers of its disk. The last two are for media.
const SLOT_MODULES: [&str; 4] = ["dm-verity", "erofs", "isofs", "loop"];
const SYSROOT: &str = "/sysroot";
/// PID 1 in the slot.
const INIT: &str = "/usr/sbin/init";

#[derive(Debug, thiserror::Error)]
enum Stage1Error {
    #[error("{doing}: {source}")]
    Step { doing: String, source: io::Error },
    #[error(transparent)]
    Cmdline(#[from] CmdlineError),
    #[error(transparent)]
    Module(#[from] ModuleError),
    #[error("no device has the slot {root} after {seconds} s; {seen}")]
    NoSlot { root: Digest, seconds: u64, seen: String },
}

fn step(doing: impl Into<String>) -> impl FnOnce(io::Error) -> Stage1Error {
    let doing = doing.into();
    move |source| Stage1Error::Step { doing, source }
}

/// Executes the slot's PID 1, or reboots. Returns only if the kernel refuses to reboot.
pub fn run() {
    watchdog::start();
    slow_drivers::start();
    let error = match prepare() {
        Ok(()) => hand_over(),
        Err(error) => error,
    };
    let mut console = Console::open(Path::new("/dev/console"));
    console.say(Monotonic::now(), Subject::Stage1, &format!("problem: {error}"));
    let text = format!("rebooting in {} s", REBOOT_AFTER.as_secs());
    console.say(Monotonic::now(), Subject::Stage1, &text);
    thread::sleep(REBOOT_AFTER);
    // Labs wait for this line: User-mode Linux would start the same kernel again, without a boot loader.
    console.say(Monotonic::now(), Subject::Stage1, "rebooting");
    if let Err(error) = power::restart() {
        console.say(Monotonic::now(), Subject::Stage1, &format!("problem: rebooting: {error}"));
    }
}

/// Mounts the verified slot on [`SYSROOT`].
fn prepare() -> Result<(), Stage1Error> {
    for (kind, target) in [("devtmpfs", "/dev"), ("proc", "/proc"), ("sysfs", "/sys")] {
        fs::create_dir_all(target).map_err(step(format!("making {target}")))?;
        mount::mount(kind, Path::new(target), kind, Options::default(), "")
            .map_err(step(format!("mounting {kind} on {target}")))?;
    }
    let text = fs::read_to_string("/proc/cmdline").map_err(step("reading /proc/cmdline"))?;
    let root = cmdline::root(&text)?;
    let mut modules = Modules::open().map_err(step("reading the index of modules"))?;
    if let Some(modules) = &modules {
        SLOT_MODULES.iter().try_for_each(|name| modules.load(name))?;
    }
    let (mut device, superblock) = find(&root, boot_disk::loader_partition(&text), modules.as_mut())?;
    let in_memory = device.starts_with(paths::MEDIUM);
    if in_memory {
        device = File::open(&device)
            .and_then(|file| loop_device::attach_read_only(&file, BLOCK_LEN))
            .map_err(step(format!("attaching {} to a loop device", device.display())))?;
    }
    let table = superblock.table(&device.to_string_lossy(), &root, &["panic_on_corruption"]);
    let target = dm::Target { kind: "verity", sectors: superblock.data_len() >> 9, parameters: &table };
    let mapped = dm::create_read_only("slot", target)
        .map_err(step(format!("verifying {} by {table:?}", device.display())))?;
    let node = format!("/dev/dm-{}", mapped.minor);
    fs::create_dir_all(SYSROOT).map_err(step(format!("making {SYSROOT}")))?;
    let read_only = Options { read_only: true, no_dev: true, ..Options::default() };
    mount::mount(&node, Path::new(SYSROOT), "erofs", read_only, "")
        .map_err(step(format!("mounting {node} of {}", device.display())))?;
    if in_memory {
        mount::bind(
            Path::new(paths::MEDIUM),
            &Path::new(SYSROOT).join(paths::MEDIUM.trim_start_matches('/')),
        )
        .map_err(step(format!("mounting {} in the slot", paths::MEDIUM)))?;
    }
    let short: String = root.to_string().chars().take(12).collect();
    let mut console = Console::open(Path::new("/dev/console"));
    let text = format!("root {short} verified on {}", device.display());
    console.say(Monotonic::now(), Subject::Stage1, &text);
    Ok(())
}

/// Waits for a block device that has the slot, or for an installation medium. Loads drivers meanwhile.
fn find(
    root: &Digest,
    loader: Option<[u8; 16]>,
    mut modules: Option<&mut Modules>,
) -> Result<(PathBuf, Superblock), Stage1Error> {
    let mut patience = Patience::new(Monotonic::now());
    loop {
        report(&modules.as_mut().map(|modules| modules.load_drivers()).unwrap_or_default());
        let mut devices = devices().map_err(step("listing /sys/class/block"))?;
        let now = Monotonic::now();
        patience.observe(now, modules.as_ref().map_or(0, |modules| modules.devices()), &devices);
        if let Some(loader) = &loader {
            devices.sort_by_cached_key(|device| !boot_disk::has_partition(device, loader));
            let is_found = devices.first().is_some_and(|device| boot_disk::has_partition(device, loader));
            if !is_found && patience.expects_boot_disk(now) {
                wait(&mut patience, &devices);
                continue;
            }
        }
        let mut seen = Vec::new();
        for path in medium::slot().iter().chain(&devices) {
            match File::open(path).map_err(Into::into).and_then(|mut file| slot::examine(&mut file, root)) {
                Ok(_) if is_unfinished(path).map_err(step(format!("examining {}", path.display())))? => {
                    seen.push(format!("{}: the installation was interrupted", path.display()));
                }
                Ok(superblock) => return Ok((path.clone(), superblock)),
                Err(why) => seen.push(format!("{}: {why}", path.display())),
            }
        }
        let copied = devices.iter().any(|device| match medium::copy(device, root) {
            Ok(()) => true,
            Err(medium::MediumError::NotIso) => false,
            Err(why) => {
                seen.push(format!("{}: {why}", device.display()));
                false
            }
        });
        if copied {
            continue;
        }
        if patience.is_over(now) {
            let seen = if seen.is_empty() { "there is no block device".to_owned() } else { seen.join("; ") };
            let seconds = patience.since_start(now).as_secs();
            return Err(Stage1Error::NoSlot { root: *root, seconds, seen });
        }
        wait(&mut patience, &devices);
    }
}

/// Waits for further devices.
fn wait(patience: &mut Patience, devices: &[PathBuf]) {
    let now = Monotonic::now();
    if patience.is_note_due(now) {
        let names: Vec<_> = devices.iter().map(|device| device.display().to_string()).collect();
        let found = if names.is_empty() { "no disks".to_owned() } else { names.join(", ") };
        let text = format!("waiting for the disk with the system; found so far: {found}");
        Console::open(Path::new("/dev/console")).say(now, Subject::Stage1, &text);
    }
    thread::sleep(POLL_INTERVAL);
}

/// Whether `device` is a slot of a disk that does not boot yet: an installation writes the boot sector last.
fn is_unfinished(device: &Path) -> io::Result<bool> {
    let Some(name) = device.strip_prefix("/dev").ok() else { return Ok(false) };
    let directory = fs::canonicalize(Path::new("/sys/class/block").join(name))?;
    let Some(whole) = disks::disk_of(&directory) else { return Ok(false) };
    let Some(esp) = disks::partition(whole, disk::ESP.name)? else { return Ok(false) };
    Ok(!disks::has_boot_sector(&esp)?)
}

/// A driver that fails may be that of another device than the slot's.
fn report(errors: &[ModuleError]) {
    for error in errors.iter().filter(|error| !error.is_harmless()) {
        let mut console = Console::open(Path::new("/dev/console"));
        console.say(Monotonic::now(), Subject::Stage1, &format!("problem: {error}"));
    }
}

/// Block devices and partitions that may have a slot, sorted by name.
fn devices() -> io::Result<Vec<PathBuf>> {
    let mut names: Vec<_> =
        fs::read_dir("/sys/class/block")?.flatten().map(|entry| entry.file_name()).collect();
    names.sort();
    let virtual_device =
        |name: &str| ["ram", "loop", "dm-", "zram"].iter().any(|kind| name.starts_with(kind));
    Ok(names
        .iter()
        .filter(|name| !virtual_device(&name.to_string_lossy()))
        .map(|name| Path::new("/dev").join(name))
        .collect())
}

/// Switches to the slot. Returns only if that fails.
fn hand_over() -> Stage1Error {
    match leave() {
        Ok(()) => step(format!("executing {INIT}"))(Command::new(INIT).env_clear().exec()),
        Err(error) => error,
    }
}

fn leave() -> Result<(), Stage1Error> {
    // PID 1 mounts them again, with other options.
    for target in ["/sys", "/proc", "/dev"] {
        mount::detach(Path::new(target)).map_err(step(format!("unmounting {target}")))?;
    }
    let root = Path::new("/");
    if mount::is_in_memory(root).map_err(step("examining /"))? {
        let device = fs::metadata(root).map_err(step("examining /"))?.dev();
        empty(root, device);
    }
    mount::switch_root(Path::new(SYSROOT)).map_err(step(format!("moving to {SYSROOT}")))
}

/// Deletes the files of the initramfs below `directory`, to free their memory.
fn empty(directory: &Path, device: u64) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        match fs::symlink_metadata(&path) {
            Ok(found) if found.dev() != device || path == Path::new(paths::MEDIUM) => {}
            Ok(found) if found.is_dir() => {
                empty(&path, device);
                let _ = fs::remove_dir(&path);
            }
            _ => {
                let _ = fs::remove_file(&path);
            }
        }
    }
}
