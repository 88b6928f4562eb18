//! Passes captures and debug containers on to their agents.

use http_body_util::BodyExt as _;
use hyper::body::{Bytes, Incoming};
use node_api::inspect::{AgentRequest, CaptureRequest, DebugRequest};
use node_api::limits::{BODY_BYTES_MAX, BODY_WITHIN};
use node_api::reply::ErrorCode;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::agent::reply;
use super::answer::{Api, Body, Client, from_body};
use super::error::ApiError;
use super::stream::channel;

const CHUNK_BYTES: usize = 64 * 1024;

/// A request for a debug container, of which only the first line was read.
pub(super) struct DebugInput {
    pub request: DebugRequest,
    after_line: Bytes,
    rest: Incoming,
}

impl DebugInput {
    pub(super) async fn read(mut rest: Incoming) -> Result<Self, ApiError> {
        let mut bytes = Vec::new();
        let first_line = async {
            while bytes.len() <= BODY_BYTES_MAX {
                bytes.extend(rest.frame().await?.ok()?.into_data().ok()?);
                if let Some(end) = bytes.iter().take(BODY_BYTES_MAX).position(|byte| *byte == b'\n') {
                    return Some(end);
                }
            }
            None
        };
        let Ok(Some(end)) = timeout(BODY_WITHIN, first_line).await else {
            let message = format!("the body must begin with a line of at most {BODY_BYTES_MAX} bytes");
            return Err(ApiError::new(ErrorCode::BadRequest, message));
        };
        let after_line = bytes.split_off(end.saturating_add(1)).into();
        Ok(Self { request: from_body(&bytes)?, after_line, rest })
    }
}

impl Api {
    pub(super) async fn capture(&self, request: CaptureRequest) -> Result<Body, ApiError> {
        let mut agent = self.inspect.send(&AgentRequest::Capture(request)).await?;
        reply::<()>(&mut agent).await?;
        let (sender, body) = channel();
        tokio::spawn(relay(agent, sender));
        Ok(body)
    }

    pub(super) async fn debug(&self, input: DebugInput, client: &Client) -> Result<Body, ApiError> {
        let DebugInput { request, after_line, mut rest } = input;
        // An agent that was switched off leaves its socket behind.
        let is_off = |_| ApiError::new(ErrorCode::Refused, self.debug.absent);
        let mut agent = self.debug.send(&(&client.name, request)).await.map_err(is_off)?;
        reply::<()>(&mut agent).await?;
        let (from_agent, mut to_agent) = tokio::io::split(agent);
        let (sender, body) = channel();
        let input = async move {
            let mut outcome = to_agent.write_all(&after_line).await;
            // Also after an error: a client that is still sending would lose the agent's last line.
            while let Some(Ok(frame)) = rest.frame().await {
                if let (Ok(()), Ok(bytes)) = (&outcome, frame.into_data()) {
                    outcome = to_agent.write_all(&bytes).await;
                }
            }
            let _ = to_agent.shutdown().await;
        };
        tokio::spawn(async move {
            let input = tokio::spawn(input);
            relay(from_agent, sender).await;
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            // This closes the agent's socket, which ends the container.
            input.abort();
        });
        Ok(body)
    }
}

/// Sends an agent's bytes to the client, until one of the two leaves.
pub(super) async fn relay(mut agent: impl AsyncRead + Unpin, client: mpsc::Sender<Bytes>) {
    loop {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        let read = agent.read_buf(&mut chunk).await;
        if !matches!(read, Ok(1..)) || client.send(chunk.into()).await.is_err() {
            return;
        }
    }
}
