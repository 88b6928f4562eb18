//! Connections to the URLs of a machine config, directly or through a proxy.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::Request;
use hyper::header::{HOST, PROXY_AUTHORIZATION};
use hyper_util::rt::TokioIo;
use machine_config::host::split_port;
use machine_config::pem::Secret;
use machine_config::proxy::Proxy;
use machine_config::registry::HttpUrl;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};

use crate::{Connection, HttpError, Server, body};

/// `ca` is PEM text. Without it, the public CAs are trusted.
pub async fn connect(
    url: &HttpUrl,
    ca: Option<&str>,
    proxy: Option<&Proxy>,
    timeout: Duration,
) -> Result<Connection, HttpError> {
    let tls = client_config(ca).map_err(|cause| HttpError {
        doing: "reading the CA of",
        target: url.host().to_owned(),
        cause,
    })?;
    let server = |url: &HttpUrl| {
        let ((name, port), has_tls) = (split_port(url.host()), url.as_str().starts_with("https:"));
        let default_port = if has_tls { ":443" } else { ":80" };
        let address = format!("{}{}", url.host(), port.map_or(default_port, |_| ""));
        Server { address, tls: has_tls.then(|| (name.to_owned(), Arc::clone(&tls))), timeout }
    };
    let target = server(url);
    let Some(Proxy { url, username, password, .. }) = proxy else { return target.connect().await };
    let mut request = Request::connect(&target.address).header(HOST, &target.address);
    if let Some(username) = username {
        let pair = format!("{username}:{}", password.as_ref().map_or("", Secret::expose));
        request = request.header(PROXY_AUTHORIZATION, format!("Basic {}", STANDARD.encode(pair)));
    }
    let proxy = server(url);
    let mut connection = proxy.connect().await?;
    let tunnel = async {
        let response = connection.send(request.body(body("")).map_err(io::Error::other)?).await?;
        match response.status() {
            status if status.is_success() => hyper::upgrade::on(response).await.map_err(io::Error::other),
            status => Err(io::Error::other(status.to_string())),
        }
    };
    target.over(Box::new(TokioIo::new(proxy.step("asking the proxy", tunnel).await?))).await
}

fn client_config(ca: Option<&str>) -> io::Result<Arc<ClientConfig>> {
    let mut roots = RootCertStore::empty();
    match ca {
        Some(ca) => {
            roots.add_parsable_certificates(CertificateDer::pem_slice_iter(ca.as_bytes()).flatten());
        }
        None => roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned()),
    }
    let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().map_err(io::Error::other)?;
    Ok(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()))
}
