//! An API server for tests, with the replies of a closure.

use hyper::StatusCode;
use kube::{Api, ApiError};
use node_http::Server;
use runtime::api;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, DuplexStream};

/// Gets the method, the path and the body of a request. Returns the status and the body of the reply.
pub(super) trait Reply: FnMut(&str, &str, Value) -> (StatusCode, Value) + Send + 'static {}
impl<T: FnMut(&str, &str, Value) -> (StatusCode, Value) + Send + 'static> Reply for T {}

/// Runs `test` with a connection to the server.
pub(super) fn with_api<T>(reply: impl Reply, test: impl AsyncFnOnce(Api) -> T) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let (client, server) = tokio::io::duplex(64 * 1024);
        tokio::spawn(serve(server, reply));
        let server = Server { address: "api:6443".to_owned(), tls: None, timeout: api::DEADLINE };
        test(Api::new(server.over(Box::new(client)).await.unwrap(), None, api::RESPONSE_MAX)).await
    })
}

async fn serve(stream: DuplexStream, mut reply: impl Reply) {
    let mut stream = BufReader::new(stream);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head).await.unwrap() == 0 {
                return;
            }
        }
        let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        stream.read_exact(&mut body).await.unwrap();
        let mut words = head.split(' ');
        let (method, path) = (words.next().unwrap(), words.next().unwrap());
        let (status, body) = reply(method, path, serde_json::from_slice(&body).unwrap_or_default());
        let text = body.to_string();
        let head = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n", text.len());
        stream.write_all(head.as_bytes()).await.unwrap();
        stream.write_all(text.as_bytes()).await.unwrap();
    }
}

#[test]
fn long_lists_are_read_in_pages() {
    let reply = |_: &str, path: &str, _: Value| {
        let (first, next) = match path.rsplit_once("continue=").unwrap().1 {
            "" => (0, "second"),
            _ => (500, ""),
        };
        let items: Vec<Value> =
            (first..first + 500).map(|n| json!({ "metadata": { "name": format!("{n}") } })).collect();
        (StatusCode::OK, json!({ "metadata": { "continue": next }, "items": items }))
    };
    let items = with_api(reply, async |mut api| api.list_metadata("/api/v1/nodes").await.unwrap());
    assert!(items.len() == 1000 && items[999].name == "999");
}

#[test]
fn a_list_may_be_null_but_not_missing() {
    let list = |body: Value| {
        let reply = move |_: &str, _: &str, _: Value| (StatusCode::OK, body.clone());
        with_api(reply, async |mut api| api.list_metadata("/api/v1/nodes").await)
    };
    assert!(list(json!({ "items": null })).unwrap().is_empty());
    assert!(matches!(list(json!({ "kind": "Status" })), Err(ApiError::Malformed { .. })));
}
