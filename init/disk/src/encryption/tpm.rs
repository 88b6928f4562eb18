//! Seals the secret for each version on the disk, with the program `tpm-seal`.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use image_format::uki;
use node_common::text::hex;
use node_common::{files, paths, process};
use serde::{Deserialize, Serialize};
use trust::disk_secret::DiskSecret;

use super::Keys;
use crate::host;
use crate::system_disks::SystemDisks;

const DEVICE: &str = "/dev/tpmrm0";
const TIMEOUT: Duration = Duration::from_secs(60);
const ATTEMPTS: u32 = 10;
const PAUSE: Duration = Duration::from_millis(100);
/// Has the state of the latch before this boot has closed it.
const CAME_BY_KEXEC: &str = "/run/slipway/storage/came-by-kexec";
const UNTOUCHED: [u8; 32] = [0; 32];

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Sealed {
    pcrs: Pcrs,
    object: String,
}

/// PCRs 7, 11 and 12 in hex.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Pcrs {
    secure_boot: String,
    system: String,
    arguments: String,
}

impl Pcrs {
    fn read() -> Result<Self, String> {
        Ok(Self { secure_boot: read_pcr(7)?, system: read_pcr(11)?, arguments: read_pcr(12)? })
    }

    fn seal(self) -> Result<Sealed, String> {
        // Any other system would get the secret, too.
        if self.system == hex(&UNTOUCHED) {
            return Err("the TPM needs a boot from the disk by UEFI".to_owned());
        }
        let object = run(&[
            "seal",
            paths::DISK_SECRET,
            &format!("{}{}{}", self.secure_boot, self.system, self.arguments),
        ])?;
        Ok(Sealed { pcrs: self, object: String::from_utf8_lossy(&object).into_owned() })
    }

    fn changes(&self, before: &Self) -> Vec<&'static str> {
        let all = [
            (self.secure_boot != before.secure_boot).then_some("Secure Boot or its keys have changed"),
            (self.system != before.system).then_some("this system did not come by an upgrade"),
            (self.arguments != before.arguments).then_some("the kernel's arguments have changed"),
        ];
        all.into_iter().flatten().collect()
    }
}

pub(super) fn unseal(all: &[Sealed]) -> Result<DiskSecret, String> {
    let now = Pcrs::read()?;
    let nearest =
        all.iter().min_by_key(|sealed| now.changes(&sealed.pcrs).len()).ok_or("the TPM has no key yet")?;
    // The TPM decides, and the PCRs only explain.
    let secret = retry(|| run(&["unseal", &nearest.object]))
        .map_err(|error| [vec![error.as_str()], now.changes(&nearest.pcrs)].concat().join(": "))?;
    Ok(DiskSecret(secret.try_into().map_err(|_| "the TPM has another secret")?))
}

/// Nothing can unseal afterwards. Plain machines do this, too: a thief could give one his own config, and use a pod.
pub(crate) fn latch() -> Result<(), String> {
    if !Path::new(DEVICE).exists() {
        return Ok(());
    }
    let noted = files::replace(CAME_BY_KEXEC.as_ref(), &[came_by_kexec().into()], 0o600);
    retry(|| run(&["latch"])).and(noted.map(drop).map_err(|error| error.to_string()))
}

/// Only the firmware opens the latch. After kexec, the PCRs describe the system before.
fn came_by_kexec() -> bool {
    let is_latched = || read_pcr(15).is_ok_and(|latch| latch != hex(&UNTOUCHED));
    fs::read(CAME_BY_KEXEC).map_or_else(|_| is_latched(), |noted| noted == [1])
}

fn read_pcr(number: u8) -> Result<String, String> {
    match fs::read_to_string(format!("/sys/class/tpm/tpm0/pcr-sha256/{number}")) {
        Ok(text) => Ok(text.trim().to_lowercase()),
        Err(_) => Err("there is no TPM 2.0 with SHA-256".to_owned()),
    }
}

