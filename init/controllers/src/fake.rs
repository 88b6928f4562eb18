//! An API server for tests, with the replies of a closure.

use hyper::StatusCode;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, DuplexStream};

use super::client::Api;

/// Gets the method, the path and the body of a request. Returns the status and the body of the reply.
pub(super) trait Reply: FnMut(&str, &str, Value) -> (StatusCode, Value) + Send + 'static {}
impl<T: FnMut(&str, &str, Value) -> (StatusCode, Value) + Send + 'static> Reply for T {}

/// Runs `test` with a connection to the server.
pub(super) fn with_api<T>(reply: impl Reply, test: impl AsyncFnOnce(Api) -> T) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let (client, server) = tokio::io::duplex(64 * 1024);
        tokio::spawn(serve(server, reply));
        test(Api::over(client).await.unwrap()).await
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
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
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
