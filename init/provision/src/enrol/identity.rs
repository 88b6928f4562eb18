//! The machine's identifiers, from sysfs. Missing ones are left out.

use std::path::Path;

use disk::Disks;
use image_format::medium;
use net::network::nic::{Hints, candidates};
use net::network::{NET_CLASS, observe};
use node_common::{files, paths};
use trust::enrolment::{PublicKey, Request};
use trust::pairing::{Hardware, Nic};

use crate::config;

const SIZE_MAX: u64 = 4096;

/// `sys` is /sys.
pub(super) fn request(key: PublicKey, sys: &Path) -> Request {
    Request {
        key,
        macs: config::macs(&sys.join("class/net")),
        uuid: smbios(sys, "product_uuid"),
        serial: smbios(sys, "product_serial"),
    }
}

pub(super) fn smbios(sys: &Path, name: &str) -> Option<String> {
    let text = files::read_text(&sys.join("class/dmi/id").join(name), SIZE_MAX).ok()?;
    Some(text.trim().to_owned()).filter(|text| !text.is_empty())
}

pub(super) fn hardware() -> Hardware {
    let nics = candidates(&observe::nics(Path::new(NET_CLASS)), Hints::default()).unwrap_or_default();
    let nics = nics.into_iter().map(|nic| Nic {
        name: nic.name,
        mac: nic.mac.to_string(),
        driver: nic.device.driver,
        has_carrier: nic.has_carrier,
    });
    Hardware {
        serial: smbios(Path::new("/sys"), "product_serial"),
        nics: nics.collect(),
        disks: Disks::list(),
        runs_from_medium: Path::new(paths::MEDIUM).join(medium::SLOT).exists(),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use trust::enrolment::KeyPair;

    use super::*;

    #[test]
    fn the_request_has_all_identifiers_that_exist() {
        let sys = tempfile::tempdir().unwrap();
        let key = KeyPair::generate().public();
        let nic = sys.path().join("class/net/eth0");
        fs::create_dir_all(&nic).unwrap();
        fs::write(nic.join("address"), "52:54:00:4D:00:10\n").unwrap();
        let empty = request(key.clone(), sys.path());
        assert_eq!((empty.uuid, empty.serial), (None, None));
        let smbios = sys.path().join("class/dmi/id");
        fs::create_dir_all(&smbios).unwrap();
        fs::write(smbios.join("product_uuid"), "00112233-4455-6677-8899-aabbccddeeff\n").unwrap();
        fs::write(smbios.join("product_serial"), " \n").unwrap();
        let request = request(key, sys.path());
        assert_eq!(request.macs, ["52:54:00:4d:00:10"]);
        assert_eq!(request.uuid.as_deref(), Some("00112233-4455-6677-8899-aabbccddeeff"));
        assert_eq!(request.serial, None);
    }
}
