//! Asks the other members on their peer port whether they have data, and answers them until etcd itself does.
//!
//! The question is the same that etcd asks: `GET /members`. A machine without data answers with an empty list. It answers
//! with an error if the other machine's config names other members: both could found a cluster.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use node_common::paths;
use node_tls::{Identity, TlsError, client_config, server_config};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, ServerConfig, ServerConnection, StreamOwned};

use super::control::Member;
use super::decision::Peer;

/// For connecting, and for each read and write.
const STEP: Duration = Duration::from_secs(2);
const ACCEPT_POLL: Duration = Duration::from_millis(50);
/// Members that have started connect several times a second.
const CLIENTS_MAX: usize = 32;
const REQUEST_MAX: usize = 4 * 1024;
const ANSWER_MAX: u64 = 256 * 1024;
/// The status of a member without its data.
const GONE: &str = "410 Gone";
/// The members that the asking machine's config names.
const NAMED: &str = "Named-Members: ";

fn pki(name: &str) -> PathBuf {
    PathBuf::from(paths::PKI).join(name)
}

fn identity() -> Result<Identity, TlsError> {
    Identity::load(&pki("etcd-peer.crt"), &pki("etcd-peer.key"))
}

pub(super) fn client() -> Result<Arc<ClientConfig>, TlsError> {
    client_config(&pki("etcd-ca.crt"), Some(identity()?)).map(Arc::new)
}

/// Asks the member at `address`. `named` are the members in this machine's config, and `founders` their IDs in a new
/// cluster.
pub(super) fn ask(address: SocketAddr, tls: &Arc<ClientConfig>, named: &str, founders: &[u64]) -> Peer {
    match get(address, tls, named) {
        Ok(answer) => parse(&answer, founders),
        Err(error) => {
            tracing::debug!(%address, %error, "no answer from the member");
            Peer::Silent
        }
    }
}

fn get(address: SocketAddr, tls: &Arc<ClientConfig>, named: &str) -> io::Result<String> {
    let stream = connect(address)?;
    let session =
        ClientConnection::new(Arc::clone(tls), ServerName::from(address.ip())).map_err(io::Error::other)?;
    let mut stream = StreamOwned::new(session, stream);
    write!(stream, "GET /members HTTP/1.0\r\nHost: {address}\r\n{NAMED}{named}\r\n\r\n")?;
    let mut answer = Vec::new();
    match stream.take(ANSWER_MAX).read_to_end(&mut answer) {
        // The member may close the connection without a notification of TLS.
        Err(error) if answer.is_empty() => Err(error),
        _ => String::from_utf8(answer).map_err(io::Error::other),
    }
}

fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&address, STEP)?;
    set_timeouts(&stream)?;
    Ok(stream)
}

fn set_timeouts(stream: &TcpStream) -> io::Result<()> {
    stream.set_read_timeout(Some(STEP))?;
    stream.set_write_timeout(Some(STEP))
}

fn parse(answer: &str, founders: &[u64]) -> Peer {
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or_default();
    let status = head.split(' ').nth(1);
    if status.is_some_and(|status| GONE.starts_with(status)) {
        return Peer::DataLost;
    }
    let members: Vec<Member> = match serde_json::from_str(body) {
        Ok(members) if status == Some("200") => members,
        _ => return Peer::Silent,
    };
    if members.is_empty() {
        return Peer::Blank;
    }
    // Members of a restored cluster have other IDs.
    let is_founder = |member: &Member| !member.has_started() && founders.contains(&member.id);
    let is_this_cluster = members.len() == founders.len() && members.iter().all(is_founder);
    if is_this_cluster { Peer::Founding } else { Peer::HasData(members) }
}

/// The ID that etcd gives to a founding member.
pub(super) fn founder_id(peer_url: &str, cluster_token: &str) -> u64 {
    let digest = digest(&SHA1_FOR_LEGACY_USE_ONLY, format!("{peer_url}{cluster_token}").as_bytes());
    digest.as_ref().iter().take(8).fold(0, |id, byte| (id << 8) | u64::from(*byte))
}

