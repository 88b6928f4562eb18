//! Tests of the server over TLS on loopback.

pub(crate) mod harness;

use std::sync::atomic::Ordering;
use std::time::Duration;

use http_body_util::BodyExt;
use hyper::StatusCode;
use node_api::Role;
use node_api::limits::{BODY_BYTES_MAX, CONNECTIONS_PER_CLIENT_MAX, LOG_STREAMS_PER_CLIENT_MAX};
use node_api::reply::{Accepted, AuditLog, ErrorCode, ErrorReply, Event, LogLine, Services, Status};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpStream, UnixListener};
use tokio::time::{Instant, sleep, timeout};

use harness::{Credentials, TestServer};
use node_common::control::message::{Order, ShutdownKind};

const SOON: Duration = Duration::from_secs(5);

#[tokio::test]
async fn a_reader_can_get_services_status_and_metrics() {
    let server = TestServer::start().await;
    let mut client = server.role(Role::Reader).await;
    let services: Services = client.get("/v1/services").await.unwrap();
    assert_eq!(services.services[0].name, "kubelet");
    let status: Status = client.get("/v1/status").await.unwrap();
    assert_eq!((status.services_wanted, status.services_good), (1, 1));
    let metrics = client.text("/metrics").await.unwrap();
    for row in [
        "slipway_service_state{service=\"kubelet\",state=\"ready\"} 1\n",
        "slipway_log_dropped_lines_total{service=\"kubelet\",reason=\"limit\"} 2\n",
    ] {
        assert!(metrics.contains(row), "{metrics}");
    }
}

#[tokio::test]
async fn requests_beyond_the_clients_role_are_denied() {
    let server = TestServer::start().await;
    for (credentials, method, path, needs) in [
        (Credentials::Role(Role::Reader), "POST", "/v1/reboot", Role::Admin),
        (Credentials::Role(Role::Operator), "POST", "/v1/shutdown", Role::Admin),
        (Credentials::Role(Role::Reader), "POST", "/v1/services/kubelet/stop", Role::Operator),
        (Credentials::Organization("system:masters"), "GET", "/v1/status", Role::Reader),
    ] {
        let mut client = server.client(credentials).await.unwrap();
        let (status, reply) = client.request::<ErrorReply>(method, path, "").await.unwrap();
        assert_eq!(status, StatusCode::FORBIDDEN);
        assert_eq!((reply.error, reply.needs), (ErrorCode::Forbidden, Some(needs)));
    }
    assert_eq!(*server.pid1.orders.lock().unwrap(), []);
}

