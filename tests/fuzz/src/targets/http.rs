//! Requests to the node API after the TLS handshake, with each role.
//!
//! Each reply is valid HTTP, each error is a JSON document, and PID 1 only gets commands that the role allows.

use std::convert::Infallible;
use std::future::pending;
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use apid::answer::{Api, Client};
use apid::host::observe::Host;
use apid::logs::{Counters, LogReader, Logs, Next};
use apid::pid1::Pid1;
use hyper::Request as HttpRequest;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use machine_config::service::layout;
use node_api::Role;
use node_api::reply::ErrorReply;
use node_api::request::LogQuery;
use node_api::verb::TABLE;
use node_common::control::client::ControlError;
use node_common::control::message::{Answer, Order, Request, SupervisorStats};
use node_common::monotonic::Monotonic;
use supervisor::service::core::{Event, Services};
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio::runtime::{Builder, Runtime};
use tokio::task::yield_now;
use tokio::time::timeout;

use crate::input::Input;

/// Larger than each reply.
const PIPE: usize = 1 << 20;
/// For replies that may never end, such as followed logs.
const TIMEOUT: Duration = Duration::from_millis(2);

struct Server {
    runtime: Runtime,
    pid1: Arc<FakePid1>,
    api: Arc<Api>,
}

fn server() -> &'static Server {
    static SERVER: OnceLock<Server> = OnceLock::new();
    SERVER.get_or_init(|| {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        let pid1 = Arc::new(FakePid1::default());
        let api = Api::new(
            Arc::clone(&pid1) as Arc<dyn Pid1>,
            Arc::new(NoLogs),
            Host::at(Path::new("/nonexistent")),
        );
        Server { runtime, pid1, api: Arc::new(api) }
    })
}

pub(super) fn run(input: &[u8]) {
    let mut input = Input::new(input);
    let role = [None, Some(Role::Reader), Some(Role::Operator), Some(Role::Admin)][input.below(4)];
    let request_bytes = input.rest();
    let server = server();
    let (received, ended) = server.runtime.block_on(exchange(&server.api, role, request_bytes));
    for order in server.pid1.orders.lock().unwrap().drain(..) {
        let needed = match order {
            Order::Shutdown { .. } => Role::Admin,
            _ => Role::Operator,
        };
        assert!(role >= Some(needed), "{role:?} ordered {order:?}");
    }
    let Some((head, body)) = split(&received) else { return };
    let status: u16 = head.get(9..12).unwrap().parse().expect("a reply starts with a status line");
    assert!(TABLE.iter().all(|route| route.role == Role::Reader) || role.is_some() || status != 200);
    // Only single replies without chunks are parsed.
    let whole =
        head.to_ascii_lowercase().contains("content-length") && !body.windows(7).any(|w| w == b"HTTP/1.");
    if status >= 400 && ended && whole && !body.is_empty() {
        serde_json::from_slice::<ErrorReply>(body).expect("an error reply is a JSON document");
    }
}

fn split(received: &[u8]) -> Option<(&str, &[u8])> {
    let end = received.windows(4).position(|window| window == b"\r\n\r\n")?;
    Some((std::str::from_utf8(&received[..end]).expect("headers are text"), &received[end + 4..]))
}

/// Returns the replies, and whether the server has closed the connection.
async fn exchange(api: &Arc<Api>, role: Option<Role>, request_bytes: &[u8]) -> (Vec<u8>, bool) {
    let (ours, theirs) = duplex(PIPE);
    let client = Arc::new(Client { name: "ann".to_owned(), role, ..Client::default() });
    let service = service_fn(move |request: HttpRequest<hyper::body::Incoming>| {
        let (api, client) = (Arc::clone(api), Arc::clone(&client));
        async move { Ok::<_, Infallible>(api.answer(request, &client).await) }
    });
    let mut builder = http1::Builder::new();
    let serving =
        builder.timer(TokioTimer::new()).half_close(true).serve_connection(TokioIo::new(theirs), service);
    let asking = async {
        let (mut reading, mut writing) = tokio::io::split(ours);
        let mut received = Vec::new();
        if writing.write_all(request_bytes).await.is_err() || writing.shutdown().await.is_err() {
            return (received, true);
        }
        let listening = reading.read_to_end(&mut received);
        let ended = if may_follow(request_bytes) {
            timeout(TIMEOUT, listening).await.is_ok()
        } else {
            // libFuzzer's timeout detects a server that does not close the connection.
            let _ = listening.await;
            true
        };
        (received, ended)
    };
    let serving = async {
        let _ = serving.await;
        pending().await
    };
    let received = tokio::select! {
        received = asking => received,
        received = serving => received,
    };
    // Lets the server notice the closed connection.
    yield_now().await;
    received
}

