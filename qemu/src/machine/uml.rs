//! The driver for User-mode Linux: a kernel that runs as an ordinary process.
//!
//! The power button is ctrl-alt-del, sent through the management console: SIGTERM would make the guest panic.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::net::UnixDatagram;

use super::boot_loader::BootLoader;
use super::driver::{Driver, Invocation, Pending};
use super::place::Place;
use super::power::Abilities;
use super::spec::{Boot, MachineSpec};
use crate::Framing;
use crate::error::{Doing, Error, Result, on};

/// The name of the directory below `$HOME/.uml`. Each machine has a home of its own.
const UMID: &str = "m";

const CONSOLE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Uml {
    pub(crate) boot_loader: BootLoader,
}

impl Driver for Uml {
    fn framing(&self) -> Framing {
        Framing::Message
    }

    fn abilities(&self) -> Abilities {
        Abilities { reset_in_place: false }
    }

    fn invocation(&self, spec: &MachineSpec, place: &Place) -> Result<Invocation> {
        let (kernel, initramfs, cmdline, entry) = match &spec.boot {
            Boot::Kernel { kernel, initramfs, cmdline } => (kernel, initramfs.clone(), cmdline.clone(), None),
            Boot::Disk { kernel, cmdline } => {
                let disk = spec.disks.first().map(|disk| place.disk(disk));
                let disk = disk.ok_or_else(|| Error::Other("no disk to boot from".to_owned()))?;
                let selected = (self.boot_loader)(&disk, &place.scratch()).map_err(|why| {
                    Error::Other(format!("booting from {}: {}", disk.display(), crate::error::chain(&*why)))
                })?;
                let cmdline = format!("{} {cmdline}", selected.cmdline);
                (kernel, selected.initramfs, cmdline, Some(selected.entry))
            }
            Boot::Firmware { .. } => {
                return Err(Error::Other("User-mode Linux has no firmware".to_owned()));
            }
        };
        let option = |key: &str, value: &Path| {
            let mut option = OsString::from(key);
            option.push(value);
            option
        };
        let mut arguments: Vec<OsString> = vec![
            format!("mem={}M", spec.memory_mib).into(),
            "seccomp=on".into(),
            format!("umid={UMID}").into(),
        ];
        arguments.push(option("initrd=", &initramfs));
        for (letter, disk) in ('a'..='z').zip(&spec.disks) {
            let number = u32::from(letter) - u32::from('a');
            let flag = if disk.read_only { "r" } else { "" };
            arguments.push(option(&format!("ubd{number}{flag}="), &place.disk(disk)));
        }
        for (number, cable) in spec.cables().iter().enumerate() {
            let mut nic = option(&format!("vec{number}:transport=bess,dst="), &place.cable(number));
            nic.push(format!(",mac={}", cable.mac));
            nic.push(cable.mtu.map(|mtu| format!(",mtu={mtu}")).unwrap_or_default());
            arguments.push(nic);
        }
        // `quiet` hides the messages of User-mode Linux about its host. The guest's own log level follows.
        arguments.extend(["con=null", "con0=null,fd:1", "quiet"].map(OsString::from));
        arguments.extend(cmdline.split_ascii_whitespace().map(OsString::from));
        let environment =
            vec![("HOME", place.scratch().into_os_string()), ("TMPDIR", place.memory.clone().into())];
        Ok(Invocation { program: kernel.clone(), arguments, environment, entry })
    }

    fn press_power<'a>(&'a self, place: &'a Place) -> Pending<'a, Result<()>> {
        Box::pin(async move { command(place, "cad").await.map(|_reply| ()) })
    }

    fn reset_in_place<'a>(&'a self, _place: &'a Place) -> Pending<'a, Result<()>> {
        Box::pin(async { Err(Error::Other("a User-mode Linux process does not survive a reset".to_owned())) })
    }
}

/// `struct mconsole_request` and `mconsole_reply` of arch/um/drivers/mconsole.h: three words, then text.
const MAGIC: u32 = 0xcafe_babe;
const VERSION: u32 = 2;
const MAX_DATA: usize = 512;

fn request(text: &str) -> Option<Vec<u8>> {
    let length = u32::try_from(text.len()).ok().filter(|_| text.len() < MAX_DATA)?;
    let mut bytes = Vec::with_capacity(12 + MAX_DATA);
    for word in [MAGIC, VERSION, length] {
        bytes.extend(word.to_ne_bytes());
    }
    bytes.extend(text.as_bytes());
    bytes.resize(12 + MAX_DATA, 0);
    Some(bytes)
}

