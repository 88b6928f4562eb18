//! The node API of a machine with a stub as user data. It takes one request: an administrator's config.

use std::cell::Cell;
use std::error::Error;
use std::io;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use machine_config::machine::Api;
use machine_config::platform::WAITS_FOR_CONFIG;
use node_api::limits::CONFIG_BYTES_MAX;
use node_api::reply::{ErrorCode, ErrorReply};
use node_api::{Role, Verb};
use node_common::{files, paths};
use node_http::server;
use node_tls::{Identity, server_config};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use trust::pki::CertInfo;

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
    server::accept(&listener, CLIENT_TIMEOUT, &|client| Box::pin(converse(&tls, client, &accept))).await;
    Ok(())
}

/// Returns true after a config was accepted.
async fn converse(
    tls: &TlsAcceptor,
    client: TcpStream,
    accept: &impl Fn(&[u8]) -> Result<(), String>,
) -> io::Result<bool> {
    let stream = tls.accept(client).await?;
    let client =
        stream.get_ref().1.peer_certificates().and_then(|chain| CertInfo::from_der(chain.first()?).ok());
    let role =
        client.and_then(|client| Role::of_organizations(client.organizations.iter().map(String::as_str)));
    let (is_admin, is_done) = (role == Some(Role::Admin), Cell::new(false));
    let take = async |request: Request<Incoming>| {
        let route = Verb::Configure.route();
        if !is_admin
            || request.method() != route.method.as_str()
            || request.uri().path() != route.path_for("")
        {
            return Err(WAITS_FOR_CONFIG.to_owned());
        }
        let body = node_http::read(request.into_body(), CONFIG_BYTES_MAX).await;
        accept(&body.map_err(|error| error.to_string())?).map(|()| is_done.set(true))
    };
    let reply = async |request| {
        let refusal = take(request).await.err().map(|message| ErrorReply {
            error: ErrorCode::Refused,
            message,
            needs: None,
        });
        let status = if refusal.is_some() { StatusCode::CONFLICT } else { StatusCode::OK };
        (status, serde_json::to_vec(&refusal).unwrap_or_default())
    };
    // An accepted config counts, even if the client leaves before the reply.
    let _ = server::answer(stream, &|request| Box::pin(reply(request))).await;
    Ok(is_done.get())
}
