//! A TLS handshake, with the CAs of the image and of the machine's config.

use std::fs;
use std::net::TcpStream;
use std::sync::Arc;

use node_common::paths;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use trust::pki::CertInfo;

const PUBLIC_CAS: &str = "/etc/ssl/certs/ca-certificates.crt";

/// Describes the server's certificate, or why it is refused.
pub(super) fn handshake(mut stream: TcpStream, host: &str) -> Result<String, String> {
    let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_root_certificates(roots())
        .with_no_client_auth();
    let name = ServerName::try_from(host.to_owned()).map_err(|error| error.to_string())?;
    let mut session = ClientConnection::new(Arc::new(config), name).map_err(|error| error.to_string())?;
    let outcome = session.complete_io(&mut stream);
    // A server may end the handshake afterwards, because this client has no certificate.
    let certificate = session.peer_certificates().and_then(|chain| CertInfo::from_der(chain.first()?).ok());
    match (certificate, outcome) {
        (Some(CertInfo { common_name, not_after, .. }), _) => {
            Ok(format!("the certificate of {common_name:?} is trusted, and valid until {not_after}"))
        }
        (None, Ok(_)) => Err("the server has closed the connection".to_owned()),
        (None, Err(error)) if error.kind() == std::io::ErrorKind::WouldBlock => {
            Err("the handshake has stalled: check the MTU".to_owned())
        }
        (None, Err(error)) => {
            Err(error.to_string().replace("UnknownIssuer", "the machine does not know its CA"))
        }
    }
}

fn roots() -> RootCertStore {
    let mut pem = fs::read_to_string(PUBLIC_CAS).unwrap_or_default();
    let config = fs::read_to_string(paths::MACHINE_REDACTED).unwrap_or_default();
    add_texts(&config.parse::<toml::Table>().unwrap_or_default().into(), &mut pem);
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem.as_bytes()).flatten());
    roots
}

fn add_texts(value: &toml::Value, pem: &mut String) {
    match value {
        toml::Value::String(text) => pem.extend([text, "\n"]),
        toml::Value::Array(values) => values.iter().for_each(|value| add_texts(value, pem)),
        toml::Value::Table(table) => table.values().for_each(|value| add_texts(value, pem)),
        _ => {}
    }
}
