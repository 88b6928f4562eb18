//! Devices in sysfs, and device files that load their module when a program opens them.

use std::fs;
use std::io;
use std::path::Path;

use node_sys::module;

use super::DIRECTORY;

/// The `modalias` of all devices, in the order of their addresses: NICs are numbered as their drivers load.
pub(super) fn modaliases(sysfs: &Path) -> Vec<String> {
    let list = |directory: &Path| {
        let mut paths: Vec<_> =
            fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
        paths.sort();
        paths
    };
    let buses = list(&sysfs.join("bus")).into_iter().map(|bus| bus.join("devices"));
    let devices = buses.chain(list(&sysfs.join("class"))).flat_map(|directory| list(&directory));
    // All CPUs share one file, outside their bus. It selects the fast versions of ciphers and hashes, KVM and EDAC.
    let devices = [sysfs.join("devices/system/cpu")].into_iter().chain(devices);
    let texts = devices.filter_map(|device| fs::read_to_string(device.join("modalias")).ok());
    texts.map(|text| text.trim().to_owned()).filter(|text| !text.is_empty()).collect()
}

/// Creates the files of `modules.devname` in /dev, such as /dev/net/tun and /dev/loop-control. Returns the problems.
#[must_use]
pub fn make_nodes() -> Vec<String> {
    let path = Path::new(DIRECTORY).join(module::kernel_release()).join("modules.devname");
    // User-mode Linux has no modules.
    let text = fs::read_to_string(path).unwrap_or_default();
    let nodes = text.lines().filter_map(parse_node);
    nodes
        .filter_map(|(name, major, minor)| {
            let path = Path::new("/dev").join(name);
            let made = path.parent().map_or(Ok(()), fs::create_dir_all);
            match made.and_then(|()| module::make_character_device(&path, major, minor)) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                    Some(format!("creating {}: {error}", path.display()))
                }
                _ => None,
            }
        })
        .collect()
}

/// Parses a line such as `tun net/tun c10:200`.
fn parse_node(line: &str) -> Option<(&str, u32, u32)> {
    let mut words = line.split_ascii_whitespace().skip(1);
    let (name, number) = (words.next()?, words.next()?.strip_prefix('c')?);
    let (major, minor) = number.split_once(':')?;
    Some((name, major.parse().ok()?, minor.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cpu_and_all_devices_with_a_modalias_are_listed_by_address() {
        let sysfs = tempfile::tempdir().unwrap();
        for (device, modalias) in [
            ("class/input/event0", None),
            ("bus/cpu/devices/cpu0", None),
            ("devices/system/cpu", Some("cpu:type:x86\n")),
            ("class/input/input0", Some("input:b0019\n")),
            ("bus/pci/devices/0000:00:03.0", Some("pci:second\n")),
            ("bus/pci/devices/0000:00:02.0", Some("pci:first\n")),
            ("bus/acpi/devices/PNP0C0C:00", Some("acpi:PNP0C0C:\n")),
        ] {
            let directory = sysfs.path().join(device);
            fs::create_dir_all(&directory).unwrap();
            if let Some(text) = modalias {
                fs::write(directory.join("modalias"), text).unwrap();
            }
        }
        assert_eq!(
            modaliases(sysfs.path()),
            ["cpu:type:x86", "acpi:PNP0C0C:", "pci:first", "pci:second", "input:b0019"]
        );
    }

    #[test]
    fn only_character_devices_are_created() {
        assert_eq!(parse_node("tun net/tun c10:200"), Some(("net/tun", 10, 200)));
        for line in ["# Device nodes to trigger on-demand module loading.", "x y b7:0", "x"] {
            assert_eq!(parse_node(line), None, "{line}");
        }
    }
}
