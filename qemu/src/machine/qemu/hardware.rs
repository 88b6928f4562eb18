//! QEMU's options for the devices of a machine.

use std::path::Path;

use serde_json::json;

use crate::CableSpec;
use crate::error::{Error, Result};
use crate::machine::place::Place;
use crate::machine::spec::{Boot, Disk, DiskDevice, Firmware, MachineSpec, NicModel};

/// Arguments of QEMU.
pub(super) type Words = Vec<String>;

fn words<const N: usize>(words: [&str; N]) -> Words {
    words.map(str::to_owned).into()
}

/// The machine type and its firmware, or the kernel that QEMU loads in place of one.
pub(super) fn boot(boot: &Boot, place: &Place, is_arm64: bool) -> Result<Words> {
    let (model, console) = if is_arm64 { ("virt,gic-version=3", "ttyAMA0") } else { ("q35", "ttyS0") };
    Ok(match boot {
        Boot::Kernel { kernel, initramfs, cmdline } => words([
            "-M",
            model,
            "-kernel",
            &text(kernel),
            "-initrd",
            &text(initramfs),
            "-append",
            &format!("console={console} {cmdline}"),
        ]),
        Boot::Disk { .. } => return Err(Error::Other("QEMU boots disks by firmware".to_owned())),
        Boot::Firmware { firmware, network_boot_index, http_boot, oem_strings } => {
            let mut arguments = match firmware {
                // Without a display, SeaBIOS and BIOS boot loaders write to the serial port.
                Firmware::Bios {} => words(["-M", "q35,graphics=off"]),
                Firmware::Uefi { code, secure_boot, .. } => {
                    let smm = match (is_arm64, secure_boot) {
                        (true, _) => "",
                        (false, true) => ",smm=on",
                        (false, false) => ",smm=off",
                    };
                    let flash = |node: &str, path: &Path, read_only: bool| {
                        let file = json!({ "driver": "file", "filename": text(path) });
                        json!({ "driver": "raw", "node-name": node, "read-only": read_only, "file": file })
                            .to_string()
                    };
                    let mut arguments = words([
                        "-blockdev",
                        &flash("code", code, true),
                        "-blockdev",
                        &flash("variables", &place.uefi_variables(), false),
                        "-M",
                        &format!("{model}{smm},pflash0=code,pflash1=variables"),
                    ]);
                    if *secure_boot && !is_arm64 {
                        arguments.extend(words([
                            "-global",
                            "driver=cfi.pflash01,property=secure,value=on",
                            "-global",
                            "ICH9-LPC.disable_s3=1",
                        ]));
                    }
                    arguments
                }
            };
            if network_boot_index.is_some() && *firmware != (Firmware::Bios {}) {
                // OVMF tries PXE before HTTP, and waits a minute for IPv6.
                let pxe = if *http_boot { "no" } else { "yes" };
                for (name, value) in
                    [("IPv4PXESupport", pxe), ("IPv6PXESupport", "no"), ("IPv6Support", "no")]
                {
                    let option = format!("name=opt/org.tianocore/{name},string={value}");
                    arguments.extend(words(["-fw_cfg", &option]));
                }
            }
            for string in oem_strings {
                arguments.extend(words(["-smbios", &format!("type=11,value={}", string.replace(',', ",,"))]));
            }
            arguments
        }
    })
}

/// The limits of all disks together, which faults change.
pub(super) const THROTTLE: &str = "disks";

