//! A machine's TPM: a process of swtpm, which ends with that of QEMU.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, thread};

use super::hardware::{Words, text};
use crate::error::{Doing as _, Error, Result, on};
use crate::machine::place::Place;
use crate::sys;

const START_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns QEMU's options.
pub(super) fn start(place: &Place) -> Result<Words> {
    let (state, socket) = (place.kept.join("tpm"), place.scratch().join("tpm"));
    fs::create_dir_all(&state).doing(on("creating", &state))?;
    let mut swtpm = Command::new("swtpm");
    swtpm.args(["socket", "--tpm2", "--terminate", "--tpmstate", "dir=.", "--ctrl"]);
    swtpm.arg(format!("type=unixio,path={}", text(&socket))).current_dir(state).stdin(Stdio::null());
    sys::spawn_bound_to_thread(&mut swtpm, None)
        .doing(|| "starting swtpm, of the package with that name".to_owned())?;
    let started = Instant::now();
    while !socket.exists() {
        if started.elapsed() > START_TIMEOUT {
            return Err(Error::Other("swtpm has not opened its socket".to_owned()));
        }
        thread::sleep(Duration::from_millis(5));
    }
    let socket = format!("socket,id=swtpm,path={}", text(&socket));
    Ok(["-chardev", &socket, "-tpmdev", "emulator,id=tpm,chardev=swtpm", "-device", "tpm-crb,tpmdev=tpm"]
        .map(str::to_owned)
        .into())
}
