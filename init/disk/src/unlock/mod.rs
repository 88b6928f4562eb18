//! The service `unlock`: talks to Tang servers and operators for the storage agent, without any privileges.
//!
//! Its settings come from the record, which is not signed. It ends when the storage agent has mounted the disks.

mod listener;
pub mod network;

use std::io::{self, BufReader};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use machine_config::disk_encryption::TangServer;
use node_common::process::Outcome;
use node_common::{files, paths, socket};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use trust::disk_secret::{DiskSecret, Greeting};

use self::listener::Listener;
use crate::encryption::tang::{self, Bound};

/// Only root and the service can enter its directory.
const SOCKET: &str = "/run/slipway/unlock/socket";
/// Both services start at the same time as the storage agent.
const STARTS_WITHIN: Duration = Duration::from_secs(10);
/// Each of eight Tang servers may be slow.
const ANSWERS_WITHIN: Duration = Duration::from_secs(90);
const RETRY: Duration = Duration::from_secs(1);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Shows this on the port of the node API.
    Greet(Greeting),
    /// The reply is the public key for an operator's answer.
    ReplyTo,
    /// The reply is the secret, if an operator has sent it.
    Answer,
    /// The reply is the secret.
    Recover(Box<Bound>),
    /// The reply has the bindings to the servers that work.
    Bind(Vec<TangServer>, DiskSecret),
}

pub(crate) fn ask<T: DeserializeOwned>(request: &Request) -> Result<T, String> {
    let started = Instant::now();
    let converse = || loop {
        match UnixStream::connect(SOCKET) {
            Err(_) if started.elapsed() < STARTS_WITHIN => thread::sleep(Duration::from_millis(10)),
            service => {
                let service = service?;
                service.set_read_timeout(Some(ANSWERS_WITHIN))?;
                socket::send(&service, request)?;
                return socket::receive(&mut BufReader::new(service));
            }
        }
    };
    converse().map_err(|error| format!("asking the service unlock: {error}"))?
}

pub fn run() -> Outcome {
    files::remove(SOCKET.as_ref())?;
    let (requests, mut listener) = (UnixListener::bind(SOCKET)?, Listener::default());
    thread::spawn(move || {
        socket::serve(&requests, ANSWERS_WITHIN, &mut |client| answer(&client, &mut listener))
    });
    until_mounted(|| ());
    Ok(())
}

fn answer(client: &UnixStream, listener: &mut Listener) -> io::Result<()> {
    fn reply(client: &UnixStream, outcome: Result<impl Serialize, String>) -> io::Result<()> {
        socket::send(client, &outcome)
    }
    match socket::receive(&mut BufReader::new(client))? {
        Request::Greet(greeting) => {
            listener.show(greeting);
            reply(client, Ok(()))
        }
        Request::ReplyTo => reply(client, Ok(listener.reply_to())),
        Request::Answer => reply(client, Ok(listener.answer())),
        Request::Recover(bound) => reply(client, bound.recover()),
        Request::Bind(servers, secret) => {
            let mut bound = Vec::new();
            tang::renew(&mut bound, &servers, &secret);
            reply(client, Ok(bound))
        }
    }
}

/// Calls `poll` until the storage agent has done its last step.
fn until_mounted(mut poll: impl FnMut()) {
    let started = Instant::now();
    while !Path::new(paths::MACHINE_ID).exists() {
        poll();
        // A locked machine may wait for days.
        thread::sleep(Duration::from_millis(if started.elapsed() < STARTS_WITHIN { 10 } else { 100 }));
    }
}

/// Runs `work` again and again, until the process ends.
fn repeat(doing: &'static str, mut work: impl FnMut() -> io::Result<()> + Send + 'static) {
    thread::spawn(move || {
        loop {
            if let Err(error) = work() {
                tracing::warn!(%error, "{doing}");
                thread::sleep(RETRY);
            }
        }
    });
}
