//! Snapshots from the etcd agent, which has etcd's keys.

use node_api::reply::EtcdSnapshot;
use node_api::request::EtcdSnapshotRequest;
use node_common::etcd::{EtcdRequest, SOCKET};

use super::agent::{Agent, reply};
use super::answer::Body;
use super::error::ApiError;
use super::inspect::relay;
use super::stream::channel;

pub(super) fn agent() -> Agent {
    Agent { socket: SOCKET.into(), absent: "this machine is not an etcd member" }
}

/// Returns the length of the snapshot and its bytes.
pub(super) async fn snapshot(agent: &Agent, request: EtcdSnapshotRequest) -> Result<(u64, Body), ApiError> {
    let mut stream = agent.send(&EtcdRequest::Snapshot { stored: request.stored }).await?;
    let EtcdSnapshot { bytes, .. } = reply(&mut stream).await?;
    let (sender, body) = channel();
    // The client notices an error by the length.
    tokio::spawn(relay(stream, sender));
    Ok((bytes, body))
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, Write};
    use std::os::unix::net::UnixListener;

    use http_body_util::BodyExt;
    use node_api::reply::{ErrorCode, Etcd};

    use super::*;

    /// An agent that replies to one request with these bytes.
    fn agent(directory: &std::path::Path, answer: &'static [u8]) -> Agent {
        let path = directory.join("socket");
        let listener = UnixListener::bind(&path).unwrap();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = String::new();
            std::io::BufReader::new(&stream).read_line(&mut request).unwrap();
            assert!(request.contains("snapshot"), "{request}");
            stream.write_all(answer).unwrap();
        });
        Agent { socket: path, absent: "absent" }
    }

    #[tokio::test]
    async fn a_snapshot_follows_the_reply() {
        let directory = tempfile::tempdir().unwrap();
        let agent = agent(directory.path(), b"{\"Ok\":{\"name\":\"now\",\"bytes\":5}}\nab\ncd");
        let (length, body) = snapshot(&agent, EtcdSnapshotRequest::default()).await.unwrap();
        assert_eq!((length, &body.collect().await.unwrap().to_bytes()[..]), (5, &b"ab\ncd"[..]));
    }

    #[tokio::test]
    async fn the_agents_refusal_reaches_the_client() {
        let directory = tempfile::tempdir().unwrap();
        let agent = agent(directory.path(), b"{\"Err\":\"there is no stored snapshot x\"}\n");
        let refused = snapshot(&agent, EtcdSnapshotRequest { stored: Some("x".to_owned()) }).await;
        let ApiError(reply) = refused.err().unwrap();
        assert_eq!(
            (reply.error, reply.message.as_str()),
            (ErrorCode::Refused, "there is no stored snapshot x")
        );
        let none = Agent { socket: directory.path().join("none"), absent: "absent" };
        assert_eq!(none.ask::<Etcd>(&EtcdRequest::Status).await.unwrap_err().0.error, ErrorCode::NotFound);
    }
}
