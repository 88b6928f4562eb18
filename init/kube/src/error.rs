//! Failed requests, and the API server's reasons.

use hyper::StatusCode;
use node_http::HttpError;
use serde::Deserialize;
use serde_json::Value;

#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    #[error(transparent)]
    Connect(#[from] HttpError),
    #[error("{0}")]
    Credentials(Box<dyn std::error::Error + Send + Sync>),
    #[error("{request}: {cause}")]
    Http { request: String, cause: std::io::Error },
    #[error("{0}: no response in time")]
    Timeout(String),
    #[error("{0}: the response has more than {1} bytes")]
    TooLong(String, usize),
    #[error("{request}: {why}")]
    Malformed { request: String, why: String },
    #[error("{request}: {status}: {}", refusal.message)]
    Refused { request: String, status: StatusCode, refusal: Refusal },
}

/// From a `Status` object.
#[derive(Debug)]
pub struct Refusal {
    pub message: String,
    pub causes: Vec<Cause>,
    /// The server asks to repeat the request later.
    pub is_busy: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Cause {
    pub message: String,
    pub field: String,
}

impl Refusal {
    pub(crate) fn parse(body: &[u8], is_busy: bool) -> Self {
        let status: Value = serde_json::from_slice(body).unwrap_or_default();
        let message = status["message"].as_str().unwrap_or("no explanation").to_owned();
        Self { message, causes: Vec::deserialize(&status["details"]["causes"]).unwrap_or_default(), is_busy }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_have_the_message_of_the_api() {
        let message_of = |body: &[u8]| Refusal::parse(body, false).message;
        assert_eq!(
            message_of(br#"{"kind":"Status","message":"namespaces \"x\" not found"}"#),
            "namespaces \"x\" not found"
        );
        assert_eq!(message_of(b"<html>"), "no explanation");
    }
}