/// A TPM may be busy, and refuses to unseal if IMA extends any PCR at that moment.
fn retry<T>(mut attempt: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    let started = Instant::now();
    for _ in 1..ATTEMPTS {
        match attempt() {
            Err(_) if started.elapsed() < TIMEOUT => thread::sleep(PAUSE),
            outcome => return outcome,
        }
    }
    attempt()
}

/// After the TPM has failed in this boot.
pub(super) fn discard_running(all: &mut Vec<Sealed>) {
    if let Ok(now) = Pcrs::read() {
        all.retain(|sealed| sealed.pcrs != now);
    }
}

pub(super) fn renew(all: &mut Vec<Sealed>) -> Result<(), String> {
    let now = Pcrs::read()?;
    // The installation has sealed for the boot from the disk.
    let is_installed = is_network_boot() && !all.is_empty();
    if !is_installed && needs_seal(all, &now, came_by_kexec())? {
        let new = now.seal()?;
        all.retain(|old| old.pcrs.secure_boot == new.pcrs.secure_boot && old.pcrs.system != new.pcrs.system);
        all.push(new);
    }
    Ok(())
}

fn needs_seal(all: &[Sealed], now: &Pcrs, came_by_kexec: bool) -> Result<bool, &'static str> {
    match all.iter().all(|sealed| sealed.pcrs != *now) {
        true if came_by_kexec => {
            Err("the TPM gets its key only after a boot by the firmware: run slipway reboot --firmware")
        }
        is_new => Ok(is_new),
    }
}

pub fn is_in_use() -> bool {
    let ways = host::config().ok().and_then(|config| config.system.disk_encryption);
    let keys = SystemDisks::load().ok().and_then(|disks| disks.record?.keys);
    (ways.is_some_and(|ways| ways.tpm) || keys.is_some_and(|keys| !keys.tpm.is_empty()))
        && [DEVICE, paths::DISK_SECRET].iter().all(|path| Path::new(path).exists())
}

/// Lets the TPM unlock the running system and this unified kernel image, and no other.
pub fn admit(image: &[u8]) -> Result<(), String> {
    let now = Pcrs::read()?;
    let arguments = if is_network_boot() { hex(&UNTOUCHED) } else { now.arguments.clone() };
    let next = Pcrs { system: hex(&uki::pcr_11(image)), arguments, ..now.clone() }.seal()?;
    let changed = Keys::change(|keys| {
        keys.tpm.retain(|sealed| sealed.pcrs == now && sealed.pcrs != next.pcrs);
        keys.tpm.push(next);
    });
    changed.map(drop).map_err(|error| error.to_string())
}

fn is_network_boot() -> bool {
    fs::read_to_string("/proc/cmdline").is_ok_and(|words| words.contains("slipway.config="))
}

fn run(arguments: &[&str]) -> Result<Vec<u8>, String> {
    match process::output(Command::new("/usr/sbin/tpm-seal").args(arguments), TIMEOUT) {
        Ok(output) if output.status.success() => Ok(output.stdout),
        Ok(output) => Err(format!("TPM: {}", String::from_utf8_lossy(&output.stderr).trim())),
        Err(error) => Err(format!("running tpm-seal: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_sealed_for_the_system_that_ran_before_kexec() {
        let now = Pcrs { secure_boot: "7".into(), system: "11".into(), arguments: "12".into() };
        assert_eq!(needs_seal(&[], &now, false), Ok(true));
        assert!(needs_seal(&[], &now, true).unwrap_err().contains("reboot --firmware"));
        assert_eq!(needs_seal(&[Sealed { pcrs: now.clone(), object: String::new() }], &now, true), Ok(false));
    }

    #[test]
    fn the_tpm_gets_several_attempts_and_no_more() {
        let mut answers = [Err("PCR_CHANGED".to_owned()), Err("PCR_CHANGED".to_owned()), Ok(7)].into_iter();
        assert_eq!(retry(|| answers.next().unwrap()), Ok(7));
        let mut attempts = 0..;
        assert_eq!(retry(|| Err::<(), _>(attempts.next().unwrap().to_string())), Err("9".to_owned()));
    }
}