pub(super) fn disks(disks: &[Disk], place: &Place, is_arm64: bool) -> Words {
    let mut arguments = words(["-object", &format!("throttle-group,id={THROTTLE}")]);
    let mut ahci_ports = 0..;
    if disks.iter().any(|disk| disk.device == DiskDevice::UsbStick) {
        arguments.extend(words(["-device", "qemu-xhci,id=usb"]));
    }
    for (number, disk) in disks.iter().enumerate() {
        let node = format!("disk{number}");
        // Labs never write to an image that they share. User-mode Linux locks it in a way that QEMU takes for a writer.
        let locking = if disk.read_only { "off" } else { "auto" };
        // JSON allows commas in paths.
        let file = json!({
            "driver": "file", "filename": text(&place.disk(disk)), "locking": locking, "discard": "unmap",
        });
        // Flushes end in the host's cache: a lab does not survive a crash of its host, and etcd waits for each flush.
        let cache = json!({ "direct": false, "no-flush": true });
        // ATA disks cannot be read-only.
        let read_only = disk.read_only && disk.device != DiskDevice::Ahci;
        let drive = json!({
            "driver": if disk.is_qcow2() { "qcow2" } else { "raw" },
            "read-only": read_only, "discard": "unmap", "cache": cache, "file": file,
        });
        let drive = json!({
            "driver": "throttle", "throttle-group": THROTTLE, "node-name": node, "read-only": read_only,
            "discard": "unmap", "cache": cache, "file": drive,
        });
        let mut ahci = |device: &str| {
            let port = ahci_ports.next().unwrap_or_default();
            format!("{device},bus=ide.{port}")
        };
        let mut device = match disk.device {
            DiskDevice::Virtio => "virtio-blk-pci".to_owned(),
            DiskDevice::Nvme => "nvme".to_owned(),
            DiskDevice::Ahci => ahci("ide-hd"),
            DiskDevice::Cd if is_arm64 => "scsi-cd".to_owned(),
            DiskDevice::Cd => ahci("ide-cd"),
            DiskDevice::UsbStick => "usb-storage,bus=usb.0,removable=on".to_owned(),
        };
        device.push_str(&format!(",drive={node},serial={node}"));
        if let Some(index) = disk.boot_index {
            device.push_str(&format!(",bootindex={index}"));
        }
        arguments.extend(words(["-blockdev", &drive.to_string(), "-device", &device]));
    }
    arguments
}

/// The port of QEMU's guest agent, as libvirt and Proxmox add it.
pub(super) fn guest_agent(place: &Place) -> Words {
    let socket =
        format!("socket,id=agent,server=on,wait=off,path={}", text(&place.scratch().join("guest-agent")));
    words([
        "-chardev",
        &socket,
        "-device",
        "virtio-serial-pci",
        "-device",
        "virtserialport,chardev=agent,name=org.qemu.guest_agent.0",
    ])
}

pub(super) fn bmc(spec: &MachineSpec) -> Words {
    if !spec.bmc {
        return Words::new();
    }
    // A hub without other ports gives the NIC its carrier.
    let nic = "usb-net,bus=bmc.0,netdev=bmc-net,mac=02:00:00:00:0b:0c";
    words(["-device", "qemu-xhci,id=bmc", "-netdev", "hubport,id=bmc-net,hubid=0", "-device", nic])
}

pub(super) fn nics(spec: &MachineSpec, place: &Place) -> Words {
    spec.cables().iter().enumerate().flat_map(|(number, own)| nic(spec, number, own, place)).collect()
}

fn nic(spec: &MachineSpec, number: usize, own: &CableSpec, place: &Place) -> Words {
    let cable = json!({
        "type": "stream", "id": format!("net{number}"), "server": false,
        "addr": { "type": "unix", "path": text(&place.cable(number)) },
    });
    let model = match spec.nic {
        NicModel::Virtio => "virtio-net-pci",
        NicModel::E1000e => "e1000e",
        NicModel::Vmxnet3 => "vmxnet3",
    };
    let mut device = format!("{model},id=nic{number},netdev=net{number},mac={}", own.mac);
    device.extend(own.slot.map(|slot| format!(",addr={slot:#x}")));
    if own.lacp_key.is_some() && spec.nic == NicModel::Virtio {
        // 802.3ad uses only NICs with a speed.
        device.push_str(",speed=1000,duplex=full");
    }
    // OVMF has a driver for virtio. Everything else boots from the network with the NIC's own ROM.
    let (boot_index, needs_rom) = match &spec.boot {
        Boot::Firmware { network_boot_index: Some(index), firmware, .. } if number == 0 => {
            (Some(index), *firmware == Firmware::Bios {} || spec.nic != NicModel::Virtio)
        }
        _ => (None, false),
    };
    if let Some(index) = boot_index {
        device.push_str(&format!(",bootindex={index}"));
    }
    if !needs_rom {
        device.push_str(",romfile=");
    }
    words(["-netdev", &cable.to_string(), "-device", &device])
}

pub(super) fn text(path: &Path) -> String {
    path.display().to_string()
}
