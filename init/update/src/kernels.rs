//! The kernels on the boot partition. A change of their names is one write, so a power cut leaves the old or the new names.

use std::io::{self, Cursor, ErrorKind, Read, Seek};

use image_format::boot_entries::{DIRECTORY, Tries};
use image_format::fat::{Entry, Volume};
use image_format::kernel_name::{KernelName, KernelState};
use image_format::{Digest, bios, cmdline, uki};
use machine_config::schema::Reader;
use node_common::disks::Disk;

/// The field for the image's version in the kernel's `os-release`.
const VERSION: &str = "SLIPWAY_VERSION=";
/// The agent holds the running kernel and the new one. A third copy does not fit in a machine of 256 MiB.
const COMPARED_BYTES: usize = 1 << 20;

#[derive(Debug, Clone)]
pub(super) struct Kernel {
    pub(super) name: KernelName,
    /// The root hash of its slot.
    pub(super) root: Digest,
    pub(super) version: String,
    pub(super) is_signed: bool,
    /// The machine configs that its system reads.
    pub(super) reader: Reader,
    pub(super) reads_second_layout: bool,
    /// The date of its packages. 0 up to 0.3.0.
    pub(super) built: u64,
    entry: Entry,
}

impl Kernel {
    pub(super) fn bytes(&self) -> u64 {
        self.entry.length.into()
    }
}

/// Lists the kernels. Unreadable ones are left out, because they cannot boot either.
pub(super) fn list(esp: &mut (impl Read + Seek)) -> io::Result<Vec<Kernel>> {
    let mut volume = Volume::open(esp)?;
    let entries = volume.list(DIRECTORY)?;
    Ok(entries.into_iter().filter_map(|entry| inspect(&mut volume, entry)).collect())
}

fn inspect<D: Read + Seek>(volume: &mut Volume<D>, entry: Entry) -> Option<Kernel> {
    let name = entry.name.parse().ok()?;
    let head = volume.read(&entry, 0..uki::HEAD).ok()?;
    let mut text = |section| {
        let bytes = volume.read(&entry, uki::section(&head, section)?).ok()?;
        String::from_utf8(bytes).ok()
    };
    let root = cmdline::root(text(".cmdline")?.trim_end_matches('\0')).ok()?;
    let os_release = text(".osrel")?;
    let version = os_release.lines().find_map(|line| line.strip_prefix(VERSION)).unwrap_or_default();
    let schema = os_release.lines().find_map(|line| line.strip_prefix(uki::READS_SCHEMA)?.parse().ok());
    Some(Kernel {
        name,
        root,
        version: version.to_owned(),
        is_signed: uki::is_signed(&head),
        reader: match os_release.lines().any(|line| line == uki::IGNORES_SETTINGS) {
            true => Reader::UpToSchema(schema.unwrap_or(2)),
            false => Reader::FirstRelease,
        },
        reads_second_layout: os_release.lines().any(|line| line == uki::READS_SECOND_LAYOUT),
        built: os_release.lines().find_map(|line| line.strip_prefix(uki::BUILT)?.parse().ok()).unwrap_or(0),
        entry,
    })
}

/// The kernel with this slot. Firmware that was interrupted while it lowered a boot counter leaves two names.
pub(super) fn running(kernels: &[Kernel], root: &Digest) -> Option<Kernel> {
    let attempts = |kernel: &&Kernel| match kernel.name.state {
        KernelState::Trial(Tries { done, .. }) => done,
        KernelState::New | KernelState::Good => 0,
    };
    kernels.iter().filter(|kernel| kernel.root == *root).max_by_key(attempts).cloned()
}

/// The newest kernel with another slot.
pub(super) fn other(kernels: &[Kernel], root: &Digest) -> Option<Kernel> {
    kernels.iter().filter(|kernel| kernel.root != *root).max_by_key(|kernel| kernel.name.generation).cloned()
}

pub(super) fn read(esp: &mut (impl Read + Seek), kernel: &Kernel) -> io::Result<Vec<u8>> {
    Volume::open(esp)?.read(&kernel.entry, 0..u64::MAX)
}

/// Changes the states in the names of kernels. `change` returns `None` for a name to remove.
pub(super) fn rename(
    esp: &mut impl Disk,
    change: impl Fn(KernelName) -> Option<KernelState>,
) -> io::Result<()> {
    let mut volume = Volume::open(&mut *esp)?;
    let mut entries = Vec::new();
    for entry in volume.list(DIRECTORY)? {
        let Ok(name) = entry.name.parse::<KernelName>() else {
            entries.push(entry);
            continue;
        };
        match change(name) {
            Some(state) if state == name.state => entries.push(entry),
            Some(state) => entries.push(entry.named(&KernelName { state, ..name }.to_string())),
            None => {}
        }
    }
    volume.replace(DIRECTORY, &entries)?;
    esp.sync()
}

/// Adds a kernel that boot loaders ignore until it is renamed.
pub(super) fn add(esp: &mut impl Disk, generation: u64, kernel: &[u8]) -> io::Result<()> {
    let mut volume = Volume::open(&mut *esp)?;
    let mut entries = volume.list(DIRECTORY)?;
    let mut bios_files = bios_files(&mut volume, &entries)?;
    if let Some(files) = &bios_files {
        // A power cut may have left a file without contents.
        volume.replace(bios::DIRECTORY, files)?;
    }
    let name = KernelName { generation, state: KernelState::New };
    entries.push(volume.store(kernel)?.named(&name.to_string()));
    volume.replace(DIRECTORY, &entries)?;
    if let Some(files) = &mut bios_files {
        let file = bios::kernel_file(&mut Cursor::new(kernel))?;
        files.push(volume.store(&file)?.named(&bios::kernel_file_name(generation)));
        volume.replace(bios::DIRECTORY, files)?;
    }
    esp.sync()
}

/// GRUB's files without those of removed kernels. `None` for a disk that only UEFI can boot.
fn bios_files<D: Read + Seek>(volume: &mut Volume<D>, kernels: &[Entry]) -> io::Result<Option<Vec<Entry>>> {
    let mut files = match volume.list(bios::DIRECTORY) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        files => files?,
    };
    let names = kernels.iter().filter_map(|entry| entry.name.parse::<KernelName>().ok());
    let present: Vec<String> = names.map(|name| bios::kernel_file_name(name.generation)).collect();
    files.retain(|file| file.name.parse::<u64>().is_err() || present.contains(&file.name));
    Ok(Some(files))
}

/// Whether the disk has this kernel.
pub(super) fn is_stored(esp: &mut (impl Read + Seek), generation: u64, kernel: &[u8]) -> io::Result<bool> {
    let mut volume = Volume::open(esp)?;
    let name = KernelName { generation, state: KernelState::New }.to_string();
    let entries = volume.list(DIRECTORY)?;
    let Some(entry) = entries.iter().find(|entry| entry.name == name) else { return Ok(false) };
    if u64::from(entry.length) != kernel.len() as u64 {
        return Ok(false);
    }
    for (start, part) in (0..).step_by(COMPARED_BYTES).zip(kernel.chunks(COMPARED_BYTES)) {
        if volume.read(entry, start..start + part.len() as u64)? != part {
            return Ok(false);
        }
    }
    Ok(true)
}