/// `follow` can be percent-encoded.
fn may_follow(request_bytes: &[u8]) -> bool {
    memchr::memchr(b'%', request_bytes).is_some() || memchr::memmem::find(request_bytes, b"follow").is_some()
}

/// Records its commands.
#[derive(Default)]
struct FakePid1 {
    orders: Mutex<Vec<Order>>,
}

fn services() -> Services {
    let spec = "name = \"b\"\ndescription = \"x\"\nexec = [\"/bin/b\"]\nready = { by = \"notify\" }\n";
    let table = layout(&[toml::from_str(spec).unwrap()]).unwrap();
    let mut services = Services::new(table, 7, Monotonic::default());
    let _ = services.handle(Event::Time, Monotonic::default());
    services
}

thread_local! {
    static SERVICES: Services = services();
}

impl Pid1 for FakePid1 {
    fn ask(&self, request: &Request) -> Result<Answer, ControlError> {
        SERVICES.with(|services| self.answer(request, services))
    }
}

impl FakePid1 {
    fn answer(&self, request: &Request, services: &Services) -> Result<Answer, ControlError> {
        Ok(match request {
            Request::Services => {
                Answer::Services(services.ids().filter_map(|id| services.view(id)).collect())
            }
            Request::Explain(name) => match services.find(name) {
                Some(id) => Answer::Explained(services.explain(id)),
                None => Answer::Refused("there is no such service".to_owned()),
            },
            Request::Stats => Answer::Stats(SupervisorStats::default()),
            Request::Events { since, most } => Answer::Events {
                events: services.events(*since, usize::from(*most)),
                oldest: services.journal().oldest(),
                next: services.journal().next(),
            },
            Request::Do(order) => {
                self.orders.lock().unwrap().push(order.clone());
                Answer::Accepted { changes: true, next_event: 1 }
            }
            _ => Answer::Refused("not supported".to_owned()),
        })
    }
}

struct NoLogs;

impl Logs for NoLogs {
    fn open(&self, query: &LogQuery) -> Result<Box<dyn LogReader>, String> {
        if query.grep.as_deref() == Some("") { Err("empty pattern".to_owned()) } else { Ok(Box::new(NoLogs)) }
    }

    fn counters(&self) -> Result<Vec<Counters>, String> {
        Ok(Vec::new())
    }
}

impl LogReader for NoLogs {
    fn next(&mut self) -> Result<Next, String> {
        Ok(Next::End)
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    let mut add = |role: u8, text: String| seeds.push([&[role], text.as_bytes()].concat());
    for route in TABLE.iter().filter(|route| !route.path.contains("network")) {
        let (method, path) = (route.method.as_str(), route.path_for("b"));
        for role in [1, 3] {
            add(
                role,
                format!(
                    "{method} {path} HTTP/1.1\r\nhost: w1\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"
                ),
            );
        }
    }
    let body = r#"{"signal":"hup"}"#;
    add(
        3,
        format!(
            "POST /v1/services/b/signal HTTP/1.1\r\nhost: w1\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        ),
    );
    add(2, "GET /v1/logs?service=b&tail=3&follow=true HTTP/1.1\r\nhost: w1\r\n\r\n".to_owned());
    add(2, "GET /v1/events?since=2&service=b HTTP/1.1\r\nhost: w1\r\n\r\n".to_owned());
    add(1, "GET /v1/events?service=b&follow=true HTTP/1.1\r\nhost: w1\r\n\r\n".to_owned());
    add(
        3,
        "POST /v1/reboot HTTP/1.1\r\nhost: w1\r\ntransfer-encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n"
            .to_owned(),
    );
    seeds
}
