//! Recognises the program that sent a DHCP request, and the boot file that it can run.

use machine_config::Arch;
use serde::Serialize;

/// The script that iPXE runs.
pub(crate) const SCRIPT: &str = "boot.ipxe";

/// The builds of iPXE. BIOS loads one by TFTP, and UEFI by TFTP or HTTP.
pub(crate) const LOADERS: [&str; 5] =
    [BIOS_LOADER, UEFI_LOADER, BIOS_LOADER_WITH_DRIVERS, UEFI_LOADER_WITH_DRIVERS, ARM64_LOADER];
const BIOS_LOADER: &str = "undionly.kpxe";
const UEFI_LOADER: &str = "snponly.efi";
const BIOS_LOADER_WITH_DRIVERS: &str = "ipxe.pxe";
const UEFI_LOADER_WITH_DRIVERS: &str = "ipxe.efi";
/// Debian has no other build.
const ARM64_LOADER: &str = "ipxe-arm64.efi";

/// The drivers of NICs that iPXE uses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Drivers {
    /// They have just loaded iPXE, so they work with the NIC.
    #[default]
    OfFirmware,
    /// They hang on several NICs of Dell, HPE and Broadcom, but help where those of the firmware are slow or defective.
    OfIpxe,
}

/// A program that boots from the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Firmware {
    Bios,
    UefiPxe,
    UefiHttp,
    Ipxe,
}

/// Why a client that wants to boot gets no reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("firmware architecture {0} is not supported: images are for x86-64 and arm64")]
pub struct UnknownArchitecture(pub u16);

/// By option 93.
pub(crate) fn arch(number: Option<u16>) -> Arch {
    if matches!(number, Some(11 | 19)) { Arch::Arm64 } else { Arch::X86_64 }
}

impl Firmware {
    /// `class`, `user_class` and `architecture` are options 60, 77 and 93. Returns `None` for a client that does not boot
    /// from the network.
    pub(crate) fn of(
        class: &[u8],
        user_class: &[u8],
        architecture: Option<u16>,
    ) -> Option<Result<Self, UnknownArchitecture>> {
        let is_http = class.starts_with(b"HTTPClient");
        if !is_http && !class.starts_with(b"PXEClient") {
            return None;
        }
        // RFC 3004 puts a length before each class, iPXE does not.
        if user_class.windows(4).any(|part| part == b"iPXE") {
            return Some(Ok(Self::Ipxe));
        }
        // Both 7 and 9 mean x86-64: the registry and RFC 4578 disagree.
        Some(match (architecture.unwrap_or(0), is_http) {
            (0, false) => Ok(Self::Bios),
            (7 | 9 | 11, false) => Ok(Self::UefiPxe),
            (16 | 19, true) => Ok(Self::UefiHttp),
            (other, _) => Err(UnknownArchitecture(other)),
        })
    }

    /// The option 60 that the firmware expects in a reply.
    pub(crate) fn class(self) -> &'static str {
        if self == Self::UefiHttp { "HTTPClient" } else { "PXEClient" }
    }

    pub(crate) fn loader(self, drivers: Drivers, arch: Arch) -> &'static str {
        match (self, drivers) {
            (Self::UefiPxe | Self::UefiHttp, _) if arch == Arch::Arm64 => ARM64_LOADER,
            (Self::Bios, Drivers::OfFirmware) => BIOS_LOADER,
            (Self::Bios, Drivers::OfIpxe) => BIOS_LOADER_WITH_DRIVERS,
            (Self::UefiPxe | Self::UefiHttp, Drivers::OfFirmware) => UEFI_LOADER,
            (Self::UefiPxe | Self::UefiHttp, Drivers::OfIpxe) => UEFI_LOADER_WITH_DRIVERS,
            (Self::Ipxe, _) => SCRIPT,
        }
    }

    pub(crate) fn uses_http(self) -> bool {
        matches!(self, Self::UefiHttp | Self::Ipxe)
    }

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Bios => "BIOS",
            Self::UefiPxe => "UEFI PXE",
            Self::UefiHttp => "UEFI HTTP boot",
            Self::Ipxe => "iPXE",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_firmware_gets_a_file_that_it_can_run() {
        let pxe = b"PXEClient:Arch:00007:UNDI:003001";
        let loader = |class: &[u8], user: &[u8], architecture| {
            Firmware::of(class, user, architecture)
                .unwrap()
                .map(|found| found.loader(Drivers::default(), Arch::X86_64))
        };
        assert_eq!(loader(b"PXEClient:Arch:00000:UNDI:002001", b"", Some(0)), Ok("undionly.kpxe"));
        assert_eq!(loader(pxe, b"", Some(7)), Ok("snponly.efi"));
        assert_eq!(loader(b"HTTPClient:Arch:00016:UNDI:003001", b"", Some(16)), Ok("snponly.efi"));
        assert_eq!(loader(pxe, b"iPXE", Some(7)), Ok("boot.ipxe"));
        assert_eq!(loader(pxe, b"\x04iPXE", Some(7)), Ok("boot.ipxe"));
        assert_eq!(loader(pxe, b"", Some(10)), Err(UnknownArchitecture(10)));
        assert_eq!(Firmware::of(b"udhcp 1.36", b"", None), None);
    }
}
