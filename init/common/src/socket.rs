//! The request server of the agents: a Unix socket with a line of JSON for each request and reply.

use std::fs::{self, Permissions};
use std::io::{self, BufRead, BufReader, Read as _, Write};
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::thread;
use std::time::Duration;

use machine_config::service::Group;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::files::{self, FileError};

/// Room for the largest body of the node API, with the fields that apid adds.
pub const LINE_MAX: u64 = 32 << 10;
/// Errors such as a lack of file descriptors last for some time.
const ERROR_PAUSE: Duration = Duration::from_secs(1);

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

/// Answers one client at a time; others wait in the kernel's queue. `timeout` is for each read and write.
pub fn serve(
    listener: &UnixListener,
    timeout: Duration,
    answer: &mut dyn FnMut(UnixStream) -> io::Result<()>,
) -> ! {
    loop {
        let accepted = listener.accept().and_then(|(client, _)| {
            client.set_read_timeout(Some(timeout))?;
            client.set_write_timeout(Some(timeout)).map(|()| client)
        });
        match accepted.map(&mut *answer) {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "answering a client"),
            Err(error) => {
                tracing::warn!(%error, "accepting a client");
                thread::sleep(ERROR_PAUSE);
            }
        }
    }
}

/// Answers each client in its own thread. Beyond `limit` clients, the reply is an error that names the `work`.
pub fn serve_in_threads(
    listener: &UnixListener,
    timeout: Duration,
    (limit, work): (usize, &str),
    answer: &(dyn Fn(&UnixStream) -> io::Result<()> + Sync),
) -> ! {
    thread::scope(|scope| {
        let mut running: Vec<thread::ScopedJoinHandle<'_, ()>> = Vec::new();
        serve(listener, timeout, &mut |client| {
            running.retain(|thread| !thread.is_finished());
            if running.len() >= limit {
                receive::<IgnoredAny>(&mut BufReader::new(&client))?;
                return send(&client, &Err::<(), _>(format!("{limit} {work} are running: try again later")));
            }
            // An error means that the client has left.
            running.push(thread::Builder::new().spawn_scoped(scope, move || drop(answer(&client)))?);
            Ok(())
        })
    })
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_beyond_the_limit_are_refused_while_the_others_get_their_answer() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("socket");
        let listener = UnixListener::bind(&path).unwrap();
        let echo = |client: &UnixStream| send(client, &Ok::<u8, ()>(receive(&mut BufReader::new(client))?));
        thread::spawn(move || serve_in_threads(&listener, Duration::from_mins(1), (2, "echoes"), &echo));
        let clients = [(); 3].map(|()| UnixStream::connect(&path).unwrap());
        let replies: [Result<u8, String>; 3] = [2, 1, 0].map(|n| {
            send(&clients[n], &n).unwrap();
            receive(&mut BufReader::new(&clients[n])).unwrap()
        });
        assert_eq!(replies, [Err("2 echoes are running: try again later".to_owned()), Ok(1), Ok(0)]);
    }
}