#[tokio::test]
async fn orders_reach_pid1_with_the_clients_name() {
    let server = TestServer::start().await;
    let mut client = server.role(Role::Admin).await;
    for (path, body) in [
        ("/v1/services/kubelet/stop", ""),
        ("/v1/reboot", r#"{"reason":"new\nkernel"}"#),
        ("/v1/shutdown", r#"{"now":true}"#),
    ] {
        let (status, accepted) = client.request::<Accepted>("POST", path, body).await.unwrap();
        assert_eq!((status, accepted.changes), (StatusCode::OK, true));
    }
    let shutdown = |kind, reason: &str, now| Order::Shutdown { kind, reason: reason.to_owned(), now };
    assert_eq!(
        *server.pid1.orders.lock().unwrap(),
        [
            Order::Stop("kubelet".to_owned()),
            shutdown(ShutdownKind::Reboot, "requested by ann: new kernel", false),
            shutdown(ShutdownKind::PowerOff, "requested by ann", true),
        ]
    );
}

#[tokio::test]
async fn the_audit_log_has_changes_and_denials_but_no_config() {
    let server = TestServer::start().await;
    for (role, path, body) in [
        (Role::Admin, "/v1/reboot", r#"{"reason":"new disk"}"#),
        (Role::Operator, "/v1/services/kubelet/reload", ""),
        (Role::Upgrader, "/v1/services/kubelet/stop", ""),
        (Role::Admin, "/v1/config", "trusted comment: w1 serial 7 of demo\nkey = 's3cret'"),
        (
            Role::Admin,
            "/v1/inspect/debug",
            "{\"image\":\"a\",\"layers\":[],\"command\":[\"sh\"],\"environment\":[]}\n",
        ),
    ] {
        server.role(role).await.request::<serde_json::Value>("POST", path, body).await.unwrap();
    }
    let log: AuditLog = server.role(Role::Reader).await.get("/v1/audit-log").await.unwrap();
    let [reboot, reload, stop, config, debug] = &log.entries[..] else { panic!("{log:#?}") };
    assert_eq!((&*reboot.client, reboot.role, &*reboot.address), ("ann", Some(Role::Admin), "127.0.0.1"));
    assert!(reboot.details.contains("new disk") && reboot.certificate != reload.certificate);
    let outcomes = [reboot, reload, stop].map(|entry| entry.outcome.as_deref().unwrap());
    assert_eq!(outcomes, ["ok", "cannot reload", "denied"]);
    assert_eq!((&*config.details, &*debug.details), ("serial 7", "a: sh"));
    assert!(debug.outcome.as_ref().unwrap().contains("debug-until"));
}

#[tokio::test]
async fn a_client_that_uploads_gets_the_reason_of_a_refusal() {
    let server = TestServer::start().await;
    let agent = UnixListener::bind(server.directory.path().join("update")).unwrap();
    tokio::spawn(async move {
        let mut stream = BufReader::new(agent.accept().await.unwrap().0);
        stream.read_line(&mut String::new()).await.unwrap();
        stream.write_all(b"{\"Err\":\"no\"}\n").await.unwrap();
    });
    let mut client = server.connect(Credentials::Role(Role::Admin)).await.unwrap();
    let update = vec![0; 8 << 20];
    let head =
        format!("POST /v1/upgrade/offer HTTP/1.1\r\nhost: w1\r\ncontent-length: {}\r\n\r\n", update.len());
    client.write_all(&[head.as_bytes(), &update].concat()).await.unwrap();
    client.flush().await.unwrap();
    let mut reply = [0; 1024];
    let length = client.read(&mut reply).await.unwrap();
    let reply = String::from_utf8_lossy(&reply[..length]);
    assert!(reply.starts_with("HTTP/1.1 409") && reply.contains(r#""message":"no""#), "{reply}");
}

#[tokio::test]
async fn clients_without_a_valid_certificate_are_rejected() {
    let server = TestServer::start().await;
    for credentials in [
        Credentials::None,
        Credentials::OtherAuthority,
        Credentials::Expired,
        Credentials::ServerCertificate,
        Credentials::Tls12,
    ] {
        // In TLS 1.3 a client learns of the rejection only with its first request.
        if let Ok(mut client) = server.client(credentials).await {
            assert!(client.get::<Status>("/v1/status").await.is_err(), "{credentials:?}");
        }
    }
    assert_eq!(server.pid1.requests.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn invalid_requests_get_an_error_code() {
    let server = TestServer::start().await;
    let long = format!("/v1/status?{}", "x".repeat(5000));
    let huge = format!(r#"{{"reason":"{}"}}"#, "x".repeat(BODY_BYTES_MAX));
    for (method, path, body, code) in [
        ("GET", "/", "", ErrorCode::NotFound),
        ("GET", "/v1/services/../../etc", "", ErrorCode::NotFound),
        ("GET", "/v1/services/unknown", "", ErrorCode::NotFound),
        ("POST", "/v1/services/unknown/start", "", ErrorCode::NotFound),
        ("POST", "/v1/status", "", ErrorCode::MethodNotAllowed),
        ("GET", "/v1/status?x=1", "", ErrorCode::BadRequest),
        ("GET", "/v1/logs?folow=true", "", ErrorCode::BadRequest),
        ("GET", "/v1/logs?service=../x", "", ErrorCode::BadRequest),
        ("GET", "/v1/logs?failure=first", "", ErrorCode::BadRequest),
        ("POST", "/v1/reboot", r#"{"reson":"x"}"#, ErrorCode::BadRequest),
        ("POST", "/v1/services/kubelet/signal", r#"{"signal":"stop"}"#, ErrorCode::BadRequest),
        ("POST", "/v1/services/kubelet/reload", "", ErrorCode::Refused),
        ("GET", long.as_str(), "", ErrorCode::TooLarge),
        ("POST", "/v1/reboot", huge.as_str(), ErrorCode::TooLarge),
    ] {
        // The server may close the connection after an error.
        let mut client = server.role(Role::Admin).await;
        let (status, reply) = client.request::<ErrorReply>(method, path, body).await.unwrap();
        assert_eq!(reply.error, code, "{method} {path}: {}", reply.message);
        assert_eq!(status.as_u16(), code.status());
    }
    assert_eq!(*server.pid1.orders.lock().unwrap(), []);
}

#[tokio::test]
async fn following_events_continues_after_the_last_one() {
    let server = TestServer::start().await;
    let mut client = server.role(Role::Reader).await;
    let all: Vec<Event> = client.lines("/v1/events").await.unwrap();
    assert!(all.iter().map(|event| event.number).eq(1..=600));
    let mut body = client.open("/v1/events?since=599&follow=true").await.unwrap();
    let first = timeout(SOON, body.frame()).await.unwrap().unwrap().unwrap().into_data().unwrap();
    assert_eq!(first.iter().filter(|byte| **byte == b'\n').count(), 2);
    server.pid1.new_events.store(1, Ordering::Relaxed);
    let next = timeout(SOON, body.frame()).await.unwrap().unwrap().unwrap().into_data().unwrap();
    assert_eq!(serde_json::from_slice::<Event>(&next).unwrap().number, 601);
}

#[tokio::test]
async fn streams_are_limited_per_client_and_freed_on_disconnect() {
    let server = TestServer::start().await;
    let mut streams = Vec::new();
    for n in 0..LOG_STREAMS_PER_CLIENT_MAX {
        let mut client = server.role(Role::Reader).await;
        let path = if n % 2 == 0 { "/v1/logs?follow=true" } else { "/v1/events?follow=true" };
        let mut body = client.open(path).await.unwrap();
        timeout(SOON, body.frame()).await.unwrap().unwrap().unwrap();
        streams.push((client, body));
    }
    let mut client = server.role(Role::Reader).await;
    for path in ["/v1/events", "/v1/dmesg", "/v1/logs?follow=true"] {
        let (status, reply) = client.request::<ErrorReply>("GET", path, "").await.unwrap();
        assert_eq!((status, reply.error), (StatusCode::TOO_MANY_REQUESTS, ErrorCode::TooMany), "{path}");
    }
    let mut other = server.client(Credentials::Reader("bob")).await.unwrap();
    assert_eq!(other.lines::<LogLine>("/v1/dmesg?tail=1").await.unwrap().len(), 1);
    drop(streams);
    let start = Instant::now();
    while client.lines::<LogLine>("/v1/dmesg?tail=1").await.is_err() {
        assert!(start.elapsed() < SOON);
        sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn without_pid1_services_are_unavailable_but_processes_are_listed() {
    let server = TestServer::start().await;
    server.pid1.dead.store(true, Ordering::Relaxed);
    let mut client = server.role(Role::Reader).await;
    let (status, reply) = client.request::<ErrorReply>("GET", "/v1/services", "").await.unwrap();
    assert_eq!((status, reply.error), (StatusCode::SERVICE_UNAVAILABLE, ErrorCode::Unavailable));
    let (status, _) = client.request::<serde_json::Value>("GET", "/v1/processes", "").await.unwrap();
    assert_eq!(status, StatusCode::OK);
}

#[tokio::test]
async fn clients_are_served_during_a_flood_of_invalid_connections() {
    let server = TestServer::start().await;
    let mut connected = server.role(Role::Reader).await;
    let address = server.address;
    let flood = tokio::spawn(async move {
        // Below the limit of open files.
        let mut open = std::collections::VecDeque::new();
        for n in 0..3000 {
            let Ok(mut stream) = TcpStream::connect(address).await else { continue };
            let bytes: &[u8] =
                [&b""[..], &[0x16, 3, 1, 2, 0, 1], b"GET / HTTP/1.1\r\n", &[0xff; 3000]][n % 4];
            let _ = stream.write_all(bytes).await;
            open.push_back(stream);
            if open.len() > 400 {
                open.pop_front();
            }
        }
    });
    let (mut slowest, mut new_clients) = (Duration::ZERO, 0);
    while !flood.is_finished() {
        let start = Instant::now();
        connected.get::<Status>("/v1/status").await.unwrap();
        slowest = slowest.max(start.elapsed());
        new_clients += usize::from(server.client(Credentials::Reader("bob")).await.is_ok());
    }
    assert!(new_clients > 0);
    assert!(slowest < Duration::from_secs(2), "{slowest:?}");
}

#[tokio::test]
async fn connections_are_limited_per_client_and_freed_on_disconnect() {
    let server = TestServer::start().await;
    let mut open = Vec::new();
    for _ in 0..CONNECTIONS_PER_CLIENT_MAX {
        let mut client = server.role(Role::Reader).await;
        client.get::<Status>("/v1/status").await.unwrap();
        open.push(client);
    }
    let connect = async |credentials| match server.client(credentials).await {
        Ok(mut client) => client.get::<Status>("/v1/status").await.is_ok(),
        Err(_) => false,
    };
    assert!(!connect(Credentials::Role(Role::Reader)).await);
    assert!(connect(Credentials::Reader("bob")).await);
    open.pop();
    let start = Instant::now();
    while !connect(Credentials::Role(Role::Reader)).await {
        assert!(start.elapsed() < SOON);
    }
}

#[tokio::test]
async fn an_incomplete_handshake_times_out() {
    let server = TestServer::start().await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.write_all(&[0x16, 3, 1]).await.unwrap();
    let closed = timeout(Duration::from_secs(8), stream.read_to_end(&mut Vec::new())).await;
    assert!(closed.is_ok());
}
