use machine_config::pem::Secret;
use serde_json::{Value, json};

pub(super) enum Credentials {
    /// By path, so that clients load a renewed certificate.
    Certificate {
        certificate: String,
        key: String,
    },
    Token(Secret),
}

/// `ca` is the path of the CA certificate.
pub(super) fn kubeconfig(server: &str, ca: &str, credentials: &Credentials) -> Value {
    let user = match credentials {
        Credentials::Certificate { certificate, key } => {
            json!({ "client-certificate": certificate, "client-key": key })
        }
        Credentials::Token(token) => json!({ "token": token.expose() }),
    };
    json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{ "name": "slipway", "cluster": { "server": server, "certificate-authority": ca } }],
        "users": [{ "name": "own", "user": user }],
        "contexts": [{ "name": "own", "context": { "cluster": "slipway", "user": "own" } }],
        "current-context": "own",
    })
}
