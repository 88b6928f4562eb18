//! Unix sockets for other services of the machine.

use std::fs::{self, Permissions};
use std::io::{self, BufRead, Read as _, Write};
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::net::UnixListener;
use std::path::Path;

use machine_config::service::Group;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::files::{self, FileError};

/// Room for the largest body of the node API, with the fields that apid adds.
pub const LINE_MAX: u64 = 32 << 10;

/// Replaces the socket of an earlier process. Only members of `clients` may connect.
pub fn listen(path: &Path, clients: Group) -> Result<UnixListener, FileError> {
    files::remove(path)?;
    let open = || -> io::Result<UnixListener> {
        let listener = UnixListener::bind(path)?;
        chown(path, None, Some(clients.number()))?;
        fs::set_permissions(path, Permissions::from_mode(0o660))?;
        Ok(listener)
    };
    open().map_err(|source| FileError::new("listening on", path, source))
}

/// Reads a line of JSON.
pub fn receive<T: DeserializeOwned>(client: &mut impl BufRead) -> io::Result<T> {
    let mut line = Vec::new();
    client.take(LINE_MAX).read_until(b'\n', &mut line)?;
    Ok(serde_json::from_slice(&line)?)
}

/// Writes a line of JSON.
pub fn send(mut client: impl Write, document: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(document)?;
    line.push(b'\n');
    client.write_all(&line)
}
