//! The node API of a machine with a stub as user data. It takes one request: an administrator's config.

use std::cell::Cell;
use std::error::Error;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use machine_config::machine::Api;
use machine_config::platform::WAITS_FOR_CONFIG;
use node_api::limits::CONFIG_BYTES_MAX;
use node_api::reply::{ErrorCode, ErrorReply};
use node_api::{Role, Verb};
use node_common::{files, paths};
use node_tls::{Identity, server_config};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use trust::pki::CertInfo;

const CLIENTS_MAX: usize = 64;
const CLIENT_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns when `accept` has taken a config.
pub(super) async fn serve(
    stub: &[u8],
    accept: impl Fn(&[u8]) -> Result<(), String>,
) -> Result<(), Box<dyn Error>> {
    // The whole error would quote the key.
    let api = str::from_utf8(stub).ok().and_then(|text| machine_config::nesting::from_str(text).ok());
    let api: Api = api.ok_or("it is damaged")?;
    let [ca, certificate, key] =
        ["ca.crt", "tls.crt", "tls.key"].map(|name| Path::new(paths::ENROLLED).with_file_name(name));
    for (path, text) in [(&ca, api.ca.as_pem()), (&certificate, api.pair().0), (&key, api.pair().1)] {
        files::replace(path, text.as_bytes(), 0o600)?;
    }
    let tls = TlsAcceptor::from(Arc::new(server_config(&ca, Identity::load(&certificate, &key)?)?));
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, node_api::PORT)).await?;
    let is_done = Cell::new(false);
    let accept = |envelope: &[u8]| accept(envelope).map(|()| is_done.set(true));
    let mut clients = FuturesUnordered::new();
    while !(is_done.get() && clients.is_empty()) {
        tokio::select! {
            client = listener.accept(), if !is_done.get() && clients.len() < CLIENTS_MAX => {
                clients.push(timeout(CLIENT_TIMEOUT, converse(&tls, client?.0, &accept)));
            }
            // The client gets its own errors.
            Some(_) = clients.next() => {}
        }
    }
    Ok(())
}

async fn converse(
    tls: &TlsAcceptor,
    client: TcpStream,
    accept: &impl Fn(&[u8]) -> Result<(), String>,
) -> Option<()> {
    let stream = tls.accept(client).await.ok()?;
    let client = CertInfo::from_der(stream.get_ref().1.peer_certificates()?.first()?).ok()?;
    let is_admin =
        Role::of_organizations(client.organizations.iter().map(String::as_str)) == Some(Role::Admin);
    let take = async |request: Request<Incoming>| {
        let route = Verb::Configure.route();
        if !is_admin
            || request.method() != route.method.as_str()
            || request.uri().path() != route.path_for("")
        {
            return Err(WAITS_FOR_CONFIG.to_owned());
        }
        let body = Limited::new(request.into_body(), CONFIG_BYTES_MAX).collect().await;
        accept(&body.map_err(|error| error.to_string())?.to_bytes())
    };
    let answer = service_fn(|request| async {
        let refusal = take(request).await.err().map(|message| ErrorReply {
            error: ErrorCode::Refused,
            message,
            needs: None,
        });
        let status = if refusal.is_some() { StatusCode::CONFLICT } else { StatusCode::OK };
        Response::builder()
            .status(status)
            .body(Full::new(Bytes::from(serde_json::to_vec(&refusal).unwrap_or_default())))
    });
    http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), answer).await.ok()
}
