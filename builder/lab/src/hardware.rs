//! The hardware of a lab's machines, and how they boot: by firmware, as real machines do, or faster without.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use lab::{Accelerator, Boot, Create, Disk, DiskDevice, DriverSpec, Firmware, NicModel, QemuProgram};
use machine_config::platform::Platform;
use machine_config::{Arch, RoleName};

use crate::artifacts::Artifacts;
use crate::driver;

/// Size of a blank disk, and the free space of a disk with an image. The files are sparse.
const DISK_BYTES: u64 = 8 << 30;
/// systemd-stub(7) adds the value of this SMBIOS string to the kernel's command line.
const KERNEL_ARGUMENTS: &str = "io.systemd.stub.kernel-cmdline-extra=";

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Medium {
    /// Disk image, written to a larger disk
    Disk,
    /// ISO image as a CD, with a blank disk
    Iso,
    /// ISO image as a USB stick, with a blank disk
    Usb,
    /// PXE boot from `slipway serve`, with a blank disk
    Pxe,
    /// UEFI HTTP boot from `slipway serve`, with a blank disk
    Http,
}

impl Medium {
    fn is_network(self) -> bool {
        matches!(self, Self::Pxe | Self::Http)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum FirmwareKind {
    Uefi,
    Bios,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum DiskBus {
    Virtio,
    Nvme,
    Ahci,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Nic {
    Virtio,
    E1000e,
    Vmxnet3,
}

#[derive(Debug, Clone, Default, clap::Args)]
pub struct HardwareArgs {
    /// Boot this kind of image through firmware, as real machines do. User-mode Linux can only boot disks, with the
    /// lab acting as the firmware. Default: load the kernel directly
    #[arg(long, value_enum, value_name = "IMAGE")]
    boot: Option<Medium>,
    /// Firmware. Default: uefi
    #[arg(long, value_enum, requires = "boot")]
    firmware: Option<FirmwareKind>,
    /// Enable Secure Boot, trusting only the key from `slipway keys secure-boot`
    #[arg(long, requires = "boot")]
    secure_boot: bool,
    /// Bus of the disks. Default: virtio
    #[arg(long, value_enum, value_name = "BUS")]
    disk_bus: Option<DiskBus>,
    /// Model of the NICs. Default: virtio
    #[arg(long, value_enum, value_name = "MODEL")]
    nic: Option<Nic>,
    /// Add the USB NIC of a server's management controller (BMC). Its link is up, but it reaches no network
    #[arg(long)]
    pub bmc: bool,
    /// Attach no config disks, so that the machines wait for `slipway cluster apply --enrol`
    #[arg(long, requires = "no_wait")]
    no_config: bool,
    /// Add a TPM 2.0. Needs the program swtpm
    #[arg(long, requires = "boot")]
    pub tpm: bool,
    /// Directory with the UEFI firmware files OVMF_CODE_4M.fd and OVMF_VARS_4M.fd. Default: the firmware that comes
    /// with QEMU
    #[arg(long, value_name = "DIR", requires = "boot")]
    ovmf: Option<PathBuf>,
}

/// How a machine boots, and its disks.
pub type Start = (Boot, Vec<Disk>);

impl HardwareArgs {
    pub fn from_disks() -> Self {
        Self { boot: Some(Medium::Disk), ..Self::default() }
    }

    /// The kind of driver that the options need, unless `named` is another.
    pub fn driver(&self, named: Option<driver::Kind>) -> Result<Option<driver::Kind>> {
        let needs_qemu = !matches!(self.boot, None | Some(Medium::Disk))
            || self.firmware.is_some()
            || self.secure_boot
            || self.disk_bus.is_some()
            || self.nic.is_some()
            || self.bmc
            || self.tpm
            || self.ovmf.is_some();
        match named {
            Some(driver::Kind::Uml) if needs_qemu => {
                bail!(
                    "--driver uml boots disks only, and has no other options for hardware: use --driver qemu"
                )
            }
            None if needs_qemu => Ok(Some(driver::Kind::Qemu)),
            other => Ok(other),
        }
    }

    /// Fails unless `program` has all that these options need.
    pub fn check(&self, program: &QemuProgram) -> Result<()> {
        program.check()?;
        if self.boot.is_some() && self.firmware != Some(FirmwareKind::Bios) {
            self.ovmf(program)?;
        }
        Ok(())
    }

    /// Whether machines boot from a medium of their role.
    pub fn needs_media(&self) -> bool {
        self.boot.is_some()
    }

    pub fn nic(&self) -> NicModel {
        match self.nic {
            None | Some(Nic::Virtio) => NicModel::Virtio,
            Some(Nic::E1000e) => NicModel::E1000e,
            Some(Nic::Vmxnet3) => NicModel::Vmxnet3,
        }
    }

    /// Describes how a machine of `role` boots. The first of `own_disks` replaces the machine's new disk.
    pub fn start(
        &self,
        driver: &DriverSpec,
        role: &RoleName,
        artifacts: Artifacts,
        own_disks: &[PathBuf],
        kernel_arguments: &str,
    ) -> Result<Start> {
        let needs_pc = self.firmware == Some(FirmwareKind::Bios)
            || self.disk_bus == Some(DiskBus::Ahci)
            || self.tpm
            || self.ovmf.is_some();
        if needs_pc && artifacts.arch == Arch::Arm64 {
            bail!("the arm64 machines of labs have no BIOS, AHCI, TPM or OVMF: leave that option out");
        }
        let takes_arguments =
            self.firmware != Some(FirmwareKind::Bios) && !self.boot.is_some_and(Medium::is_network);
        if !takes_arguments
            && [&artifacts.cmdline, kernel_arguments].iter().any(|it| Platform::from_cmdline(it).is_some())
        {
            bail!(
                "labs boot machines with a `platform` neither by BIOS nor over the network: they would not find the lab's metadata"
            );
        }
        let own_disk = own_disks.first().map(PathBuf::as_path);
        let mut kernel_arguments = kernel_arguments.to_owned();
        if let DriverSpec::Qemu { accelerator: Accelerator::Tcg, .. } = driver {
            // An emulated CPU leaks nothing, and page table isolation empties the emulator's TLB at each system call.
            kernel_arguments.push_str(" mitigations=off");
        }
        let (boot, mut disks) = match (driver, self.boot) {
            (DriverSpec::Qemu { program, .. }, Some(medium)) => {
                let firmware = self.firmware(program, medium)?;
                let disks = boot_disks(medium, &firmware, role, &artifacts, own_disk)?;
                // A network boot seals the TPM's key for a disk boot without further arguments.
                let is_sealed = self.tpm && medium.is_network();
                let oem_strings =
                    Vec::from_iter((!is_sealed).then(|| format!("{KERNEL_ARGUMENTS}{kernel_arguments}")));
                // After the disks, so that an installed machine boots from one.
                let network_boot_index = medium.is_network().then_some(u8::try_from(own_disks.len().max(1))?);
                let http_boot = medium == Medium::Http;
                (Boot::Firmware { firmware, network_boot_index, http_boot, oem_strings }, disks)
            }
            (DriverSpec::Uml {}, Some(_)) => from_disk(role, artifacts, own_disk, kernel_arguments)?,
            (_, None) => without_firmware(driver, role, artifacts, own_disk, &kernel_arguments)?,
        };
        let device = match self.disk_bus {
            None | Some(DiskBus::Virtio) => DiskDevice::Virtio,
            Some(DiskBus::Nvme) => DiskDevice::Nvme,
            Some(DiskBus::Ahci) => DiskDevice::Ahci,
        };
        disks.extend(own_disks.iter().skip(1).map(|path| further_disk(driver, path)));
        if !matches!(self.boot, Some(Medium::Iso | Medium::Usb)) && matches!(boot, Boot::Firmware { .. }) {
            // For a mirror. OVMF drops the boot entries of disks without an index.
            disks.iter_mut().zip(0..).for_each(|(disk, index)| disk.boot_index = Some(index));
        }
        if !self.no_config && !self.boot.is_some_and(Medium::is_network) {
            disks.push(Disk::read_only(crate::setup::CONFIG_DISK));
        }
        for disk in disks.iter_mut().filter(|disk| disk.device == DiskDevice::default()) {
            disk.device = device;
        }
        Ok((boot, disks))
    }

    /// The code of the UEFI firmware, and the template of its variables.
    fn ovmf(&self, program: &QemuProgram) -> Result<[PathBuf; 2]> {
        let Some(directory) = &self.ovmf else { return Ok(program.ovmf(self.secure_boot)?) };
        let directory = std::path::absolute(directory)?;
        let code = if self.secure_boot { "OVMF_CODE_4M.secboot.fd" } else { "OVMF_CODE_4M.fd" };
        let files = [code, "OVMF_VARS_4M.fd"].map(|name| directory.join(name));
        match files.iter().find(|file| !file.is_file()) {
            Some(missing) => bail!("{} does not exist", missing.display()),
            None => Ok(files),
        }
    }

    fn firmware(&self, program: &QemuProgram, medium: Medium) -> Result<Firmware> {
        match self.firmware {
            Some(FirmwareKind::Bios) if medium == Medium::Http => {
                bail!("HTTP boot needs UEFI: use --boot pxe with --firmware bios")
            }
            Some(FirmwareKind::Bios) if self.secure_boot => bail!("--secure-boot needs --firmware uefi"),
            Some(FirmwareKind::Bios) => Ok(Firmware::Bios {}),
            None | Some(FirmwareKind::Uefi) => {
                let [code, variables] = self.ovmf(program)?;
                Ok(Firmware::Uefi { code, variables, secure_boot: self.secure_boot })
            }
        }
    }
}

/// The disks that a machine boots from by firmware.
fn boot_disks(
    medium: Medium,
    firmware: &Firmware,
    role: &RoleName,
    artifacts: &Artifacts,
    own_disk: Option<&Path>,
) -> Result<Vec<Disk>> {
    let image = |name: &str, artifact: &str| {
        let path = artifacts.directory.join(name);
        check_exists(&path, &format!("{role} --artifact {artifact}{}", artifacts.arch.option()))
            .map(|()| path)
    };
    let mut disks = match (medium, own_disk) {
        (Medium::Disk, Some(path)) => vec![Disk::existing(path)],
        (Medium::Disk, None) => {
            let image = image("disk.qcow2", "disk")?;
            vec![Disk::created("disk.qcow2", Create::Overlay { image, extra_bytes: DISK_BYTES })]
        }
        (Medium::Iso | Medium::Usb, _) => {
            let device = if medium == Medium::Iso { DiskDevice::Cd } else { DiskDevice::UsbStick };
            let image = image(&format!("{}.iso", artifacts.arch.qualify(role)), "iso")?;
            vec![data_disk(own_disk), Disk { device, ..Disk::read_only(image) }]
        }
        (Medium::Pxe | Medium::Http, _) => {
            image("pxe/boot.ipxe", "pxe")?;
            vec![data_disk(own_disk)]
        }
    };
    // The disk comes first, so that an installed machine boots from it. UEFI tries removable media before disks, as on real
    // machines: an installation adds a boot entry for the disk.
    let is_bios = *firmware == Firmware::Bios {};
    let has_own_order = !is_bios && matches!(medium, Medium::Iso | Medium::Usb);
    // SeaBIOS tries only one hard disk, and a USB stick is one.
    let skip = usize::from(is_bios && medium == Medium::Usb);
    for (index, disk) in (0..).zip(disks.iter_mut().skip(skip)).filter(|_| !has_own_order) {
        disk.boot_index = Some(index);
    }
    Ok(disks)
}

/// The lab's boot loader selects an entry on the disk, and User-mode Linux runs it with the lab's kernel.
fn from_disk(
    role: &RoleName,
    artifacts: Artifacts,
    own_disk: Option<&Path>,
    kernel_arguments: String,
) -> Result<Start> {
    let kernel = artifacts.uml_kernel;
    check_exists(&kernel, "--component kernel-um")?;
    let disk = match own_disk {
        Some(path) => Disk::existing(path),
        None => {
            let image = artifacts.directory.join("disk.raw");
            check_exists(&image, &format!("{role} --artifact disk"))?;
            Disk::created("disk.raw", Create::Copy { image, extra_bytes: DISK_BYTES })
        }
    };
    Ok((Boot::Disk { kernel, cmdline: kernel_arguments }, vec![disk]))
}

/// The driver loads the kernel, which finds the slot on a disk of its own.
fn without_firmware(
    driver: &DriverSpec,
    role: &RoleName,
    artifacts: Artifacts,
    own_disk: Option<&Path>,
    kernel_arguments: &str,
) -> Result<Start> {
    let (kernel, component) = match driver {
        DriverSpec::Uml {} => (artifacts.uml_kernel, "kernel-um"),
        DriverSpec::Qemu { .. } => (artifacts.kernel, "kernel"),
    };
    check_exists(&kernel, &format!("--component {component}"))?;
    for file in [&artifacts.initramfs, &artifacts.slot] {
        check_exists(file, role.as_str())?;
    }
    let cmdline = format!("{} {kernel_arguments}", artifacts.cmdline);
    let boot = Boot::Kernel { kernel, initramfs: artifacts.initramfs, cmdline };
    Ok((boot, vec![Disk::read_only(artifacts.slot), data_disk(own_disk)]))
}

/// Under QEMU, an ISO image is a CD.
fn further_disk(driver: &DriverSpec, path: &Path) -> Disk {
    if matches!(driver, DriverSpec::Qemu { .. })
        && path.extension().is_some_and(|extension| extension == "iso")
    {
        return Disk { device: DiskDevice::Cd, ..Disk::read_only(path) };
    }
    Disk::existing(path)
}

/// The disk for STATE and DATA, or for an installation.
fn data_disk(own: Option<&Path>) -> Disk {
    match own {
        Some(path) => Disk::existing(path),
        None => Disk::created("data.img", Create::Blank { bytes: DISK_BYTES }),
    }
}

/// Memory for files from the network: iPXE has them twice, and so has the kernel while it unpacks them.
const NETWORK_MIB: u32 = 1024;

/// A machine copies its medium only if 256 MiB stay free, which is more than a load balancer needs otherwise.
const BESIDE_MEDIUM_MIB: u32 = 128;

/// In a machine of 256 MiB, OVMF has too little memory for the initramfs.
const UEFI_MIB: u32 = 128;

/// MiB that a machine needs for its boot, in addition to those of its services.
pub fn boot_mib(start: &Start) -> u32 {
    let has_uefi = matches!(&start.0, Boot::Firmware { firmware: Firmware::Uefi { .. }, .. });
    medium_mib(start) + if has_uefi { UEFI_MIB } else { 0 }
}

/// MiB that a machine needs for the copy of its medium.
fn medium_mib((boot, disks): &Start) -> u32 {
    if matches!(boot, Boot::Firmware { network_boot_index: Some(_), .. }) {
        return NETWORK_MIB;
    }
    let media = disks.iter().filter(|disk| matches!(disk.device, DiskDevice::Cd | DiskDevice::UsbStick));
    let bytes: u64 = media.filter_map(|disk| disk.path.metadata().ok()).map(|file| file.len()).sum();
    match u32::try_from(bytes >> 20).unwrap_or(u32::MAX) {
        0 => 0,
        medium => medium.saturating_add(BESIDE_MEDIUM_MIB),
    }
}

/// `build` are the arguments of `slipway build` that make the file.
fn check_exists(file: &Path, build: &str) -> Result<()> {
    if !file.is_file() {
        bail!("{} does not exist (build it with: slipway build {build})", file.display());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Images and firmware of a role `lb`, without content.
    fn scene(images: &[&str]) -> (tempfile::TempDir, Artifacts, DriverSpec) {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        std::fs::create_dir_all(path("usr/share/OVMF")).unwrap();
        std::fs::create_dir_all(path("pxe")).unwrap();
        for name in images.iter().chain(&["usr/share/OVMF/OVMF_CODE_4M.fd", "usr/share/OVMF/OVMF_VARS_4M.fd"])
        {
            std::fs::write(path(name), "").unwrap();
        }
        let artifacts = Artifacts {
            arch: Arch::X86_64,
            directory: path(""),
            slot: path("slot.img"),
            initramfs: path("initramfs"),
            kernel: path("vmlinuz"),
            uml_kernel: path("linux"),
            cmdline: "slipway.root=ab".to_owned(),
        };
        let program = QemuProgram { is_arm64: false, program: path("qemu"), tree: Some(path("")) };
        (directory, artifacts, DriverSpec::Qemu { program, accelerator: Accelerator::Tcg })
    }

    fn start(boot: Medium, firmware: FirmwareKind, images: &[&str]) -> Result<Start> {
        let (_directory, artifacts, driver) = scene(images);
        let args = HardwareArgs {
            boot: Some(boot),
            firmware: Some(firmware),
            secure_boot: false,
            disk_bus: Some(DiskBus::Nvme),
            ..HardwareArgs::default()
        };
        args.start(&driver, &"lb".parse().unwrap(), artifacts, &[], "a=b")
    }

    fn order(start: &Start) -> Vec<(DiskDevice, Option<u8>)> {
        start.1.iter().map(|disk| (disk.device, disk.boot_index)).collect()
    }

    #[test]
    fn uefi_uses_its_own_boot_order_and_a_bios_prefers_the_disk() {
        let config = (DiskDevice::Nvme, None);
        let uefi = start(Medium::Usb, FirmwareKind::Uefi, &["lb.iso"]).unwrap();
        assert_eq!(order(&uefi), [(DiskDevice::Nvme, None), (DiskDevice::UsbStick, None), config]);
        let bios = start(Medium::Iso, FirmwareKind::Bios, &["lb.iso"]).unwrap();
        assert_eq!(order(&bios), [(DiskDevice::Nvme, Some(0)), (DiskDevice::Cd, Some(1)), config]);
        let stick = start(Medium::Usb, FirmwareKind::Bios, &["lb.iso"]).unwrap();
        assert_eq!(order(&stick), [(DiskDevice::Nvme, None), (DiskDevice::UsbStick, Some(0)), config]);
        let disk = start(Medium::Disk, FirmwareKind::Bios, &["disk.qcow2"]).unwrap();
        assert_eq!(order(&disk), [(DiskDevice::Nvme, Some(0)), config]);
    }

    #[test]
    fn a_machine_boots_from_an_overlay_of_the_disk_image_with_the_labs_kernel_arguments() {
        let (boot, disks) = start(Medium::Disk, FirmwareKind::Uefi, &["disk.qcow2"]).unwrap();
        assert!(
            matches!(&disks[0].create, Some(Create::Overlay { image, .. }) if image.ends_with("disk.qcow2"))
        );
        let Boot::Firmware { oem_strings, .. } = boot else { panic!("{boot:?}") };
        assert_eq!(oem_strings, ["io.systemd.stub.kernel-cmdline-extra=a=b mitigations=off"]);
    }

    #[test]
    fn user_mode_linux_boots_from_a_copy_of_the_disk_image() {
        let (_directory, artifacts, _) = scene(&["disk.raw", "linux"]);
        let args = HardwareArgs { boot: Some(Medium::Disk), ..HardwareArgs::default() };
        let role = "lb".parse().unwrap();
        let (boot, disks) = args.start(&DriverSpec::Uml {}, &role, artifacts, &[], "a=b").unwrap();
        assert!(matches!(&boot, Boot::Disk { cmdline, .. } if cmdline == "a=b"), "{boot:?}");
        assert!(matches!(&disks[0].create, Some(Create::Copy { image, .. }) if image.ends_with("disk.raw")));
        assert_eq!((disks.len(), disks[1].read_only), (2, true));
    }

    #[test]
    fn a_machine_that_boots_from_the_network_has_no_config_disk() {
        let (boot, disks) = start(Medium::Http, FirmwareKind::Uefi, &["pxe/boot.ipxe"]).unwrap();
        assert!(matches!(boot, Boot::Firmware { network_boot_index: Some(1), http_boot: true, .. }));
        assert_eq!(disks.len(), 1);
        assert!(start(Medium::Http, FirmwareKind::Bios, &["pxe/boot.ipxe"]).is_err());
    }

    #[test]
    fn the_error_for_a_missing_image_names_the_build_command() {
        for (medium, command) in [
            (Medium::Disk, "slipway build lb --artifact disk"),
            (Medium::Iso, "slipway build lb --artifact iso"),
        ] {
            let error = start(medium, FirmwareKind::Uefi, &[]).unwrap_err().to_string();
            assert!(error.contains(command), "{error}");
        }
    }

    #[test]
    fn options_for_hardware_choose_qemu() {
        let args = HardwareArgs { nic: Some(Nic::E1000e), ..HardwareArgs::default() };
        assert_eq!(args.driver(None).unwrap(), Some(driver::Kind::Qemu));
        assert!(args.driver(Some(driver::Kind::Uml)).is_err());
        let disk = HardwareArgs { boot: Some(Medium::Disk), ..HardwareArgs::default() };
        for args in [disk, HardwareArgs::default()] {
            assert_eq!(args.driver(None).unwrap(), None);
            assert_eq!(args.driver(Some(driver::Kind::Uml)).unwrap(), Some(driver::Kind::Uml));
        }
    }
}
