//! Asks the other members on their peer port whether they have data, and answers them until etcd itself does.
//!
//! The question is the same that etcd asks: `GET /members`. A machine without data answers with an empty list. It answers
//! with an error if the other machine's config names other members: both could found a cluster.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use futures_util::future::select;
use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use node_common::paths;
use node_http::{Server, server};
use node_tls::{Identity, TlsError, client_config, server_config};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use rustls::ClientConfig;
use tokio::sync::Notify;
use tokio_rustls::TlsAcceptor;

use super::control::Member;
use super::decision::Peer;

/// For connecting, the handshake and the request each.
const STEP: Duration = Duration::from_secs(2);
const ANSWER_MAX: usize = 256 * 1024;
/// The members that the asking machine's config names.
const NAMED: &str = "named-members";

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
    let tls = Some((address.ip().to_string(), Arc::clone(tls)));
    let server = Server { address: address.to_string(), tls, timeout: STEP };
    let request = Request::get("/members").header(NAMED, named);
    match node_http::block_on(async { server.connect().await?.fetch(request, Vec::new(), ANSWER_MAX).await })
    {
        Ok(Ok((status, body))) => parse(status, &body, founders),
        _ => Peer::Silent,
    }
}

fn parse(status: StatusCode, body: &[u8], founders: &[u64]) -> Peer {
    if status == StatusCode::GONE {
        return Peer::DataLost;
    }
    let members: Vec<Member> = match serde_json::from_slice(body) {
        Ok(members) if status == StatusCode::OK => members,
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
    stop: Arc<Notify>,
    thread: Option<JoinHandle<()>>,
}

impl Responder {
    pub(super) fn start(address: SocketAddr, was_member: bool, named: &str) -> Result<Self, StartAnswering> {
        let tls = Arc::new(server_config(&pki("etcd-ca.crt"), identity()?)?);
        let started = TcpListener::bind(address)
            .and_then(|listener| Self::on(listener, tls.into(), was_member, named.to_owned()));
        started.map_err(|source| StartAnswering::Listen { address, source })
    }

    fn on(listener: TcpListener, tls: TlsAcceptor, was_member: bool, named: String) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let listener = runtime.block_on(async { tokio::net::TcpListener::from_std(listener) })?;
        let stop = Arc::new(Notify::new());
        let stopped = Arc::clone(&stop);
        let thread = thread::spawn(move || {
            let reply = async |request| (status(&request, was_member, &named), b"[]".to_vec());
            let converse = async |client| {
                server::answer(tls.accept(client).await?, &|request| Box::pin(reply(request)))
                    .await
                    .map(|()| false)
            };
            let serving =
                async { server::accept(&listener, 2 * STEP, &|client| Box::pin(converse(client))).await };
            runtime.block_on(select(pin!(serving), pin!(stopped.notified())));
        });
        Ok(Self { stop, thread: Some(thread) })
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        self.stop.notify_one();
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

fn status(request: &Request<Incoming>, was_member: bool, named: &str) -> StatusCode {
    // etcd itself names no members.
    match request.headers().get(NAMED) {
        _ if was_member => StatusCode::GONE,
        Some(other) if other != named => StatusCode::CONFLICT,
        _ => StatusCode::OK,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An answer of etcd 3.6 to `GET /members`.
    fn etcd(client_urls: &str) -> String {
        format!("[{{\"id\":7,\"peerURLs\":[\"https://10.0.0.1:2380\"],\"name\":\"e1\"{client_urls}}}]\n")
    }

    #[test]
    fn a_cluster_is_new_until_a_founder_has_published_its_address() {
        let has_data = |client_urls: &str, founders: &[u64]| match parse(
            StatusCode::OK,
            etcd(client_urls).as_bytes(),
            founders,
        ) {
            Peer::HasData(members) => members[0].name == "e1",
            _ => false,
        };
        assert_eq!(parse(StatusCode::OK, etcd("").as_bytes(), &[7]), Peer::Founding);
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
        let respond = |listener, was_member| {
            Responder::on(listener, Arc::clone(&server).into(), was_member, "e1,e2".to_owned()).unwrap()
        };
        let blank = respond(listener.try_clone().unwrap(), false);
        let ask = |named: &str| ask(address, &client, named, &[]);
        assert_eq!(ask("e1,e2"), Peer::Blank);
        assert_eq!(ask("e1,e2,e3"), Peer::Silent, "the configs name different members");
        drop(blank);
        let former = respond(listener, true);
        assert_eq!(ask("e1,e2,e3"), Peer::DataLost);
        drop(former);
        assert_eq!(ask("e1,e2"), Peer::Silent);
    }
}
