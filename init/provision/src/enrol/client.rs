//! Requests to `slipway serve`.

use std::io;

use hyper::header::CONTENT_TYPE;
use hyper::{Request, StatusCode};
use node_http::HttpError;
use runtime::http::{Url, exchange};
use serde::Serialize;

#[derive(Debug)]
pub(super) enum Reply {
    /// The operator has not approved the code, or not chosen a disk yet.
    Waiting,
    /// The encrypted config or disk.
    Sealed(Vec<u8>),
    /// The server does not know the machine, or the request.
    Unknown,
}

pub(super) async fn request(url: &Url, request: &impl Serialize) -> Result<Reply, HttpError> {
    let failed = |why: String| HttpError {
        doing: "asking",
        target: url.server.to_string(),
        cause: io::Error::other(why),
    };
    let body = serde_json::to_vec(request).map_err(|error| failed(error.to_string()))?;
    match exchange(url.server, Request::post(&url.path).header(CONTENT_TYPE, "application/json"), body)
        .await?
    {
        (StatusCode::ACCEPTED, _) => Ok(Reply::Waiting),
        (StatusCode::OK, body) => Ok(Reply::Sealed(body)),
        (StatusCode::NOT_FOUND, _) => Ok(Reply::Unknown),
        (status, _) => Err(failed(format!("status {status}"))),
    }
}
