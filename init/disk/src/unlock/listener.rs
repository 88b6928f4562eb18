//! Greets clients on the port of the node API, and takes an operator's answer to a locked machine.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use machine_config::families::Family;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use trust::disk_secret::{DiskSecret, Greeting, LINE_MAX, Wrapped};
use trust::enrolment::{KeyPair, PublicKey};

use super::repeat;

const CLIENT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Listener {
    shared: Arc<Mutex<Shared>>,
    is_listening: bool,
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

impl Listener {
    /// The port opens with the first greeting.
    pub(super) fn show(&mut self, greeting: Greeting) {
        lock(&self.shared).greeting = greeting;
        if !std::mem::replace(&mut self.is_listening, true) {
            let shared = Arc::clone(&self.shared);
            repeat("listening", move || node_http::block_on(serve(&shared))?);
        }
    }

    /// The key for an operator's answer.
    pub(super) fn reply_to(&self) -> PublicKey {
        lock(&self.shared).key.get_or_insert_with(KeyPair::generate).public()
    }

    pub(super) fn answer(&self) -> Option<DiskSecret> {
        lock(&self.shared).answer.clone()
    }
}

async fn serve(shared: &Mutex<Shared>) -> io::Result<()> {
    // The first address accepts IPv4, too. The second is for a kernel without IPv6.
    let addresses =
        [Family::V6, Family::V4].map(|family| SocketAddr::new(family.unspecified(), node_api::PORT));
    let listener = TcpListener::bind(&addresses[..]).await?;
    node_http::server::accept(&listener, CLIENT_TIMEOUT, &|client| Box::pin(converse(client, shared))).await;
    Ok(())
}

async fn converse(mut client: TcpStream, shared: &Mutex<Shared>) -> io::Result<bool> {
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
    reader.read_to_end(&mut line).await.map(|_| false)
}
