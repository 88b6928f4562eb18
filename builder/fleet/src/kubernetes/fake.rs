//! An API server for tests, with TLS and the replies of a closure.

use std::convert::Infallible;
use std::net::{Ipv4Addr, TcpListener};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster::admin::{self, User};
use cluster::{Secrets, examples};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::RETRY_AFTER;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use jiff::Timestamp;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use tokio_rustls::TlsAcceptor;
use trust::pki::{Authority, IssuedCert, Leaf, Usage, Validity};

use super::Kubernetes;
use crate::node::Site;
use crate::node::site::LabPorts;

#[derive(Debug)]
pub struct Request {
    /// Method and path.
    pub line: String,
    pub body: Value,
}

impl Request {
    /// Applies the body as a merge patch.
    pub fn merge_into(&self, object: &mut Value) {
        merge(object, &self.body);
    }
}

fn merge(object: &mut Value, patch: &Value) {
    let Value::Object(patch) = patch else { return *object = patch.clone() };
    if !object.is_object() {
        *object = json!({});
    }
    for (key, value) in patch {
        if value.is_null() {
            object.as_object_mut().unwrap().remove(key);
        } else {
            merge(&mut object[key], value);
        }
    }
}

#[derive(Debug)]
pub struct Reply {
    status: u16,
    body: Value,
}

impl Reply {
    pub fn ok(body: Value) -> Self {
        Self { status: 200, body }
    }

    /// The server stops, and asks to repeat the request.
    pub fn busy() -> Self {
        Self { status: 503, body: Value::Null }
    }

    pub fn refused(status: u16, cause: &str) -> Self {
        let details = json!({ "causes": [{ "message": cause }] });
        Self { status, body: json!({ "kind": "Status", "message": "refused", "details": details }) }
    }
}

/// Starts an API server in the test's runtime, and returns a client.
pub fn api(reply: impl FnMut(&Request) -> Reply + Send + 'static) -> Kubernetes {
    let (plan, now) = (examples::plan(examples::DEMO).unwrap(), Timestamp::now());
    let secrets = Secrets::generate(&plan, now).unwrap();
    let kubeconfig = admin::kubeconfig(&plan, &secrets, &User::admin(), 1, now).unwrap();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let ports = LabPorts { kubernetes: Some(listener.local_addr().unwrap()), ..LabPorts::default() };
    let site = Site::Lab { name: "demo".to_owned(), ports: Some(ports) };
    let client = Kubernetes::parse(&kubeconfig).unwrap().at(&site).unwrap();
    let leaf = Leaf {
        common_name: "kube-apiserver".to_owned(),
        organization: None,
        dns_names: Vec::new(),
        // The load balancer's, which is in the kubeconfig.
        addresses: vec![plan.machines[0].address.first],
        usage: Usage::Server,
    };
    let ca = &secrets.kubernetes_ca;
    let authority = Authority::from_pem(ca.certificate.as_pem(), ca.key.as_pem()).unwrap();
    let day = Validity::starting(now, Duration::from_secs(86_400)).unwrap();
    let tls = TlsAcceptor::from(Arc::new(server_config(&authority.issue(&leaf, day).unwrap())));
    listener.set_nonblocking(true).unwrap();
    let listener = tokio::net::TcpListener::from_std(listener).unwrap();
    let reply = Arc::new(Mutex::new(reply));
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let (tls, reply) = (tls.clone(), Arc::clone(&reply));
            tokio::spawn(async move {
                let service = service_fn(|request| answer(request, &reply));
                let stream = TokioIo::new(tls.accept(stream).await.unwrap());
                let _ = http1::Builder::new().serve_connection(stream, service).await;
            });
        }
    });
    client
}

fn server_config(issued: &IssuedCert) -> ServerConfig {
    let chain = CertificateDer::pem_slice_iter(issued.certificate.as_bytes());
    let key = PrivateKeyDer::from_pem_slice(issued.key.as_bytes()).unwrap();
    ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain.collect::<Result<_, _>>().unwrap(), key)
        .unwrap()
}

async fn answer(
    request: hyper::Request<Incoming>,
    reply: &Mutex<impl FnMut(&Request) -> Reply>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let line = format!("{} {}", request.method(), request.uri());
    let body = request.into_body().collect().await.unwrap().to_bytes();
    let body = serde_json::from_slice(&body).unwrap_or_default();
    let Reply { status, body } = (reply.lock().unwrap())(&Request { line, body });
    let mut response = Response::new(Full::new(Bytes::from(body.to_string())));
    *response.status_mut() = StatusCode::from_u16(status).unwrap();
    if status == 503 {
        response.headers_mut().insert(RETRY_AFTER, 1.into());
    }
    Ok(response)
}

pub(crate) fn of<T: serde::de::DeserializeOwned>(value: &serde_json::Value) -> T {
    T::deserialize(value).unwrap()
}
