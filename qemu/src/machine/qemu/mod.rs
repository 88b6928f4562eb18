//! The driver for QEMU.
//!
//! The power button is ctrl-alt-del on the keyboard, as under User-mode Linux, so guests need one way to shut down.

mod hardware;
mod program;
#[cfg(target_os = "linux")]
mod tpm;

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::driver::{Driver, Invocation, Pending};
use super::place::Place;
use super::power::Abilities;
use super::qmp;
use super::spec::{Boot, Create, Firmware, MachineSpec, is_qcow2};
use crate::Framing;
use crate::error::{Doing, Error, Result, on};
pub use program::QemuProgram;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Accelerator {
    Kvm,
    /// Software emulation: takes 18 times the CPU time.
    Tcg,
}

#[derive(Debug)]
pub(crate) struct Qemu {
    pub(crate) program: QemuProgram,
    pub(crate) accelerator: Accelerator,
}

impl Driver for Qemu {
    fn framing(&self) -> Framing {
        Framing::Stream
    }

    fn abilities(&self) -> Abilities {
        Abilities { reset_in_place: true }
    }

    fn prepare(&self, spec: &MachineSpec, place: &Place) -> Result<()> {
        place.prepare(spec)?;
        for disk in &spec.disks {
            let path = place.disk(disk);
            if let Some(Create::Overlay { image, extra_bytes }) = &disk.create
                && !path.exists()
            {
                self.create_overlay(&path, image, *extra_bytes)?;
            }
        }
        let own = place.uefi_variables();
        if let Boot::Firmware { firmware: Firmware::Uefi { variables, .. }, .. } = &spec.boot
            && !own.exists()
        {
            // Not `fs::copy`, which also copies that the file is read-only.
            let content = fs::read(variables).doing(on("reading", variables))?;
            fs::write(&own, content).doing(on("writing", &own))?;
        }
        Ok(())
    }

    fn invocation(&self, spec: &MachineSpec, place: &Place) -> Result<Invocation> {
        let mut arguments = self.program.arguments();
        let mut add = |words: &[&str]| arguments.extend(words.iter().map(OsString::from));
        add(&["-nodefaults", "-no-user-config", "-display", "none"]);
        add(&["-name", &spec.name, "-m", &spec.memory_mib.to_string(), "-smp", &spec.vcpus.to_string()]);
        match self.accelerator {
            // Newer models have pointer authentication, which is slow to emulate. A node overflows a translation buffer
            // of 256 MiB.
            _ if self.program.is_arm64 => {
                add(&["-accel", "tcg,thread=multi", "-cpu", "cortex-a72"]);
                add(&["-device", "virtio-keyboard-pci", "-device", "virtio-scsi-pci"]);
            }
            Accelerator::Kvm => add(&["-accel", "kvm", "-cpu", "host"]),
            // Go programs are 10 % faster without AVX, and dm-verity needs the SHA instructions. The default translation
            // buffer has 1 GiB, but a control plane uses 78 MB.
            Accelerator::Tcg => {
                add(&["-accel", "tcg,thread=multi,tb-size=256", "-cpu", "Westmere,+smap,+smep,+sha-ni"]);
            }
        }
        add(&["-chardev", "stdio,id=console,signal=off", "-serial", "chardev:console"]);
        add(&["-device", "virtio-rng-pci", "-device", "i6300esb", "-action", "watchdog=reset"]);
        add(&["-qmp", &format!("unix:{},server=on,wait=off", hardware::text(&monitor(place)))]);
        let devices = [
            hardware::boot(&spec.boot, place, self.program.is_arm64)?,
            hardware::disks(&spec.disks, place, self.program.is_arm64),
            hardware::nics(spec, place),
            hardware::guest_agent(place),
            hardware::bmc(spec),
            #[cfg(target_os = "linux")]
            if spec.tpm { tpm::start(place)? } else { Vec::new() },
        ];
        arguments.extend(devices.into_iter().flatten().map(OsString::from));
        Ok(Invocation {
            program: self.program.program.clone(),
            arguments,
            environment: self.program.environment(),
            entry: None,
        })
    }

