//! The description of a machine, a part of `lab.json`.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::QemuProgram;
use crate::{CableSpec, Mac};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Disk {
    /// The image: qcow2 if its name ends so, or else raw. Relative paths start at the machine's directory.
    pub path: PathBuf,
    #[serde(default)]
    pub read_only: bool,
    /// How to create the image if it does not exist.
    #[serde(default)]
    pub create: Option<Create>,
    #[serde(default)]
    pub device: DiskDevice,
    /// Firmware tries the devices with an index, the lowest first.
    #[serde(default)]
    pub boot_index: Option<u8>,
}

impl Disk {
    /// An existing image.
    pub fn existing(path: impl Into<PathBuf>) -> Self {
        Disk {
            path: path.into(),
            read_only: false,
            create: None,
            device: DiskDevice::default(),
            boot_index: None,
        }
    }

    /// An existing image that the machine cannot change.
    pub fn read_only(path: impl Into<PathBuf>) -> Self {
        Disk { read_only: true, ..Self::existing(path) }
    }

    /// An image that is created before the first start.
    pub fn created(path: impl Into<PathBuf>, create: Create) -> Self {
        Disk { create: Some(create), ..Self::existing(path) }
    }

    pub(crate) fn is_qcow2(&self) -> bool {
        is_qcow2(&self.path)
    }
}

pub(crate) fn is_qcow2(image: &Path) -> bool {
    image.extension().is_some_and(|extension| extension == "qcow2")
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Create {
    /// A sparse file.
    Blank { bytes: u64 },
    /// A copy of a raw image, with its holes. Some file systems share the other blocks.
    #[serde(rename_all = "kebab-case")]
    Copy {
        image: PathBuf,
        /// How much larger the disk is than the image.
        extra_bytes: u64,
    },
    /// A copy-on-write overlay of an image. Needs QEMU.
    #[serde(rename_all = "kebab-case")]
    Overlay {
        image: PathBuf,
        /// How much larger the disk is than the image.
        extra_bytes: u64,
    },
}

/// The device that the guest finds. Only QEMU has a choice.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DiskDevice {
    #[default]
    Virtio,
    Nvme,
    Ahci,
    Cd,
    UsbStick,
}

/// The model of the NIC. Only QEMU has a choice.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NicModel {
    #[default]
    Virtio,
    E1000e,
    Vmxnet3,
}

impl NicModel {
    /// Its driver in Linux.
    pub fn driver(self) -> &'static str {
        match self {
            Self::Virtio => "virtio_net",
            Self::E1000e => "e1000e",
            Self::Vmxnet3 => "vmxnet3",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Boot {
    /// The driver loads the kernel.
    Kernel {
        /// A User-mode Linux binary or a bzImage, as the driver requires.
        kernel: PathBuf,
        initramfs: PathBuf,
        /// The driver adds arguments of its own.
        cmdline: String,
    },
    /// The `BootLoader` of the lab selects initramfs and command line on the first disk. Needs User-mode Linux.
    Disk {
        kernel: PathBuf,
        /// Arguments in addition to those on the disk.
        cmdline: String,
    },
    /// Firmware loads a boot loader from the devices with a boot index. Needs QEMU.
    #[serde(rename_all = "kebab-case")]
    Firmware {
        firmware: Firmware,
        /// The NIC's index.
        #[serde(default)]
        network_boot_index: Option<u8>,
        /// UEFI HTTP boot in place of PXE.
        #[serde(default)]
        http_boot: bool,
        /// OEM strings of the SMBIOS tables.
        #[serde(default)]
        oem_strings: Vec<String>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Firmware {
    /// SeaBIOS.
    Bios {},
    /// OVMF.
    #[serde(rename_all = "kebab-case")]
    Uefi {
        code: PathBuf,
        /// Each machine gets a copy of these variables.
        variables: PathBuf,
        /// Whether `code` protects its variables by System Management Mode, as Secure Boot requires.
        secure_boot: bool,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct MachineSpec {
    /// Unique in its lab.
    pub name: String,
    pub boot: Boot,
    /// In the order in which the guest finds them.
    pub disks: Vec<Disk>,
    pub memory_mib: u32,
    pub mac: Mac,
    #[serde(default, rename = "card")]
    pub nic: NicModel,
    /// Has the USB NIC of a server's management controller: with a carrier, and connected to nothing. Needs QEMU.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub bmc: bool,
    /// Has a TPM 2.0. Needs QEMU and swtpm.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tpm: bool,
    /// Emulates this machine in place of the lab's driver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub emulator: Option<QemuProgram>,
    /// DHCP reserves it for the machine.
    pub address: IpAddr,
    /// Default: one, with `mac` and `address`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cables: Vec<CableSpec>,
    /// The machine's relative need for CPU time. With a weight, it is pinned to the host's least loaded CPU.
    // Other versions read the file of a running lab, and refuse unknown keys.
    #[serde(default, rename = "cpu")]
    pub weight: Option<u32>,
    /// Virtual CPUs. User-mode Linux has one.
    #[serde(default = "one")]
    pub vcpus: usize,
}

impl MachineSpec {
    pub(crate) fn cables(&self) -> Vec<CableSpec> {
        if self.cables.is_empty() {
            vec![CableSpec::plain(self.mac, self.address)]
        } else {
            self.cables.clone()
        }
    }
}

fn one() -> usize {
    1
}
