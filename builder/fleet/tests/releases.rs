//! Cluster directories and machines of every release work with today's commands. `cli/tests/releases/` has samples of them.
#![allow(clippy::unwrap_used, reason = "helpers of tests, too")]

use std::convert::Infallible;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use cluster::{directory, keys};
use fleet::changes::{Cluster, Signer, Surroundings};
use fleet::node::Site;
use fleet::node::site::LabPorts;
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use images::profile::Catalog;
use machine_config::machine::Header;
use machine_config::{MachineConfig, schema};
use node_api::reply::ConfigChange;
use progress::Progress;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use trust::envelope::{signer, verify};

const RELEASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../cli/tests/releases");

/// A machine of a release. Its replies are recorded, except those about its config.
struct FakeMachine {
    name: String,
    replies: Value,
    is_of_first_release: bool,
    header: Mutex<Header>,
}

impl FakeMachine {
    fn new(config: &MachineConfig, release: &Path) -> Arc<Self> {
        let name = config.header.machine.to_string();
        // Directories from before the first release have its machines.
        let is_of_first_release = release.ends_with("2c8f567") || release.ends_with("35c7354");
        let release = if is_of_first_release { &release.with_file_name("35c7354") } else { release };
        let replies = fs::read_to_string(release.join("replies.json")).unwrap();
        let replies = serde_json::from_str(&replies.replace("\"s1\"", &format!("{name:?}"))).unwrap();
        Arc::new(Self { name, replies, is_of_first_release, header: Mutex::new(config.header.clone()) })
    }

    /// Returns the address of its node API, which runs until the test ends.
    async fn start(self: Arc<Self>, config: &MachineConfig) -> SocketAddr {
        let chain = CertificateDer::pem_slice_iter(config.api.pair().0.as_bytes());
        let key = PrivateKeyDer::from_pem_slice(config.api.pair().1.as_bytes()).unwrap();
        let tls = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain.collect::<Result<_, _>>().unwrap(), key)
            .unwrap();
        let tls = TlsAcceptor::from(Arc::new(tls));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let (tls, machine) = (tls.clone(), Arc::clone(&self));
                tokio::spawn(async move {
                    let service = service_fn(|request| machine.answer(request));
                    let Ok(stream) = tls.accept(stream).await else { return };
                    let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
                });
            }
        });
        address
    }

    async fn answer(&self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
        let path = request.uri().path().to_owned();
        let mut reply = self.replies[&path].clone();
        match path.as_str() {
            "/v1/config" if request.method() == "GET" => {
                let Header { serial, issued, .. } = *self.header.lock().unwrap();
                reply = json!({ "machine": self.name, "cluster": "", "role": "", "serial": serial, "source": "",
                    "issued": issued, "expires": "", "text": "" });
            }
            "/v1/config" => reply = self.accept(&request.into_body().collect().await.unwrap().to_bytes()),
            "/v1/status" => reply["config_serial"] = self.serial().into(),
            _ => {}
        }
        let mut response = Response::new(Full::new(Bytes::from(reply.to_string())));
        if reply.is_null() {
            *response.status_mut() = StatusCode::NOT_FOUND;
        }
        Ok(response)
    }

    fn accept(&self, envelope: &[u8]) -> Value {
        let verified = verify(envelope, &[signer(envelope).unwrap()]).unwrap();
        let text = str::from_utf8(verified.payload()).unwrap();
        let unknown = schema::refused_by(schema::Reader::FirstRelease, &toml::from_str(text).unwrap());
        assert!(unknown.is_empty() || !self.is_of_first_release, "machines of 35c7354 refuse {unknown:?}");
        let header = MachineConfig::parse(text).unwrap().header;
        assert_eq!(header.machine.as_str(), self.name);
        let before = std::mem::replace(&mut *self.header.lock().unwrap(), header.clone()).serial;
        assert!(header.serial >= before, "machines refuse lower serials");
        json!(ConfigChange {
            serial: header.serial,
            changes: header.serial > before,
            reboot_because: None,
            confirm_within_ms: None
        })
    }

    fn serial(&self) -> u64 {
        self.header.lock().unwrap().serial
    }
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let (path, to) = (entry.as_ref().unwrap().path(), to.join(entry.unwrap().file_name()));
        if path.is_dir() { copy(&path, &to) } else { fs::copy(&path, &to).map(drop).unwrap() }
    }
}

#[tokio::test]
async fn clusters_of_every_release_can_be_changed_and_renewed() {
    let key = PathBuf::from(RELEASES).join("config.key");
    let signing_key = keys::load_signing_key(Some(&key)).unwrap();
    let samples = fs::read_dir(RELEASES).unwrap().map(|release| release.unwrap().path().join("cluster"));
    for sample in samples.filter(|sample| sample.exists()) {
        let work = tempfile::tempdir().unwrap();
        let cluster = work.path().join("cluster");
        copy(&sample, &cluster);
        let plan = directory::read_plan(&cluster, &Catalog::shipped().unwrap()).unwrap();
        let (mut machines, mut ports) = (Vec::new(), LabPorts::default());
        for (name, config) in directory::read_configs(&cluster, &signing_key).unwrap() {
            // The config of a pool has no certificate: each worker creates its own.
            if plan.pools.iter().any(|pool| pool.name == name) {
                continue;
            }
            let machine = FakeMachine::new(&config, sample.parent().unwrap());
            ports.machines.insert(name.to_string(), Arc::clone(&machine).start(&config).await);
            machines.push(machine);
        }
        let around = Surroundings {
            site: &Site::Lab { name: "sample".to_owned(), ports: Some(ports) },
            catalog: &Catalog::shipped().unwrap(),
            operator: "a test",
            progress: &Progress::silent(),
            report: &|machine, outcome| assert!(outcome.is_ok(), "{machine}: {outcome:?}"),
        };
        let serials = || machines.iter().map(|machine| machine.serial()).collect::<Vec<_>>();
        let is_outdated = directory::is_outdated(&cluster);
        let inventory = || fs::read_to_string(cluster.join("node-api/machines.toml")).unwrap();
        let (created, listed) = (serials(), inventory());
        {
            let mut opened = Cluster::load(&cluster, Some(&key), Signer::OwnKey, around).unwrap();
            let configs = opened.edited(false).unwrap();
            opened.apply(configs).await.unwrap();
        }
        let applied = serials();
        assert_eq!(applied != created, is_outdated, "{}", sample.display());
        Cluster::load(&cluster, Some(&key), Signer::OwnKey, around).unwrap().renew().await.unwrap();
        let are_renewed = serials().iter().zip(&applied).all(|(new, old)| new > old);
        assert!(are_renewed, "{}", sample.display());
        assert_eq!(inventory(), listed, "older versions of slipway read it, too");
    }
}