    fn press_power<'a>(&'a self, place: &'a Place) -> Pending<'a, Result<()>> {
        let key = |name| json!({ "type": "qcode", "data": name });
        let keys = json!({ "keys": [key("ctrl"), key("alt"), key("delete")] });
        Box::pin(async move { qmp::execute(&monitor(place), "send-key", keys).await })
    }

    fn delay_disks<'a>(&'a self, place: &'a Place, milliseconds: u64) -> Option<Pending<'a, Result<()>>> {
        // 0 is no limit.
        let operations = 1000_u64.checked_div(milliseconds).map_or(0, |per_second| per_second.max(1));
        let limits = json!({ "path": hardware::THROTTLE, "property": "limits", "value": { "iops-total": operations } });
        Some(Box::pin(async move { qmp::execute(&monitor(place), "qom-set", limits).await }))
    }

    fn set_carrier<'a>(&'a self, place: &'a Place, cable: usize, on: bool) -> Pending<'a, Result<()>> {
        let link = json!({ "name": format!("nic{cable}"), "up": on });
        Box::pin(async move { qmp::execute(&monitor(place), "set_link", link).await })
    }

    fn reset_in_place<'a>(&'a self, place: &'a Place) -> Pending<'a, Result<()>> {
        Box::pin(async move { qmp::execute(&monitor(place), "system_reset", json!({})).await })
    }
}

impl Qemu {
    fn create_overlay(&self, path: &Path, image: &Path, extra_bytes: u64) -> Result<()> {
        let format = if is_qcow2(image) { "qcow2" } else { "raw" };
        let image = std::path::absolute(image).doing(on("finding", image))?;
        let mut create = self.program.image_command();
        create.args(["create", "-q", "-f", "qcow2", "-F", format, "-b"]).arg(image).arg(path);
        let mut resize = self.program.image_command();
        resize.args(["resize", "-q", "-f", "qcow2"]).arg(path).arg(format!("+{extra_bytes}"));
        for command in [&mut create, &mut resize] {
            let output = command.output().doing(on("starting", Path::new(command.get_program())))?;
            if !output.status.success() {
                let errors = String::from_utf8_lossy(&output.stderr);
                return Err(Error::Other(format!("creating the disk {}: {}", path.display(), errors.trim())));
            }
        }
        Ok(())
    }
}

