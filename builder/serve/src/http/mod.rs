//! HTTP: loaders, scripts and images for firmware and iPXE, and configs for booted machines.

mod connection;
mod file;
mod script;

use std::borrow::Cow;
use std::path::PathBuf;

use hyper::Method;
use serde::Deserialize;

use crate::firmware::{LOADERS, SCRIPT};
use crate::machine::{Identity, Machine, Machines};

pub(crate) use connection::accept;
pub use script::with_arguments;

/// Booted machines request their config here.
const ENROL: &str = "enrol";
/// Machines that cannot choose their disk ask here.
const DISK: &str = "disk";
/// iPXE sends its identifiers here, if DHCP did not recognise the machine.
const FIND: &str = "find";
/// Longest file name.
const NAME_MAX: usize = 64;

/// The images in the output directory of `slipway build`.
#[derive(Debug, Clone)]
pub struct Images(pub PathBuf);

impl Images {
    /// A file for the network boot of a role.
    fn file(&self, role: &str, name: &str) -> PathBuf {
        self.0.join(role).join("pxe").join(name)
    }

    /// iPXE for a machine, or from any role if the machine is unknown.
    #[must_use]
    pub fn loader(&self, machines: &Machines, path: &str) -> Option<PathBuf> {
        let path = path.trim_start_matches('/');
        let (roles, name): (Vec<String>, &str) = match path.split_once('/') {
            Some((machine, name)) => (vec![machines.named(machine)?.role.clone()], name),
            None => (machines.0.iter().map(|machine| machine.role.clone()).collect(), path),
        };
        let files = roles.iter().map(|role| self.file(role, name));
        LOADERS.contains(&name).then(|| files.into_iter().find(|file| file.is_file())).flatten()
    }
}

/// What a request is for.
#[derive(Debug, PartialEq, Eq)]
pub enum Route<'a> {
    /// iPXE for a machine that is not known yet.
    Loader(&'a str),
    /// A script that finds out which machine runs it.
    Identify,
    Find(Identity),
    File {
        machine: Cow<'a, Machine>,
        name: &'a str,
    },
    Enrol,
    Disk,
    NotFound,
}

/// Decides about a request. File names have no separators, so no request leaves a role's directory.
pub fn route<'a>(method: &Method, path: &'a str, query: Option<&str>, machines: &'a Machines) -> Route<'a> {
    let parts: Vec<&str> = path.trim_start_matches('/').split('/').collect();
    match (method, parts.as_slice()) {
        (&Method::POST, [ENROL]) => Route::Enrol,
        (&Method::POST, [DISK]) => Route::Disk,
        (&Method::GET | &Method::HEAD, parts) => match parts {
            [SCRIPT] => Route::Identify,
            [FIND] => identity(query.unwrap_or_default()).map_or(Route::NotFound, Route::Find),
            [name] if LOADERS.contains(name) => Route::Loader(name),
            [machine, name] if is_file_name(name) => {
                machines.named(machine).map_or(Route::NotFound, |machine| Route::File { machine, name })
            }
            _ => Route::NotFound,
        },
        _ => Route::NotFound,
    }
}

fn is_file_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_');
    (1..=NAME_MAX).contains(&name.len()) && !name.starts_with('.') && name.bytes().all(is_plain)
}

fn identity(query: &str) -> Option<Identity> {
    #[derive(Deserialize)]
    struct Query {
        mac: String,
        uuid: String,
        serial: String,
    }
    let query: Query = serde_urlencoded::from_str(query).ok()?;
    Some(Identity {
        macs: query.mac.parse().into_iter().collect(),
        uuid: query.uuid.parse().ok(),
        serial: Some(query.serial).filter(|serial| !serial.is_empty()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::tests::machines;

    fn get(path: &str) -> String {
        let (path, query) = path.split_once('?').map_or((path, None), |(path, query)| (path, Some(query)));
        match route(&Method::GET, path, query, &machines()) {
            Route::File { machine, name } => format!("{} {name}", machine.name),
            Route::Find(client) => {
                machines().find(&client).map_or_else(String::new, |found| found.name.clone())
            }
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn machines_get_the_files_of_their_role() {
        assert_eq!(get("/lb1/slot.img"), "lb1 slot.img");
        assert_eq!(get("/lb9/slot.img"), "NotFound");
        assert_eq!(get("/boot.ipxe"), "Identify");
        assert_eq!(get("/find?mac=02:00:00:00:00:01&uuid=&serial=S2"), "lb2");
        assert_eq!(get("/find?mac=02:00:00:00:00:01&uuid=&serial="), "");
        assert_eq!(route(&Method::POST, "/enrol", None, &machines()), Route::Enrol);
        assert_eq!(route(&Method::PUT, "/lb1/slot.img", None, &machines()), Route::NotFound);
    }

    #[test]
    fn no_path_leaves_the_directory() {
        for path in [
            "/lb1/../secrets.toml",
            "/lb1/..",
            "/lb1/%2e%2e",
            "/lb1//etc/passwd",
            "/lb1/.hidden",
            "/lb1/a\\b",
            "/lb1/",
            "/../lb1",
            "/",
            "",
            "http://lb1/x",
            &format!("/lb1/{}", "x".repeat(65)),
        ] {
            assert_eq!(get(path), "NotFound", "{path}");
        }
    }

    #[test]
    fn only_loaders_are_loaded_by_tftp() {
        let directory = tempfile::tempdir().unwrap();
        let pxe = directory.path().join("lb/pxe");
        std::fs::create_dir_all(&pxe).unwrap();
        for name in ["ipxe.efi", "slot.img"] {
            std::fs::write(pxe.join(name), "").unwrap();
        }
        let images = Images(directory.path().to_owned());
        for path in ["lb1/ipxe.efi", "/lb1/ipxe.efi", "ipxe.efi"] {
            assert_eq!(images.loader(&machines(), path), Some(pxe.join("ipxe.efi")), "{path}");
        }
        for path in
            ["lb1/slot.img", "lb9/ipxe.efi", "lb1/undionly.kpxe", "../ipxe.efi", "lb1/../ipxe.efi", ""]
        {
            assert_eq!(images.loader(&machines(), path), None, "{path}");
        }
    }
}
