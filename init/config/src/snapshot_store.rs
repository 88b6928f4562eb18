//! The S3-compatible store to which snapshots of etcd are copied.

use serde::{Deserialize, Serialize};

use crate::pem::{Certificate, Secret};
use crate::registry::HttpUrl;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct SnapshotStore {
    /// `https://HOST/BUCKET[/PREFIX]`, or `https://BUCKET.HOST[/PREFIX]`.
    #[cfg_attr(feature = "schema", schemars(example = &"https://s3.eu-central-1.amazonaws.com/my-bucket/prod"))]
    pub url: HttpUrl,
    /// The region of the bucket.
    #[serde(default = "region")]
    #[cfg_attr(feature = "schema", schemars(example = &"eu-central-1"))]
    pub region: String,
    /// The access key ID. It only needs permission to write.
    #[cfg_attr(feature = "schema", schemars(example = &"AKIAIOSFODNN7"))]
    pub access_key: String,
    /// The secret access key. It is only sent to etcd members.
    #[cfg_attr(feature = "schema", schemars(example = &"s3cret"))]
    pub secret_key: Secret,
    /// PEM text of the CA that issued the server's certificate. Default: the public CAs.
    #[cfg_attr(feature = "schema", schemars(example = crate::pem::EXAMPLE))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<Certificate>,
}

/// The default of most stores outside AWS.
fn region() -> String {
    "us-east-1".to_owned()
}
