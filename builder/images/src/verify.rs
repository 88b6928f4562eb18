//! Rebuilds a boot medium and compares.

use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use image_format::disk::{ESP, PARTITIONS, start};
use image_format::medium::{DIRECTORY, KERNEL, LOADER};
use machine_config::Arch;

use crate::build::BuildContext;
use crate::compose::TrustedKey;
use crate::emit::{BootTools, Medium, Signatures, TOOL_SET, disk};
use crate::fetch;
use crate::make::{Order, make};

/// Fails with the place of the first difference between `file`, a boot medium of `role`, and a new build.
pub fn verify(build: &Arc<BuildContext>, file: &Path, role: &str, trusted: Vec<TrustedKey>) -> Result<()> {
    let work = tempfile::tempdir().context("creating a directory for the comparison")?;
    let (published, out) = (work.path().join("published"), work.path().join("out"));
    let (roles, media) = (vec![role.to_owned()], vec![Medium::Disk]);
    let signatures = Signatures::Of(published.clone());
    let mut order = Order { roles, components: Vec::new(), media, out, trusted, signer: None, signatures };
    // All media need the same of this computer, and the tools that find the file's kind are a download.
    order.prepare(build)?;
    let tools = BootTools::new(fetch::tools(build, TOOL_SET)?);
    fs::create_dir(&published).context("creating a directory for the comparison")?;
    let arch = build.profiles.arch;
    let (unpacked, role) = (Unpacked::of(&tools, arch, file, &published)?, &arch.qualify(role));
    order.media = vec![unpacked.medium];
    let mut rebuilt = order.out.join(role).join(match unpacked.medium {
        Medium::Iso => format!("{role}.iso"),
        Medium::Uki => KERNEL.to_owned(),
        _ => disk::RAW.to_owned(),
    });
    let comparing = || format!("comparing {} with a new build", file.display());
    make(build, &order, &|_| ()).with_context(comparing)?;
    // The disk of a VM is longer than the raw image.
    if unpacked.file != file {
        let command = ["qemu-img", "convert", "-O", "raw", "/in/file", "/out/rebuilt"];
        tools.run(&command, &[(&rebuilt.with_file_name(disk::QCOW2), "/in/file")], &published)?;
        rebuilt = published.join("rebuilt");
    }
    if let Some(offset) = first_difference(&unpacked.file, &rebuilt).with_context(comparing)? {
        let place = match unpacked.medium {
            Medium::Iso => file_at(&tools, &rebuilt, offset)?,
            _ => partition_at(offset).to_owned(),
        };
        bail!("{} differs from a new build at byte {offset}, in {place}", file.display());
    }
    Ok(())
}

/// A published medium, with its signed files beside it.
struct Unpacked {
    medium: Medium,
    /// A raw image.
    file: PathBuf,
}

impl Unpacked {
    fn of(tools: &BootTools, arch: Arch, file: &Path, directory: &Path) -> Result<Self> {
        let input = [(file, "/in/file")];
        let run = |command: &[&str]| tools.run(command, &input, directory);
        let extension = file.extension().and_then(|extension| extension.to_str());
        let (medium, raw) = match extension {
            Some("efi") => {
                fs::copy(file, directory.join(KERNEL))
                    .with_context(|| format!("reading {}", file.display()))?;
                return Ok(Self { medium: Medium::Uki, file: file.to_owned() });
            }
            Some("iso") => (Medium::Iso, file.to_owned()),
            Some("raw") => (Medium::Disk, file.to_owned()),
            Some("qcow2" | "vmdk" | "vhdx") => {
                run(&["qemu-img", "convert", "-O", "raw", "/in/file", "/out/disk"])?;
                (Medium::Disk, directory.join("disk"))
            }
            _ => bail!("{} is none of *.raw, *.qcow2, *.vmdk, *.vhdx, *.iso and *.efi", file.display()),
        };
        let outputs = [(LOADER, format!("/out/{LOADER}")), (KERNEL, format!("/out/{KERNEL}"))];
        if medium == Medium::Iso {
            for (name, output) in outputs {
                let path = format!("/{DIRECTORY}/{name}");
                run(&["xorriso", "-osirrox", "on", "-indev", "/in/file", "-extract", &path, &output])?;
            }
        } else {
            let volume = format!("/in/disk@@{}", start(&ESP));
            for ((_, output), path) in outputs.iter().zip([arch.boot_loader(), "EFI/Linux/*.efi"]) {
                let path = format!("::/{path}");
                tools.run(&["mcopy", "-i", &volume, &path, output], &[(&raw, "/in/disk")], directory)?;
            }
        }
        Ok(Self { medium, file: raw })
    }
}

/// The offset of the first different byte.
fn first_difference(one: &Path, other: &Path) -> Result<Option<u64>> {
    let open = |path: &Path| File::open(path).with_context(|| format!("opening {}", path.display()));
    let (mut one, mut other) = (open(one)?, open(other)?);
    let (mut left, mut right) = (Vec::new(), Vec::new());
    let mut offset = 0;
    loop {
        for (file, buffer) in [(&mut one, &mut left), (&mut other, &mut right)] {
            buffer.clear();
            file.take(1 << 20).read_to_end(buffer)?;
        }
        if left != right {
            let same = left.iter().zip(&right).take_while(|(left, right)| left == right).count();
            return Ok(Some(offset + same as u64));
        }
        if left.is_empty() {
            return Ok(None);
        }
        offset += left.len() as u64;
    }
}

fn partition_at(offset: u64) -> &'static str {
    let partition = PARTITIONS.iter().rev().find(|partition| start(partition) <= offset);
    partition.map_or("the partition table or the boot loader for BIOS", |partition| partition.name)
}

/// The file at an offset of an ISO image.
fn file_at(tools: &BootTools, image: &Path, offset: u64) -> Result<String> {
    const BLOCK_LEN: u64 = 2048;
    let work = tempfile::tempdir()?;
    let command = ["xorriso", "-indev", "/in/file", "-find", "/", "-type", "f", "-exec", "report_lba"];
    let report = tools.run(&command, &[(image, "/in/file")], work.path())?;
    let files = report.lines().filter_map(|line| {
        let mut fields = line.strip_prefix("File data lba:")?.split(',').map(str::trim);
        let (first, blocks) = (fields.nth(1)?.parse::<u64>().ok()?, fields.next()?.parse::<u64>().ok()?);
        Some((first * BLOCK_LEN..(first + blocks) * BLOCK_LEN, fields.nth(1)?.to_owned()))
    });
    let found = files.filter(|(range, _)| range.contains(&offset)).map(|(_, name)| name).next();
    Ok(found.unwrap_or_else(|| "its directories".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_is_found_at_its_byte() {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, bytes: &[u8]| {
            fs::write(directory.path().join(name), bytes).unwrap();
            directory.path().join(name)
        };
        let mut bytes = vec![7; 3 << 20];
        let one = write("one", &bytes);
        assert_eq!(first_difference(&one, &write("same", &bytes)).unwrap(), None);
        assert_eq!(first_difference(&one, &write("short", &bytes[..100])).unwrap(), Some(100));
        bytes[2_500_000] = 8;
        assert_eq!(first_difference(&one, &write("altered", &bytes)).unwrap(), Some(2_500_000));
    }

    #[test]
    fn partitions_are_named_by_offset() {
        assert_eq!(partition_at(512), "the partition table or the boot loader for BIOS");
        assert_eq!(partition_at(start(&ESP)), "slipway-esp");
        assert_eq!(partition_at(u64::MAX), "slipway-data");
    }
}
