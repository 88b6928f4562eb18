//! The network of a machine that cannot read STATE yet, and its greeting on the port of the node API.
//!
//! Both end with the storage agent's process. The network agent then takes over, as after its own restart.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use machine_config::families::Family;
use node_common::notify::Notifier;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use trust::disk_secret::{DiskSecret, Greeting, LINE_MAX, Wrapped};
use trust::enrolment::{KeyPair, PublicKey};

use super::record::Record;
use crate::{config, network};

const CLIENTS_MAX: usize = 64;
const CLIENT_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_secs(1);
pub(super) const OPENING: &str = "opening its disks";

pub(super) struct Early {
    pub notifier: Notifier,
    shared: Arc<Mutex<Shared>>,
    is_online: bool,
}

#[derive(Default)]
struct Shared {
    greeting: Greeting,
    key: Option<KeyPair>,
    answer: Option<DiskSecret>,
}

fn lock(shared: &Mutex<Shared>) -> MutexGuard<'_, Shared> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Early {
    pub(super) fn new() -> Self {
        let greeting = Greeting { state: OPENING.to_owned(), ..Greeting::default() };
        let shared = Arc::new(Mutex::new(Shared { greeting, ..Shared::default() }));
        Self { notifier: Notifier::from_environment(), shared, is_online: false }
    }

    pub(super) fn go_online(&mut self, record: &Record) {
        if std::mem::replace(&mut self.is_online, true) {
            return;
        }
        // A config disk repairs the network of a machine that has moved while it was off.
        let configs = [config::new_config().map(|config| config.plain()), record.config()];
        let Some(config) = configs.into_iter().flatten().max_by_key(|config| config.header.serial) else {
            return tracing::error!("the disk's network settings are unreadable: attach a config disk");
        };
        let (nic, shared) = (record.nic.clone(), Arc::clone(&self.shared));
        repeat("configuring the network", move || {
            network::run_early(config.clone(), nic.clone()).map_err(io::Error::other)
        });
        repeat("listening", move || {
            tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(serve(&shared))
        });
    }

    /// `state` continues "the machine is".
    pub(super) fn status(&mut self, state: &str) {
        self.notifier.status(state);
        lock(&self.shared).greeting = Greeting { state: state.to_owned(), ..Greeting::default() };
    }

    pub(super) fn problem(&mut self, state: &str, challenge: Option<String>) {
        self.notifier.problem(state);
        lock(&self.shared).greeting = Greeting { state: state.to_owned(), is_stuck: true, challenge };
    }

    /// The key for an operator's answer.
    pub(super) fn reply_to(&self) -> PublicKey {
        lock(&self.shared).key.get_or_insert_with(KeyPair::generate).public()
    }

    pub(super) fn answer(&self) -> Option<DiskSecret> {
        lock(&self.shared).answer.clone()
    }
}

fn repeat(doing: &'static str, work: impl Fn() -> io::Result<()> + Send + 'static) {
    thread::spawn(move || {
        while let Err(error) = work() {
            tracing::warn!(%error, "{doing}");
            thread::sleep(RETRY);
        }
    });
}

async fn serve(shared: &Mutex<Shared>) -> io::Result<()> {
    // The first address accepts IPv4, too. The second is for a kernel without IPv6.
    let addresses =
        [Family::V6, Family::V4].map(|family| SocketAddr::new(family.unspecified(), node_api::PORT));
    let listener = TcpListener::bind(&addresses[..]).await?;
    let answer = async |client: io::Result<_>| match client {
        // An error means that the client has left.
        Ok((client, _)) => drop(timeout(CLIENT_TIMEOUT, converse(client, shared)).await),
        Err(_) => sleep(RETRY).await,
    };
    stream::poll_fn(|task| listener.poll_accept(task).map(Some))
        .for_each_concurrent(CLIENTS_MAX, answer)
        .await;
    Ok(())
}

async fn converse(mut client: TcpStream, shared: &Mutex<Shared>) -> io::Result<()> {
    let (reader, mut writer) = client.split();
    let (mut reader, mut line) = (BufReader::new(reader.take(LINE_MAX)), Vec::new());
    let mut send = async |greeting: Greeting| {
        writer.write_all((serde_json::to_string(&greeting)? + "\n").as_bytes()).await
    };
    let mut greeting = lock(shared).greeting.clone();
    send(greeting.clone()).await?;
    reader.read_until(b'\n', &mut line).await?;
    let open = |wrapped: Wrapped| wrapped.open(lock(shared).key.as_ref()?).ok();
    let answer = serde_json::from_slice(&line).ok().and_then(open);
    greeting.challenge.take_if(|_| answer.is_some());
    send(greeting).await?;
    if let Some((secret, _)) = answer {
        lock(shared).answer = Some(secret);
    }
    // Closing with unread bytes of TLS would reset the connection.
    reader.read_to_end(&mut line).await.map(drop)
}
