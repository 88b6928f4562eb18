//! The Kubernetes API of a lab, through a forwarded port.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use ureq::Agent;
use ureq::config::Config;
use ureq::http::Uri;
use ureq::tls::{Certificate, ClientCert, PrivateKey, RootCerts, TlsConfig};
use ureq::unversioned::resolver::{ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{DefaultConnector, NextTimeout};

/// Longer than the outages to measure: a client that gives up early connects to another control plane.
const TIMEOUT: Duration = Duration::from_secs(15);

pub const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
pub const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/roles";

/// The Kubernetes API, as a lab's kubeconfig describes it.
#[derive(Debug)]
pub struct Endpoint {
    /// With the name or address of the server's certificate.
    url: String,
    forward: Forward,
    tls: TlsConfig,
}

/// Resolves every name to a forwarded port of the lab.
#[derive(Debug, Clone, Copy)]
struct Forward(std::net::SocketAddr);

impl Resolver for Forward {
    fn resolve(
        &self,
        _uri: &Uri,
        _config: &Config,
        _timeout: NextTimeout,
    ) -> Result<ResolvedSocketAddrs, ureq::Error> {
        let mut addresses = self.empty();
        addresses.push(self.0);
        Ok(addresses)
    }
}

impl Endpoint {
    pub fn from_kubeconfig(path: &Path) -> Result<Self> {
        let text = std::fs::read(path).with_context(|| format!("reading {}", path.display()))?;
        let config: Value =
            serde_json::from_slice(&text).with_context(|| format!("parsing {}", path.display()))?;
        let (cluster, user) = (&config["clusters"][0]["cluster"], &config["users"][0]["user"]);
        let text = |value: &Value, field: &str| {
            let text = value[field].as_str().map(str::to_owned);
            text.with_context(|| format!("the kubeconfig has no {field}"))
        };
        let pem = |value: &Value, field: &str| {
            STANDARD
                .decode(text(value, field)?)
                .with_context(|| format!("decoding {field} of the kubeconfig"))
        };
        let server = text(cluster, "server")?;
        let forward = server.trim_start_matches("https://").parse();
        let forward = Forward(forward.with_context(|| format!("{server} is not a port of this host"))?);
        let authority = Certificate::from_pem(&pem(cluster, "certificate-authority-data")?)
            .context("reading the cluster's CA certificate")?;
        let certificate = Certificate::from_pem(&pem(user, "client-certificate-data")?)
            .context("reading the client certificate")?;
        let key = PrivateKey::from_pem(&pem(user, "client-key-data")?).context("reading the client's key")?;
        let tls = TlsConfig::builder()
            .root_certs(RootCerts::new_with_certs(&[authority]))
            .client_cert(Some(ClientCert::new_with_certs(&[certificate], key)))
            .build();
        Ok(Endpoint { url: format!("https://{}", text(cluster, "tls-server-name")?), forward, tls })
    }

    pub fn agent(&self) -> Agent {
        let config =
            Agent::config_builder().tls_config(self.tls.clone()).proxy(None).timeout_global(Some(TIMEOUT));
        Agent::with_parts(config.build(), DefaultConnector::default(), self.forward)
    }

    pub fn get(&self, path: &str) -> Result<Value> {
        let url = format!("{}{path}", self.url);
        let text = self.agent().get(&url).call().and_then(|mut response| response.body_mut().read_to_vec());
        serde_json::from_slice(&text.with_context(|| format!("reading {url}"))?)
            .with_context(|| format!("parsing {url}"))
    }

    /// Creates an object, unless it exists, and returns its URL.
    pub fn create(&self, path: &str, name: &str, object: &Value) -> Result<String> {
        let all = format!("{}{path}", self.url);
        let request = self.agent().post(&all).header("content-type", "application/json");
        match request.send(object.to_string()) {
            Ok(_) | Err(ureq::Error::StatusCode(409)) => Ok(format!("{all}/{name}")),
            Err(error) => bail!("creating {all}/{name}: {error}"),
        }
    }
}
