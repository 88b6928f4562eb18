//! The objects that decide an approval. Only the fields that the agent reads.

use kube::objects::{ListMetadata, or_empty};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

/// A CertificateSigningRequest.
#[derive(Deserialize)]
pub(super) struct Csr {
    pub spec: CsrSpec,
    #[serde(default)]
    status: CsrStatus,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct CsrSpec {
    pub signer_name: String,
    /// PEM in base64.
    pub request: String,
    #[serde(default)]
    pub usages: Vec<String>,
    #[serde(default)]
    pub username: String,
    #[serde(default)]
    pub groups: Vec<String>,
    pub expiration_seconds: Option<u64>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct CsrStatus {
    conditions: Vec<IgnoredAny>,
    certificate: Option<String>,
}

impl Csr {
    pub(super) fn is_decided(&self) -> bool {
        !self.status.conditions.is_empty() || self.status.certificate.is_some()
    }
}

/// A table of CertificateSigningRequests. Tables have short rows, however long the requests are.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Table {
    pub metadata: ListMetadata,
    #[serde(deserialize_with = "or_empty")]
    column_definitions: Vec<Column>,
    #[serde(deserialize_with = "or_empty")]
    rows: Vec<Row>,
}

#[derive(Deserialize)]
struct Column {
    name: String,
}

#[derive(Deserialize)]
struct Row {
    cells: Vec<Value>,
}

impl Table {
    /// The names of the undecided requests.
    pub(crate) fn pending(&self) -> Vec<String> {
        let cell = |row: &Row, name: &str| {
            let column = self.column_definitions.iter().position(|column| column.name == name)?;
            Some(row.cells.get(column)?.as_str()?.to_owned())
        };
        let undecided = self.rows.iter().filter(|row| cell(row, "Condition").as_deref() == Some("Pending"));
        undecided.filter_map(|row| cell(row, "Name")).collect()
    }
}
