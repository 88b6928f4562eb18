//! Makes boot media from small files, and has other tools judge them.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test may fail where it stands")]

mod namespaces;
#[allow(dead_code, reason = "these tools run in the sandbox")]
mod reference_tools;

use std::fs;
use std::io::Cursor;
use std::path::{Path, PathBuf};

use fscommon::StreamSlice;
use image_format::boot_entries::DIRECTORY;
use image_format::disk::{self, ESP, SLOT_A};
use image_format::fat::Volume;
use image_format::kernel_name::{KernelName, KernelState};
use image_format::{Digest, bios, cpio, uki};
use images::emit::{
    Artifact as _, BiosLoader, BootFiles, BootTools, Kernel, Medium, SecureBootKey, Signatures, Uki,
};
use lab::QemuProgram;

use reference_tools::tools;

const CMDLINE: &str = "slipway.root=00 memmap=1M!0x6000000 console=ttyS0,115200";

struct Bench {
    tools: BootTools,
    dir: tempfile::TempDir,
}

impl Bench {
    fn new() -> Option<Self> {
        let tools = BootTools::new(tools("boot")?).with_helper(Path::new(env!("CARGO_BIN_EXE_slipway")));
        namespaces::allow_sandbox().then(|| Self { tools, dir: tempfile::tempdir().unwrap() })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn write(&self, name: &str, bytes: &[u8]) -> PathBuf {
        fs::write(self.path(name), bytes).unwrap();
        self.path(name)
    }

    /// systemd's stub is the kernel: ukify wants an EFI program.
    fn files(&self) -> BootFiles {
        let noise =
            |len: u32| (0..len).map(|at| (at.wrapping_mul(2_654_435_761) >> 24) as u8).collect::<Vec<_>>();
        let kernel = Kernel {
            image: self.tools.file("usr/lib/systemd/boot/efi/linuxx64.efi.stub"),
            microcode: Some(self.write("microcode", &noise(10_001))),
        };
        let initramfs = self.write("initramfs", &noise(1_000_002));
        let bios_loader = self.path("bios.img");
        BiosLoader { tools: &self.tools }.write(&bios_loader).unwrap();
        let uki = self.path("slipway.efi");
        Uki::new(&self.tools, &kernel, &initramfs, CMDLINE, "ID=slipway\n").unwrap().write(&uki).unwrap();
        BootFiles {
            arch: machine_config::Arch::X86_64,
            role: "worker".to_owned(),
            version: "1.0+ab".to_owned(),
            generation: 7,
            root: Digest::of(b"root"),
            cmdline: CMDLINE.to_owned(),
            slot: self.write("slot.img", &noise(5_000_000)),
            loader: self.tools.file("usr/lib/systemd/boot/efi/systemd-bootx64.efi"),
            bios_loader,
            kernel,
            initramfs,
            uki,
            release: None,
        }
    }

    fn make(&self, medium: Medium, to: &str) -> PathBuf {
        medium.publish(&self.files(), &self.tools, &self.path(to)).unwrap();
        self.path(to)
    }

    /// The output of a tool that must succeed on the files in `directory`.
    fn judge(&self, command: &[&str], directory: &Path) -> String {
        self.tools.run(command, &[], directory).unwrap_or_else(|error| panic!("{error:#}"))
    }
}

/// Copies part of a disk to a file.
fn extract(disk: &Path, partition: &disk::Partition, length: u64, to: &Path) {
    use std::io::{Read as _, Seek as _, SeekFrom};
    let mut disk = fs::File::open(disk).unwrap();
    disk.seek(SeekFrom::Start(disk::start(partition))).unwrap();
    std::io::copy(&mut disk.take(length), &mut fs::File::create(to).unwrap()).unwrap();
}

#[test]
fn reference_tools_accept_a_disk_image() {
    let Some(bench) = Bench::new() else { return };
    let out = bench.make(Medium::Disk, "out");
    let table = bench.judge(&["sfdisk", "--verify", "/out/disk.raw"], &out);
    assert!(table.contains("No errors detected"), "{table}");
    extract(&out.join("disk.raw"), &ESP, ESP.bytes, &out.join("esp"));
    bench.judge(&["fsck.vfat", "-n", "/out/esp"], &out);
    bench.judge(&["mcopy", "-i", "/out/esp", "::/EFI/Linux/slipway-0000000007.efi", "/out/kernel"], &out);
    assert!(fs::read(out.join("kernel")).unwrap() == fs::read(bench.path("slipway.efi")).unwrap());
    extract(&out.join("disk.raw"), &SLOT_A, 5_000_000, &out.join("slot"));
    assert!(fs::read(out.join("slot")).unwrap() == fs::read(bench.path("slot.img")).unwrap());
    bench.judge(&["qemu-img", "check", "/out/disk.qcow2"], &out);
    assert!(
        fs::metadata(out.join("disk.raw")).unwrap().len() < disk::start(&disk::META),
        "a reflash would overwrite data"
    );
    // The disks of VMs have all partitions, and the same system.
    bench.judge(&["qemu-img", "convert", "/out/disk.qcow2", "/out/whole.raw"], &out);
    let table = bench.judge(&["sfdisk", "--verify", "/out/whole.raw"], &out);
    assert!(table.contains("No errors detected") && table.contains("Using 6 out of"), "{table}");
    for (partition, length, name) in [(&ESP, ESP.bytes, "esp"), (&SLOT_A, 5_000_000, "slot")] {
        extract(&out.join("whole.raw"), partition, length, &out.join("part"));
        assert!(fs::read(out.join("part")).unwrap() == fs::read(out.join(name)).unwrap(), "{name}");
    }
    for (medium, format) in [(Medium::Vmdk, "vmdk"), (Medium::Vhdx, "vhdx")] {
        medium.publish(&bench.files(), &bench.tools, &out).unwrap();
        bench.judge(
            &["qemu-img", "compare", "-F", format, "/out/whole.raw", &format!("/out/disk.{format}")],
            &out,
        );
    }
    for medium in [Medium::Vhd, Medium::Gce] {
        medium.publish(&bench.files(), &bench.tools, &out).unwrap();
    }
    let size = |name: &str| fs::metadata(out.join(name)).unwrap().len();
    bench.judge(&["qemu-img", "compare", "-F", "vpc", "/out/whole.raw", "/out/disk.vhd"], &out);
    assert_eq!(size("disk.vhd") % (1 << 20), 512, "whole MiB and the footer");
    let unpack = "tar -xOzf disk.tar.gz disk.raw | cp --sparse=always /dev/stdin gce.raw";
    assert!(
        std::process::Command::new("sh").args(["-c", unpack]).current_dir(&out).status().unwrap().success()
    );
    bench.judge(&["qemu-img", "compare", "/out/whole.raw", "/out/gce.raw"], &out);
    assert_eq!(size("gce.raw") % (1 << 30), 0);
}

/// A unified kernel image that GRUB finds, but cannot start.
fn broken_kernel(title: &str) -> Vec<u8> {
    let os_release = format!("PRETTY_NAME=\"{title}\"\n");
    let sections: [(&str, &[u8]); 4] =
        [(".osrel", os_release.as_bytes()), (".cmdline", b""), (".linux", &[0; 9000]), (".initrd", b"")];
    uki::with_sections(&sections)
}

/// Adds a kernel to the disk as an upgrade does.
fn add_kernel(disk: &Path, generation: u64, state: KernelState, kernel: &[u8]) {
    let disk = fs::File::options().read(true).write(true).open(disk).unwrap();
    let start = disk::start(&ESP);
    let mut volume = Volume::open(StreamSlice::new(disk, start, start + ESP.bytes).unwrap()).unwrap();
    let name = KernelName { generation, state }.to_string();
    let file = bios::kernel_file(&mut Cursor::new(kernel)).unwrap();
    for (directory, name, contents) in
        [(DIRECTORY, name, kernel), (bios::DIRECTORY, bios::kernel_file_name(generation), &file[..])]
    {
        let mut entries = volume.list(directory).unwrap();
        entries.push(volume.store(contents).unwrap().named(&name));
        volume.replace(directory, &entries).unwrap();
    }
}

/// Boots until the BIOS has no other device. Returns the titles of the kernels that GRUB tries to start.
fn boot_by_bios(disk: &Path) -> Option<Vec<String>> {
    let qemu = QemuProgram::in_tree(&tools("qemu")?).unwrap();
    let drive = format!("file={},format=raw,if=virtio", disk.display());
    let output = qemu
        .command()
        .args(["-M", "q35,graphics=off", "-accel", "tcg", "-m", "256", "-nodefaults", "-display", "none"])
        .args(["-serial", "stdio", "-boot", "reboot-timeout=0", "-no-reboot", "-drive", &drive])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Some(titles_on_screen(&output.stdout))
}

/// SeaBIOS copies its screen to the serial port. At a timer tick it may move the cursor, even inside a word.
fn titles_on_screen(serial: &[u8]) -> Vec<String> {
    let mut terminal = vt100::Parser::new(25, 80, 0);
    terminal.process(serial);
    let screen = terminal.screen().contents();
    screen.lines().filter_map(|line| line.strip_prefix("Starting ")).map(str::to_owned).collect()
}

#[test]
fn cursor_movements_of_the_bios_change_no_title() {
    let serial = b"Starting ne\x1b[01;11H\x1b[01;12Hw\x1b[02;13H\rerror\r\nS\r\x1b[03;02Htarting old\r\n";
    assert_eq!(titles_on_screen(serial), ["new", "old"]);
}

#[test]
fn a_bios_starts_a_kernel_on_trial_twice_and_then_prefers_the_old_one() {
    let Some(bench) = Bench::new() else { return };
    let uki = bench.write("old.efi", &broken_kernel("old"));
    Medium::Disk.publish(&BootFiles { uki, ..bench.files() }, &bench.tools, &bench.path("out")).unwrap();
    let disk = bench.path("out").join("disk.raw");
    add_kernel(&disk, 8, KernelState::FIRST_TRIAL, &broken_kernel("new"));
    for expected in [["new", "old"], ["new", "old"], ["old", "new"]] {
        let Some(tried) = boot_by_bios(&disk) else { return };
        assert_eq!(tried, expected);
    }
}

#[test]
fn an_iso_image_has_boot_records_for_uefi_and_bios_and_the_files_of_the_medium() {
    let Some(bench) = Bench::new() else { return };
    let out = bench.make(Medium::Iso, "out");
    let command = [
        "xorriso",
        "-indev",
        "/out/worker.iso",
        "-report_el_torito",
        "plain",
        "-report_system_area",
        "plain",
    ];
    let report = bench.judge(&command, &out);
    for expected in ["Volume id    : 'SLIPWAY'", "1  BIOS  y", "2  UEFI  y", "MBR isohybrid"] {
        assert!(report.contains(expected), "{expected} in {report}");
    }
    let command = ["xorriso", "-osirrox", "on", "-indev", "/out/worker.iso", "-extract", "/", "/out/files"];
    bench.judge(&command, &out);
    for name in ["slot.img", "slipway.efi"] {
        let found = fs::read(out.join("files/slipway").join(name)).unwrap();
        assert!(found == fs::read(bench.path(name)).unwrap(), "{name}");
    }
    bench.judge(&["fsck.vfat", "-n", "/out/files/boot/esp.img"], &out);
}

#[test]
fn a_unified_kernel_image_has_the_command_line_and_its_signature_verifies() {
    let Some(bench) = Bench::new() else { return };
    let files = bench.files();
    let sections = bench.judge(&["ukify", "inspect", "/out/slipway.efi"], bench.dir.path());
    assert!(sections.contains(CMDLINE), "{sections}");

    let keys = bench.path("keys");
    fs::create_dir(&keys).unwrap();
    let key = SecureBootKey::create(&bench.tools, &keys).unwrap();
    let sign = |name: &str| {
        let signed = Signatures::Key(key.clone()).apply(&bench.tools, &files.uki, name, &keys).unwrap();
        fs::read(signed).unwrap()
    };
    let signed = sign("signed.efi");
    assert!(signed == sign("again.efi"), "equal files give equal signatures");
    let verify = ["sbverify", "--cert", "/out/secure-boot.crt", "/out/signed.efi"];
    assert!(bench.judge(&verify, &keys).contains("Signature verification OK"));
    let der = fs::read(keys.join("secure-boot.cer")).unwrap();
    let enrolled = fs::read(keys.join("db.auth")).unwrap();
    assert!(der.starts_with(&[0x30, 0x82]) && enrolled.ends_with(&der), "the same certificate, as DER");

    // The signature does not count when somebody else compares a build with the published file.
    let published = Signatures::Of(keys.clone());
    assert!(published.apply(&bench.tools, &files.uki, "signed.efi", &keys).is_ok());
    let mut altered = signed;
    altered[500_000] ^= 1;
    fs::write(keys.join("signed.efi"), altered).unwrap();
    assert!(bench.tools.run(&verify, &[], &keys).is_err());
    let error = published.apply(&bench.tools, &files.uki, "signed.efi", &keys).unwrap_err();
    assert_eq!(error.to_string(), "signed.efi differs in section .initrd");
}

#[test]
fn xorriso_reads_the_config_for_a_cd_drive() {
    let Some(bench) = Bench::new() else { return };
    let envelope = vec![b'x'; 5000];
    bench.write("config.iso", &cluster::config_disk::iso("w1", &envelope).unwrap());
    let extract =
        "xorriso -abort_on WARNING -osirrox on -indev /out/config.iso -pvd_info -extract / /out/files";
    let report = bench.judge(&extract.split(' ').collect::<Vec<_>>(), bench.dir.path());
    assert!(report.contains("CIDATA"), "{report}");
    assert_eq!(fs::read(bench.path("files/USER_DATA")).unwrap(), envelope);
}

#[test]
fn equal_files_give_equal_media() {
    let (Some(one), Some(other)) = (Bench::new(), Bench::new()) else { return };
    for medium in [Medium::Disk, Medium::Iso, Medium::Pxe, Medium::Uki] {
        let (one, other) = (one.make(medium, "out"), other.make(medium, "a/longer/path"));
        let (one, other) = (contents(&one), contents(&other));
        assert!(!one.is_empty());
        for ((name, one), (other_name, other)) in one.iter().zip(&other) {
            assert!(name == other_name && one == other, "{name} differs");
        }
        assert_eq!(one.len(), other.len());
    }
}

/// Digests of all files below `directory`, by path.
fn contents(directory: &Path) -> Vec<(String, Digest)> {
    let mut found = Vec::new();
    for entry in walkdir::WalkDir::new(directory).sort_by_file_name() {
        let entry = entry.unwrap();
        // disk.qcow2 has the same contents.
        if entry.file_type().is_file() && entry.file_name() != "disk.raw" {
            let name = entry.path().strip_prefix(directory).unwrap().display().to_string();
            found.push((name, Digest::of(&fs::read(entry.path()).unwrap())));
        }
    }
    found
}

/// iPXE from before May 2021 joins no files with UEFI, and adds no directories to them.
#[test]
fn a_network_boot_needs_no_recent_ipxe() {
    let Some(bench) = Bench::new() else { return };
    let out = bench.make(Medium::Pxe, "out").join("pxe");
    let script = fs::read_to_string(out.join("boot.ipxe")).unwrap();
    let lines: Vec<&str> = script.lines().filter(|line| !line.starts_with("# ")).collect();
    let ["#!ipxe", kernel, "initrd initrd.img", "boot"] = lines[..] else { panic!("{script}") };
    assert!(kernel.starts_with("kernel vmlinuz initrd=initrd.img slipway.root="), "{kernel}");
    assert!(out.join("vmlinuz").is_file());

    let initrd = fs::read(out.join("initrd.img")).unwrap();
    let (microcode, initramfs) = (bench.path("microcode"), bench.path("initramfs"));
    let mut rest = &initrd[..];
    for file in [microcode, initramfs] {
        let file = fs::read(file).unwrap();
        assert!(rest.starts_with(&file));
        rest = &rest[file.len().next_multiple_of(4)..];
    }
    let medium = cpio::read(rest).unwrap();
    let names: Vec<String> = medium.iter().map(|(path, _)| path.to_string()).collect();
    let expected =
        ["/", "/medium", "/medium/bios.img", "/medium/loader.efi", "/medium/slipway.efi", "/medium/slot.img"];
    assert_eq!(names, expected);
}