/// Answers other members until it is dropped, or this process becomes etcd.
#[derive(Debug)]
pub(super) struct Responder {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Responder {
    pub(super) fn start(address: SocketAddr, was_member: bool, named: &str) -> Result<Self, StartAnswering> {
        let tls = Arc::new(server_config(&pki("etcd-ca.crt"), identity()?)?);
        let listen = || -> io::Result<TcpListener> {
            let listener = TcpListener::bind(address)?;
            listener.set_nonblocking(true)?;
            Ok(listener)
        };
        let listener = listen().map_err(|source| StartAnswering::Listen { address, source })?;
        let named: Arc<str> = named.into();
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = thread::spawn(move || {
            // Every client's thread holds a clone.
            let clients = Arc::new(());
            while !stopped.load(Ordering::Relaxed) {
                match listener.accept() {
                    Ok((stream, _)) if Arc::strong_count(&clients) <= CLIENTS_MAX => {
                        let (client, tls, named) =
                            (Arc::clone(&clients), Arc::clone(&tls), Arc::clone(&named));
                        let serve = move || {
                            let _client = client;
                            // An error means that the client has left.
                            let _ = reply(stream, &tls, was_member, &named);
                        };
                        let _ = thread::Builder::new().name("peer".to_owned()).spawn(serve);
                    }
                    Ok(_) => {}
                    Err(_) => thread::sleep(ACCEPT_POLL),
                }
            }
        });
        Ok(Self { stop, thread: Some(thread) })
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum StartAnswering {
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("listening on {address}: {source}")]
    Listen { address: SocketAddr, source: io::Error },
}

fn reply(stream: TcpStream, tls: &Arc<ServerConfig>, was_member: bool, named: &str) -> io::Result<()> {
    set_timeouts(&stream)?;
    let session = ServerConnection::new(Arc::clone(tls)).map_err(io::Error::other)?;
    let mut stream = StreamOwned::new(session, stream);
    let (mut request, mut chunk) = (Vec::new(), [0; 512]);
    // A body may follow the head.
    while !request.windows(4).any(|end| end == b"\r\n\r\n") && request.len() < REQUEST_MAX {
        match stream.read(&mut chunk)? {
            0 => break,
            n => request.extend_from_slice(chunk.get(..n).unwrap_or_default()),
        }
    }
    let request = String::from_utf8_lossy(&request);
    // etcd itself names none.
    let other = request.lines().find_map(|line| line.strip_prefix(NAMED)).filter(|other| *other != named);
    let status = match other {
        _ if was_member => GONE,
        Some(_) => "409 Conflict",
        None => "200 OK",
    };
    write!(stream, "HTTP/1.1 {status}\r\nContent-Length: 2\r\nConnection: close\r\n\r\n[]")?;
    stream.conn.send_close_notify();
    stream.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An answer of etcd 3.6 to `GET /members`.
    fn etcd(client_urls: &str) -> String {
        let head = "HTTP/1.0 200 OK\r\nX-Etcd-Cluster-Id: cdf818194e3a8c32\r\n\r\n";
        format!(
            "{head}[{{\"id\":7,\"peerURLs\":[\"https://10.0.0.1:2380\"],\"name\":\"e1\"{client_urls}}}]\n"
        )
    }

    #[test]
    fn a_cluster_is_new_until_a_founder_has_published_its_address() {
        let has_data = |client_urls: &str, founders: &[u64]| match parse(&etcd(client_urls), founders) {
            Peer::HasData(members) => members[0].name == "e1",
            _ => false,
        };
        assert_eq!(parse(&etcd(""), &[7]), Peer::Founding);
        assert!(has_data(",\"clientURLs\":[\"https://10.0.0.1:2379\"]", &[7]));
        assert!(has_data("", &[8]), "a restored cluster");
        assert!(has_data("", &[7, 8]), "a cluster that does not know this machine yet");
    }

    #[test]
    fn founders_have_the_ids_that_etcd_calculates() {
        // From a log of etcd: `--initial-cluster-token=etcd-cluster`, the default.
        assert_eq!(founder_id("http://localhost:2380", "etcd-cluster"), 0x8e9e_05c5_2164_694d);
    }

    #[test]
    fn machines_without_data_answer_each_other() {
        use std::time::Duration;

        use jiff::Timestamp;
        use trust::pki::{Authority, Leaf, Usage, Validity};

        let validity = Validity::starting(Timestamp::now(), Duration::from_secs(60)).unwrap();
        let ca = Authority::generate("etcd", validity).unwrap();
        let leaf = Leaf {
            common_name: "e1".to_owned(),
            organization: None,
            dns_names: vec![],
            addresses: vec!["127.0.0.1".parse().unwrap()],
            usage: Usage::ClientAndServer,
        };
        let pair = Authority::from_pem(&ca.certificate, &ca.key).unwrap().issue(&leaf, validity).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let (authority, own) = (dir.path().join("ca"), dir.path().join("own"));
        std::fs::write(&authority, &ca.certificate).unwrap();
        std::fs::write(&own, pair.certificate + &pair.key).unwrap();
        let load = || Identity::load(&own, &own).unwrap();
        let server = Arc::new(server_config(&authority, load()).unwrap());
        let client = Arc::new(client_config(&authority, Some(load())).unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        thread::spawn(move || {
            for was_member in [false, false, true] {
                reply(listener.accept().unwrap().0, &server, was_member, "e1,e2").unwrap();
            }
        });
        let ask = |named: &str| ask(address, &client, named, &[]);
        assert_eq!(ask("e1,e2"), Peer::Blank);
        assert_eq!(ask("e1,e2,e3"), Peer::Silent, "the configs name different members");
        assert_eq!(ask("e1,e2,e3"), Peer::DataLost);
        assert_eq!(ask("e1,e2"), Peer::Silent);
    }
}