/// The text of a reply. Errors are text, too.
fn reply(bytes: &[u8]) -> Result<String> {
    let (error, rest) =
        bytes.split_first_chunk::<4>().ok_or_else(|| Error::Other("a reply that is too short".to_owned()))?;
    let text = rest.get(8..).unwrap_or_default();
    let text = text.split(|byte| *byte == 0).next().unwrap_or_default();
    let text = String::from_utf8_lossy(text).trim().to_owned();
    if u32::from_ne_bytes(*error) == 0 { Ok(text) } else { Err(Error::Other(text)) }
}

/// Sends one command to a machine's management console.
async fn command(place: &Place, text: &str) -> Result<String> {
    let console = console_socket(place);
    let ours = place.scratch().join("mconsole-reply");
    match std::fs::remove_file(&ours) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).doing(on("removing", &ours))?
        }
        _ => {}
    }
    let socket = UnixDatagram::bind(&ours).doing(on("binding", &ours))?;
    let bytes = request(text).ok_or_else(|| Error::Other(format!("mconsole command too long: {text}")))?;
    socket.send_to(&bytes, &console).await.doing(on("writing to", &console))?;
    let mut buffer = [0; 12 + MAX_DATA];
    match tokio::time::timeout(CONSOLE_TIMEOUT, socket.recv(&mut buffer)).await {
        Err(_elapsed) => Err(Error::Other(format!("{} does not answer", console.display()))),
        Ok(received) => {
            let length = received.doing(on("reading from", &console))?;
            reply(buffer.get(..length).unwrap_or_default())
        }
    }
}

fn console_socket(place: &Place) -> PathBuf {
    place.scratch().join(".uml").join(UMID).join("mconsole")
}

/// The length of the longest socket path below a machine's run directory.
pub(crate) fn longest_socket(place: &Place) -> usize {
    console_socket(place).as_os_str().as_bytes().len()
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::super::boot_loader::Selected;
    use super::super::spec::{Disk, NicModel};
    use super::*;
    use crate::Mac;

    /// The command line of a machine.
    fn words(boot: Boot) -> Vec<String> {
        let spec = MachineSpec {
            cables: Vec::new(),
            name: "w1".into(),
            boot,
            disks: vec![
                Disk::read_only("/o/slot.img"),
                Disk::existing("data.img"),
                Disk::read_only("config.img"),
            ],
            memory_mib: 1536,
            mac: Mac([0x52, 0x54, 0, 0x4d, 0, 1]),
            nic: NicModel::Virtio,
            bmc: false,
            tpm: false,
            emulator: None,
            address: IpAddr::V4(Ipv4Addr::new(10, 77, 0, 21)),
            weight: Some(1),
            vcpus: 1,
        };
        let place = Place { kept: "/s/w1".into(), run: "/r/w1".into(), memory: "/dev/shm".into() };
        let boot_loader = |disk: &Path, directory: &Path| {
            let entry = disk.display().to_string();
            Ok(Selected { entry, initramfs: directory.join("initramfs"), cmdline: "slipway.root=abc".into() })
        };
        let invocation = Uml { boot_loader }.invocation(&spec, &place).unwrap();
        assert!(invocation.entry.is_none_or(|entry| entry == "/o/slot.img"));
        invocation.arguments.iter().map(|word| word.to_str().unwrap().to_owned()).collect()
    }

    #[test]
    fn the_command_line_has_the_disks_in_order_and_the_nic_on_our_switch() {
        let boot = Boot::Kernel {
            kernel: "/k/linux".into(),
            initramfs: "/i/initramfs".into(),
            cmdline: "slipway.root=abc  panic=10".into(),
        };
        assert_eq!(
            words(boot),
            [
                "mem=1536M",
                "seccomp=on",
                "umid=m",
                "initrd=/i/initramfs",
                "ubd0r=/o/slot.img",
                "ubd1=/s/w1/data.img",
                "ubd2r=/s/w1/config.img",
                "vec0:transport=bess,dst=/r/w1/net,mac=52:54:00:4d:00:01",
                "con=null",
                "con0=null,fd:1",
                "quiet",
                "slipway.root=abc",
                "panic=10",
            ]
        );
    }

    #[test]
    fn the_boot_loader_selects_initramfs_and_arguments_on_the_first_disk() {
        let words = words(Boot::Disk { kernel: "/k/linux".into(), cmdline: "a=b".into() });
        assert_eq!(words[3], "initrd=/r/w1/run/initramfs");
        assert!(words.ends_with(&["slipway.root=abc".to_owned(), "a=b".to_owned()]), "{words:?}");
    }

    #[test]
    fn a_reply_of_the_management_console_is_a_text_or_an_error() {
        let mut bytes = [0u32.to_ne_bytes(), 0u32.to_ne_bytes(), 3u32.to_ne_bytes()].concat();
        bytes.extend(b"ok\n\0");
        assert_eq!(reply(&bytes).unwrap(), "ok");
        bytes[0] = 1;
        assert_eq!(reply(&bytes).unwrap_err().to_string(), "ok");
        assert!(reply(b"x").is_err());
    }
}
