//! Connections to the Kubernetes API with the machine's credentials.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kube::{Api, ApiError};
use machine_config::host::split_port;
use machine_config::pem::Secret;
use node_common::paths;
use node_http::Server;
use node_tls::{Identity, TlsError, client_config};

/// For a request, including its response.
pub const DEADLINE: Duration = Duration::from_secs(10);
/// Longest response that is parsed.
pub const RESPONSE_MAX: usize = 8 * 1024 * 1024;

#[derive(Debug)]
pub enum Credentials {
    Certificate(Identity),
    Token(Secret),
}

/// Connects a controller to this machine's API server, if that is ready.
pub async fn local() -> Result<Api, ApiError> {
    let [certificate, key] =
        ["cluster-agent.crt", "cluster-agent.key"].map(|name| Path::new(paths::PKI).join(name));
    let identity = Identity::load(&certificate, &key).map_err(unusable)?;
    let mut api = connect("127.0.0.1:6443", Credentials::Certificate(identity)).await?;
    api.check_ready().await.map(|()| api)
}

/// `address` is `HOST:PORT`.
pub async fn connect(address: &str, credentials: Credentials) -> Result<Api, ApiError> {
    let (identity, token) = match credentials {
        Credentials::Certificate(identity) => (Some(identity), None),
        Credentials::Token(token) => (None, Some(token)),
    };
    let config =
        client_config(&Path::new(paths::PKI).join("kubernetes-ca.crt"), identity).map_err(unusable)?;
    let tls = Some((split_port(address).0.to_owned(), Arc::new(config)));
    let server = Server { address: address.to_owned(), tls, timeout: DEADLINE };
    Ok(Api::new(server.connect().await?, token, RESPONSE_MAX))
}

fn unusable(error: TlsError) -> ApiError {
    ApiError::Credentials(error.into())
}
