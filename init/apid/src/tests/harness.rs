//! A server on a free port with test certificates, and fakes of PID 1 and logd.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{Request as HttpRequest, StatusCode};
use hyper_util::rt::TokioIo;
use jiff::{SignedDuration, Timestamp};
use node_api::Role;
use node_api::reply::LogLine;
use node_api::request::LogQuery;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use serde::de::DeserializeOwned;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use trust::pki::{Authority, IssuedCert, Leaf, Usage, Validity};

use crate::answer::Api;
use crate::host::observe::Host;
use crate::logs::{Counters, LogReader, Logs, Next};
use crate::pid1::Pid1;
use crate::server;
use node_common::control::client::ControlError;
use node_common::control::message::{
    Answer, EventRecord, Order, Request, ServiceView, Stamps, StateName, SupervisorStats,
};
use node_tls::Identity;

type AnyError = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, Clone, Copy)]
pub(super) enum Credentials {
    None,
    Role(Role),
    /// A reader with this name.
    Reader(&'static str),
    Organization(&'static str),
    OtherAuthority,
    Expired,
    ServerCertificate,
    Tls12,
}

pub(super) struct TestServer {
    pub(super) address: SocketAddr,
    pub(super) pid1: Arc<FakePid1>,
    /// Has the socket of the update agent, `update`.
    pub(super) directory: tempfile::TempDir,
    authority: IssuedCert,
}

fn authority() -> IssuedCert {
    let validity = Validity::starting(Timestamp::now(), Duration::from_secs(3600)).unwrap();
    Authority::generate("node-api", validity).unwrap()
}

fn issue(
    authority: &IssuedCert,
    name: &str,
    organization: &str,
    usage: Usage,
    start: Timestamp,
) -> IssuedCert {
    let leaf = Leaf {
        common_name: name.to_owned(),
        organization: Some(organization.to_owned()),
        dns_names: if usage == Usage::Server { vec!["w1".to_owned()] } else { Vec::new() },
        addresses: Vec::new(),
        usage,
    };
    let validity = Validity::starting(start, Duration::from_secs(60)).unwrap();
    Authority::from_pem(&authority.certificate, &authority.key).unwrap().issue(&leaf, validity).unwrap()
}

impl TestServer {
    pub(super) async fn start() -> Self {
        let authority = authority();
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let leaf = issue(&authority, "w1", "", Usage::Server, Timestamp::now());
        std::fs::write(path("ca.crt"), &authority.certificate).unwrap();
        std::fs::write(path("tls.pem"), leaf.certificate + &leaf.key).unwrap();
        let identity = Identity::load(&path("tls.pem"), &path("tls.pem")).unwrap();
        let config = Arc::new(node_tls::server_config(&path("ca.crt"), identity).unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let pid1 = Arc::new(FakePid1::default());
        let mut api =
            Api::new(Arc::clone(&pid1) as Arc<dyn Pid1>, Arc::new(FakeLogs), Host::at(Path::new("/")));
        api.update.socket = path("update");
        api.kexec.socket = path("kexec");
        api.debug.socket = path("debug");
        api.audit_log = crate::audit_log::AuditLog::start(directory.path().to_owned());
        tokio::spawn(server::serve(listener, config, Arc::new(api)));
        Self { address, pid1, directory, authority }
    }

    fn certificate(&self, credentials: Credentials) -> Option<IssuedCert> {
        let now = Timestamp::now();
        let client = |name, organization: &str, start| {
            issue(&self.authority, name, organization, Usage::Client, start)
        };
        let admin = Role::Admin.organization();
        Some(match credentials {
            Credentials::None => return None,
            Credentials::Role(role) => client("ann", &role.organization(), now),
            Credentials::Reader(name) => client(name, &Role::Reader.organization(), now),
            Credentials::Organization(name) => client("ann", name, now),
            Credentials::Tls12 => client("ann", &admin, now),
            Credentials::Expired => client("ann", &admin, now - SignedDuration::from_secs(120)),
            Credentials::OtherAuthority => issue(&authority(), "ann", &admin, Usage::Client, now),
            Credentials::ServerCertificate => issue(&self.authority, "ann", &admin, Usage::Server, now),
        })
    }

    pub(super) async fn client(&self, credentials: Credentials) -> Result<Client, AnyError> {
        let (sender, connection) = handshake(TokioIo::new(self.connect(credentials).await?)).await?;
        tokio::spawn(connection);
        Ok(Client(sender))
    }

    pub(super) async fn connect(&self, credentials: Credentials) -> Result<TlsStream<TcpStream>, AnyError> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(self.authority.certificate.as_bytes())?)?;
        let version = match credentials {
            Credentials::Tls12 => &rustls::version::TLS12,
            _ => &rustls::version::TLS13,
        };
        let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_protocol_versions(&[version])?
            .with_root_certificates(roots);
        let config = match self.certificate(credentials) {
            None => builder.with_no_client_auth(),
            Some(issued) => builder.with_client_auth_cert(
                vec![CertificateDer::from_pem_slice(issued.certificate.as_bytes())?],
                PrivateKeyDer::from_pem_slice(issued.key.as_bytes())?,
            )?,
        };
        let stream = TcpStream::connect(self.address).await?;
        Ok(TlsConnector::from(Arc::new(config)).connect(ServerName::try_from("w1")?, stream).await?)
    }

    pub(super) async fn role(&self, role: Role) -> Client {
        self.client(Credentials::Role(role)).await.unwrap()
    }
}

pub(super) struct Client(SendRequest<Full<Bytes>>);

impl Client {
    async fn send(
        &mut self,
        method: &str,
        path: &str,
        body: &str,
    ) -> Result<hyper::Response<Incoming>, AnyError> {
        let request = HttpRequest::builder()
            .method(method)
            .uri(path)
            .header("host", "w1")
            .body(Full::new(Bytes::from(body.to_owned())))?;
        self.0.ready().await?;
        Ok(self.0.send_request(request).await?)
    }