fn monitor(place: &Place) -> PathBuf {
    place.scratch().join("qmp")
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::super::spec::{Disk, DiskDevice, NicModel};
    use super::*;
    use crate::Mac;

    fn kernel() -> Boot {
        Boot::Kernel {
            kernel: "/k/vmlinuz".into(),
            initramfs: "/i/initramfs".into(),
            cmdline: "panic=10".into(),
        }
    }

    fn spec(boot: Boot, disks: Vec<Disk>) -> MachineSpec {
        MachineSpec {
            cables: Vec::new(),
            name: "w1".into(),
            boot,
            disks,
            memory_mib: 1536,
            mac: Mac([0x52, 0x54, 0, 0x4d, 0, 1]),
            nic: NicModel::E1000e,
            bmc: false,
            tpm: false,
            emulator: None,
            address: IpAddr::V4(Ipv4Addr::new(10, 77, 0, 21)),
            weight: None,
            vcpus: 1,
        }
    }

    /// The values of an option on QEMU's command line.
    fn values(spec: &MachineSpec, option: &str) -> Vec<String> {
        let place = Place { kept: "/s/w1".into(), run: "/r/w1".into(), memory: "/dev/shm".into() };
        let program = QemuProgram::installed("/usr/bin/qemu-system-x86_64".into());
        let qemu = Qemu { program, accelerator: Accelerator::Tcg };
        let words = qemu.invocation(spec, &place).unwrap().arguments;
        let pairs = words.windows(2).filter(|pair| pair[0] == *option);
        pairs.map(|pair| pair[1].to_str().unwrap().to_owned()).collect()
    }

    fn devices(spec: &MachineSpec, start: &str) -> Vec<String> {
        values(spec, "-device").into_iter().filter(|device| device.starts_with(start)).collect()
    }

    #[test]
    fn disks_keep_their_order_and_a_comma_in_a_path_stays_in_the_path() {
        let spec = spec(kernel(), vec![Disk::read_only("/o,x/slot.img"), Disk::existing("disk.qcow2")]);
        let drives: Vec<serde_json::Value> =
            values(&spec, "-blockdev").iter().map(|drive| serde_json::from_str(drive).unwrap()).collect();
        assert_eq!((&drives[0]["read-only"], &drives[1]["read-only"]), (&json!(true), &json!(false)));
        let [first, second] = [0, 1].map(|number| &drives[number]["file"]);
        assert_eq!(first["file"]["filename"], "/o,x/slot.img");
        // Another lab may have locked a shared image.
        assert_eq!((&first["file"]["locking"], &second["file"]["locking"]), (&json!("off"), &json!("auto")));
        assert_eq!((&first["driver"], &second["driver"]), (&json!("raw"), &json!("qcow2")));
        assert_eq!(second["file"]["filename"], "/s/w1/disk.qcow2");
        assert_eq!(values(&spec, "-append"), ["console=ttyS0 panic=10"]);
        assert_eq!(values(&spec, "-qmp"), ["unix:/r/w1/run/qmp,server=on,wait=off"]);
    }

    #[test]
    fn firmware_gets_the_boot_order_and_a_rom_only_to_boot_from_the_network() {
        let on = |device, boot_index| Disk { device, boot_index, ..Disk::existing("x") };
        let disks = vec![
            on(DiskDevice::Ahci, Some(0)),
            on(DiskDevice::Cd, Some(1)),
            on(DiskDevice::UsbStick, None),
            on(DiskDevice::Nvme, None),
        ];
        let boot = |network_boot_index| Boot::Firmware {
            firmware: Firmware::Bios {},
            network_boot_index,
            http_boot: false,
            oem_strings: vec!["a=b,c".into()],
        };
        let local = spec(boot(None), disks);
        assert_eq!(devices(&local, "ide-hd"), ["ide-hd,bus=ide.0,drive=disk0,serial=disk0,bootindex=0"]);
        assert_eq!(devices(&local, "ide-cd"), ["ide-cd,bus=ide.1,drive=disk1,serial=disk1,bootindex=1"]);
        assert_eq!(devices(&local, "qemu-xhci").len(), 1);
        assert_eq!(values(&local, "-smbios"), ["type=11,value=a=b,,c"]);
        assert!(devices(&local, "e1000e")[0].ends_with(",romfile="));
        let network = spec(boot(Some(0)), vec![]);
        assert!(devices(&network, "e1000e")[0].ends_with(",bootindex=0"));
    }

    #[test]
    fn a_machine_keeps_its_firmware_variables() {
        let dir = tempfile::tempdir().unwrap();
        let place =
            Place { kept: dir.path().join("kept"), run: dir.path().join("run"), memory: "/tmp".into() };
        let template = dir.path().join("OVMF_VARS.fd");
        fs::write(&template, "blank").unwrap();
        let uefi = Firmware::Uefi { code: "/f/code".into(), variables: template, secure_boot: true };
        let boot = Boot::Firmware {
            firmware: uefi,
            network_boot_index: None,
            http_boot: false,
            oem_strings: vec![],
        };
        let spec = spec(boot, vec![]);
        let qemu = Qemu { program: QemuProgram::installed("qemu".into()), accelerator: Accelerator::Kvm };
        qemu.prepare(&spec, &place).unwrap();
        let own = place.uefi_variables();
        assert_eq!(fs::read(&own).unwrap(), b"blank");
        fs::write(&own, "used").unwrap();
        qemu.prepare(&spec, &place).unwrap();
        assert_eq!(fs::read(&own).unwrap(), b"used");
        assert_eq!(values(&spec, "-M"), ["q35,smm=on,pflash0=code,pflash1=variables"]);
    }
}
