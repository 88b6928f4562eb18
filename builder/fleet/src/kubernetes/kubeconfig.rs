//! Reads the administrator's kubeconfig. kubectl writes it as YAML, with its entries in another order and with new ones.

use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cluster::admin::USER_ENTRY;
use serde::Deserialize;
use serde_json::Value;

/// The server's URL, and PEM texts.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Access {
    pub server: String,
    pub ca: Vec<u8>,
    pub certificate: Vec<u8>,
    pub key: Vec<u8>,
}

/// An entry of `clusters`, `users` or `contexts`.
#[derive(Deserialize)]
struct Entry<T> {
    name: String,
    #[serde(alias = "cluster", alias = "user", alias = "context")]
    settings: T,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Kubeconfig {
    clusters: Vec<Entry<Cluster>>,
    users: Vec<Entry<User>>,
    contexts: Vec<Entry<Context>>,
    current_context: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Cluster {
    server: String,
    certificate_authority_data: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct User {
    client_certificate_data: Option<String>,
    client_key_data: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Context {
    cluster: String,
    user: String,
}

/// Parses a kubeconfig in JSON or YAML.
pub fn document(text: &str) -> Result<Value> {
    let documents = images::objects::documents(text)?;
    documents.into_iter().next().context("the file is empty")
}

pub(super) fn access(text: &str) -> Result<Access> {
    let config = Kubeconfig::deserialize(document(text)?)?;
    // The current context may be that of another user or cluster.
    let rank = |context: &&Entry<Context>| {
        (context.settings.user == USER_ENTRY, config.current_context.as_ref() == Some(&context.name))
    };
    let context = &config.contexts.iter().max_by_key(rank).context("it has no context")?.settings;
    let (cluster, user) = (find(&config.clusters, &context.cluster)?, find(&config.users, &context.user)?);
    let decode = |name: &str, data: &Option<String>| {
        let data = data.as_ref().with_context(|| format!("it has no {name}"))?;
        STANDARD.decode(data).with_context(|| format!("decoding {name}"))
    };
    Ok(Access {
        server: cluster.server.clone(),
        ca: decode("certificate-authority-data", &cluster.certificate_authority_data)?,
        certificate: decode("client-certificate-data", &user.client_certificate_data)?,
        key: decode("client-key-data", &user.client_key_data)?,
    })
}

fn find<'a, T>(entries: &'a [Entry<T>], name: &str) -> Result<&'a T> {
    let entry = entries.iter().find(|entry| entry.name == name);
    Ok(&entry.with_context(|| format!("its context names {name}, which it does not have"))?.settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_administrator_is_found_among_other_users_and_clusters() {
        let text = "\
clusters:
- {name: another, cluster: {server: 'https://another'}}
- {name: prod, cluster: {server: 'https://prod', certificate-authority-data: QQ==}}
users:
- {name: aaron, user: {token: x}}
- {name: admin, user: {client-certificate-data: Qg==, client-key-data: Qw==}}
contexts:
- {name: another, context: {cluster: another, user: aaron}}
- {name: prod, context: {cluster: prod, user: admin, namespace: shop}}
current-context: another
";
        let expected = Access {
            server: "https://prod".into(),
            ca: b"A".into(),
            certificate: b"B".into(),
            key: b"C".into(),
        };
        assert_eq!(access(text).unwrap(), expected);
    }
}
