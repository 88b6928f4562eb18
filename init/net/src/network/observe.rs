//! Lists NICs from sysfs. Interfaces that disappear meanwhile are skipped.

use std::fs;
use std::path::Path;

use machine_config::link::pci_address;

use super::nic::{Device, Nic};

const ETHERNET: &str = "1";

/// `class` is /sys/class/net.
pub fn nics(class: &Path) -> Vec<Nic> {
    let Ok(entries) = fs::read_dir(class) else { return Vec::new() };
    entries.filter_map(|entry| nic(&entry.ok()?.path())).collect()
}

pub(super) fn nic(path: &Path) -> Option<Nic> {
    let read = |name: &str| Some(fs::read_to_string(path.join(name)).ok()?.trim().to_owned());
    if read("type")? != ETHERNET {
        return None;
    }
    let in_bond = read("bonding_slave/perm_hwaddr");
    Some(Nic {
        index: read("ifindex")?.parse().ok()?,
        name: path.file_name()?.to_str()?.to_owned(),
        mac: in_bond.clone().or_else(|| read("address"))?.parse().ok()?,
        has_device: path.join("device").exists(),
        has_master: path.join("master").exists() && in_bond.is_none(),
        device: device(&path.join("device")).unwrap_or_default(),
        has_carrier: read("carrier").is_some_and(|carrier| carrier == "1"),
    })
}

fn device(link: &Path) -> Option<Device> {
    let path = fs::canonicalize(link).ok()?;
    let mut buses = path.iter().rev().filter_map(|part| part.to_str());
    let is_usb = buses.clone().any(|part| part.starts_with("usb"));
    let driver = fs::read_link(path.join("driver")).ok();
    Some(Device {
        // A virtio NIC is a device below its PCI device.
        pci: buses.find_map(pci_address).filter(|_| !is_usb),
        driver: driver.and_then(|driver| Some(driver.file_name()?.to_str()?.to_owned())),
        is_usb,
    })
}

#[cfg(test)]
mod tests {
    use machine_config::mac::Mac;

    use super::*;

    #[test]
    fn only_ethernet_interfaces_are_listed() {
        let dir = tempfile::tempdir().unwrap();
        for (name, kind, index) in [("lo", "772", "1"), ("eth0", "1", "2"), ("odd", "1", "not a number")] {
            let path = dir.path().join(name);
            fs::create_dir(&path).unwrap();
            fs::write(path.join("type"), format!("{kind}\n")).unwrap();
            fs::write(path.join("ifindex"), format!("{index}\n")).unwrap();
            fs::write(path.join("address"), "52:54:00:4D:00:15\n").unwrap();
            fs::write(path.join("carrier"), "1\n").unwrap();
        }
        fs::create_dir(dir.path().join("eth0/device")).unwrap();
        let expected = Nic {
            index: 2,
            name: "eth0".to_owned(),
            mac: Mac([0x52, 0x54, 0, 0x4d, 0, 0x15]),
            has_device: true,
            has_master: false,
            has_carrier: true,
            device: Device::default(),
        };
        assert_eq!(nics(dir.path()), [expected]);
    }
}