    pub(super) async fn request<T: DeserializeOwned>(
        &mut self,
        method: &str,
        path: &str,
        body: &str,
    ) -> Result<(StatusCode, T), AnyError> {
        let reply = self.send(method, path, body).await?;
        let status = reply.status();
        let bytes = reply.into_body().collect().await?.to_bytes();
        Ok((status, serde_json::from_slice(&bytes)?))
    }

    pub(super) async fn get<T: DeserializeOwned>(&mut self, path: &str) -> Result<T, AnyError> {
        Ok(self.request("GET", path, "").await?.1)
    }

    pub(super) async fn open(&mut self, path: &str) -> Result<Incoming, AnyError> {
        let reply = self.send("GET", path, "").await?;
        if reply.status() != StatusCode::OK {
            return Err(reply.status().to_string().into());
        }
        Ok(reply.into_body())
    }

    pub(super) async fn text(&mut self, path: &str) -> Result<String, AnyError> {
        Ok(String::from_utf8(self.open(path).await?.collect().await?.to_bytes().to_vec())?)
    }

    pub(super) async fn lines<T: DeserializeOwned>(&mut self, path: &str) -> Result<Vec<T>, AnyError> {
        let text = self.text(path).await?;
        let lines = text.lines().filter(|line| !line.is_empty());
        Ok(lines.map(serde_json::from_str).collect::<Result<_, _>>()?)
    }
}

/// Has the service `kubelet`, which cannot reload, and 600 events.
#[derive(Debug, Default)]
pub(super) struct FakePid1 {
    pub(super) orders: Mutex<Vec<Order>>,
    pub(super) requests: AtomicU64,
    pub(super) new_events: AtomicU64,
    pub(super) dead: AtomicBool,
}

pub(crate) fn service(name: &str) -> ServiceView {
    ServiceView {
        name: name.to_owned(),
        description: String::new(),
        wanted: true,
        state: StateName::Ready,
        since: 0,
        pid: None,
        starts: 1,
        failures: 0,
        held: false,
        last_end: None,
        status: None,
        stamps: Stamps::default(),
        alarm: None,
        degrades_node: false,
        milestone: true,
        could_not_ask: 0,
    }
}

impl Pid1 for FakePid1 {
    fn ask(&self, request: &Request) -> Result<Answer, ControlError> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        if self.dead.load(Ordering::Relaxed) {
            return Err(ControlError::Late);
        }
        let last = 600 + self.new_events.load(Ordering::Relaxed);
        Ok(match request {
            Request::Services => Answer::Services(vec![service("kubelet")]),
            Request::Stats => Answer::Stats(SupervisorStats { up: Some(5000), ..SupervisorStats::default() }),
            Request::ObserveShutdown => Answer::Shutdown { begun: false, stopped: false },
            Request::Events { since, most } => {
                let event = |number| EventRecord {
                    number,
                    at: number,
                    service: Some("kubelet".to_owned()),
                    change: None,
                    cause: String::new(),
                };
                let events = ((*since).max(1)..=last).take(usize::from(*most)).map(event).collect();
                Answer::Events { events, oldest: 1, next: last + 1 }
            }
            Request::Do(Order::Reload(_)) => Answer::Refused("cannot reload".to_owned()),
            Request::Do(Order::Start(name)) if name != "kubelet" => {
                Answer::Refused("no such service".to_owned())
            }
            Request::Do(order) => {
                self.orders.lock().unwrap().push(order.clone());
                Answer::Accepted { changes: true, next_event: last + 1 }
            }
            _ => Answer::Refused("not implemented".to_owned()),
        })
    }
}

/// Has five lines.
struct FakeLogs;

struct FakeReader {
    left: u64,
    follow: bool,
}

impl Logs for FakeLogs {
    fn open(&self, query: &LogQuery) -> Result<Box<dyn LogReader>, String> {
        Ok(Box::new(FakeReader { left: query.tail.unwrap_or(5).min(5), follow: query.follow }))
    }

    fn counters(&self) -> Result<Vec<Counters>, String> {
        Ok(vec![Counters { service: "kubelet".to_owned(), lines: 5, dropped: vec![("limit", 2)] }])
    }
}

impl LogReader for FakeReader {
    fn next(&mut self) -> Result<Next, String> {
        if self.left == 0 {
            if !self.follow {
                return Ok(Next::End);
            }
            std::thread::sleep(Duration::from_millis(20));
            return Ok(Next::Nothing);
        }
        self.left -= 1;
        Ok(Next::Line(LogLine {
            service: "kubelet".to_owned(),
            time: Timestamp::now().to_string(),
            at_ms: 1,
            boot: "0".repeat(32),
            number: self.left,
            text: "a line".to_owned(),
            cut: false,
            continued: false,
            dropped: 0,
        }))
    }
}
