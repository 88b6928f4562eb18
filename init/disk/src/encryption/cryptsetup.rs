//! Encrypts a device in place. A LUKS2 header in a file is the journal, and the result is plain dm-crypt.

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use node_common::files;
use serde_json::Value;
use trust::disk_secret::{CIPHER, DiskSecret};

use crate::system_disks::DIRECTORY;
use crate::{StorageError, device, format};

pub(super) const PROGRAM: &str = "/usr/sbin/cryptsetup";
const REENCRYPT: &str = "reencrypt --force-offline-reencrypt --disable-keyring";

pub(super) struct Cryptsetup<'a> {
    device: &'a Path,
    journal: &'a Path,
    key: PathBuf,
}

impl<'a> Cryptsetup<'a> {
    pub(super) fn new(
        device: &'a Path,
        journal: &'a Path,
        secret: &DiskSecret,
        label: &str,
    ) -> Result<Self, StorageError> {
        let key = Path::new(DIRECTORY).join(label);
        files::replace(&key, &secret.volume_key(label), 0o600)?;
        Ok(Self { device, journal, key })
    }

    /// Writes only the journal, which is whole or missing after a power cut.
    pub(super) fn begin(&self) -> Result<(), StorageError> {
        let partial = &self.journal.with_extension("new");
        files::remove(partial)?;
        // The key is random, so stretching it gains nothing.
        let options = format!(
            "{REENCRYPT} --encrypt --init-only --cipher {CIPHER} --key-size 512 --sector-size 512 --luks2-keyslots-size 2M \
             --pbkdf pbkdf2 --pbkdf-force-iterations 1000 --volume-key-file {}",
            self.key.display()
        );
        self.run(&options, partial, &mut |_| ())?;
        format::sync(partial)?;
        std::fs::rename(partial, self.journal).map_err(device("renaming", partial))?;
        let directory = self.journal.parent().unwrap_or(self.journal);
        std::fs::File::open(directory).and_then(|it| it.sync_all()).map_err(device("syncing", directory))
    }

    /// Continues where the journal says. `progress` gets per cent.
    pub(super) fn finish(&self, progress: &mut dyn FnMut(u64)) -> Result<(), StorageError> {
        if self.is_unfinished()? {
            self.run("repair --disable-keyring", self.journal, &mut |_| ())?;
        }
        if self.is_unfinished()? {
            let options = format!("{REENCRYPT} --resume-only --progress-json --progress-frequency 1");
            self.run(&options, self.journal, &mut |line| percent(line).into_iter().for_each(&mut *progress))?;
        }
        // After SIGTERM, cryptsetup stops early and reports success.
        match self.is_unfinished()? {
            true => Err(StorageError::Keys("cryptsetup was interrupted".to_owned())),
            false => format::sync(self.device),
        }
    }

    fn is_unfinished(&self) -> Result<bool, StorageError> {
        let mut is_found = false;
        self.run("luksDump --dump-json-metadata", self.journal, &mut |line| {
            is_found |= line.contains("online-reencrypt")
        })?;
        Ok(is_found)
    }

    fn run(&self, options: &str, journal: &Path, line: &mut dyn FnMut(&str)) -> Result<(), StorageError> {
        run(options, &["--key-file".as_ref(), &self.key, "--header".as_ref(), journal, self.device], line)
    }
}

/// The last of `arguments` is the device. `line` gets the output.
pub(super) fn run(
    options: &str,
    arguments: &[&Path],
    line: &mut dyn FnMut(&str),
) -> Result<(), StorageError> {
    let (mut command, path) = (Command::new(PROGRAM), arguments.last().copied().unwrap_or(Path::new("")));
    command
        .args(options.split(' '))
        .args(["--batch-mode", "--disable-locks"])
        .args(arguments)
        .env("DM_DISABLE_UDEV", "1");
    let started = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = started.map_err(device(PROGRAM, path))?;
    let lines = child.stdout.take().into_iter().flat_map(|pipe| BufReader::new(pipe).lines());
    lines.map_while(Result::ok).for_each(|text| line(&text));
    let output = child.wait_with_output().map_err(device(PROGRAM, path))?;
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    let error = StorageError::Tool { program: PROGRAM, path: path.to_owned(), status: output.status, text };
    output.status.success().then_some(()).ok_or(error)
}

fn percent(line: &str) -> Option<u64> {
    let report: Value = serde_json::from_slice(line.as_bytes()).ok()?;
    let number = |name: &str| report[name].as_str()?.parse::<u64>().ok();
    number("device_bytes")?.saturating_mul(100).checked_div(number("device_size")?)
}
