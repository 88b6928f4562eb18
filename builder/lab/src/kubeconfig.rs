//! The admin's kubeconfig with the lab's forwarded port.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context, Result, bail};
use cluster::private_file::{self, Readers};
use machine_config::host::split_port;
use serde_json::{Value, json};

use crate::record::kubeconfig_path;
use crate::{Lab, setup};

pub(crate) fn write(lab: &Lab, cluster: &Path) -> Result<()> {
    let status = lab.open()?.status()?;
    let Some(api) = status.forwards.iter().find(|forward| forward.name == setup::API) else { return Ok(()) };
    let path = cluster.join("admin.kubeconfig");
    let text = std::fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
    let text = through(&text, api.host)?;
    private_file::write(&kubeconfig_path(&lab.dir), text.as_bytes(), Readers::Owner)
}

/// Replaces the server's address by `forward`. The server's certificate must still be valid for the old address.
pub fn through(kubeconfig: &str, forward: SocketAddr) -> Result<String> {
    let mut config =
        fleet::kubernetes::kubeconfig::document(kubeconfig).context("reading the admin's kubeconfig")?;
    let clusters = config.get_mut("clusters").and_then(Value::as_array_mut);
    let Some(clusters) = clusters.filter(|clusters| !clusters.is_empty()) else {
        bail!("the admin's kubeconfig names no cluster");
    };
    for entry in clusters {
        let cluster = entry.get_mut("cluster").and_then(Value::as_object_mut);
        let cluster = cluster.context("the admin's kubeconfig has an empty cluster")?;
        let server = cluster.get("server").and_then(Value::as_str);
        let host = server.and_then(host_of).context("the admin's kubeconfig names no server")?.to_owned();
        cluster.insert("server".to_owned(), json!(format!("https://{forward}")));
        cluster.insert("tls-server-name".to_owned(), json!(host));
    }
    Ok(format!("{config:#}\n"))
}

/// The host of `https://HOST:PORT`.
fn host_of(url: &str) -> Option<&str> {
    let rest = url.strip_prefix("https://")?;
    let authority = rest.split('/').next()?;
    Some(split_port(authority).0).filter(|host| !host.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_server_has_another_address_and_the_same_tls_name() {
        let before = r#"{"clusters":[{"name":"demo","cluster":{"server":"https://10.77.0.10:6443","certificate-authority-data":"QQ=="}}],"users":[1]}"#;
        let after: Value =
            serde_json::from_str(&through(before, "127.0.0.1:4567".parse().unwrap()).unwrap()).unwrap();
        let cluster = &after["clusters"][0]["cluster"];
        assert_eq!(cluster["server"], "https://127.0.0.1:4567");
        assert_eq!(cluster["tls-server-name"], "10.77.0.10");
        assert_eq!(cluster["certificate-authority-data"], "QQ==");
        assert_eq!(after["users"][0], 1);
    }

    #[test]
    fn other_documents_are_refused() {
        let forward = "127.0.0.1:1".parse().unwrap();
        for text in ["", "{}", r#"{"clusters":[]}"#, r#"{"clusters":[{"cluster":{"server":"http://x"}}]}"#] {
            assert!(through(text, forward).is_err(), "{text}");
        }
    }
}
