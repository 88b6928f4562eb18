//! Serves the page and its data on 127.0.0.1.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde::Serialize;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::sleep;

use super::guard::{Guard, Refusal};
use crate::monitor::Monitor;

/// A browser opens six.
const CONNECTIONS_MAX: usize = 32;
/// Also ends idle connections.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Several open pages share an overview.
const OVERVIEW_AGE_MAX: Duration = Duration::from_millis(500);

/// Paths, types and contents of the page.
const FILES: [(&str, &str, &str); 4] = [
    ("/", "text/html; charset=utf-8", include_str!("page/index.html")),
    ("/page.css", "text/css; charset=utf-8", include_str!("page/page.css")),
    ("/page.js", "text/javascript; charset=utf-8", include_str!("page/page.js")),
    ("/icon.svg", "image/svg+xml", include_str!("page/icon.svg")),
];

const HEADERS: [(&str, &str); 7] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("cache-control", "no-store"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "no-referrer"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
];

#[derive(Debug)]
pub struct Server {
    guard: Guard,
    monitor: Monitor,
    overview: Mutex<Option<(Instant, Bytes)>>,
}

impl Server {
    pub fn new(guard: Guard, monitor: Monitor) -> Self {
        Self { guard, monitor, overview: Mutex::new(None) }
    }

    pub async fn run(self: Arc<Self>, listener: TcpListener) -> Result<()> {
        let room = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            let permit = Arc::clone(&room).acquire_owned().await.context("waiting for other connections")?;
            let Ok((stream, _)) = listener.accept().await else {
                // The limit of open files is reached.
                sleep(OVERVIEW_AGE_MAX).await;
                continue;
            };
            let server = Arc::clone(&self);
            tokio::spawn(async move {
                server.serve(stream).await;
                drop(permit);
            });
        }
    }

    async fn serve(&self, stream: TcpStream) {
        let service = service_fn(async |request| Ok::<_, Infallible>(self.answer(&request).await));
        // A browser closes connections at any time.
        let _ = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(REQUEST_TIMEOUT)
            .serve_connection(TokioIo::new(stream), service)
            .await;
    }

    async fn answer(&self, request: &Request<Incoming>) -> Response<Full<Bytes>> {
        let answer = self.body(request).await.unwrap_or_else(|refusal| {
            (
                refusal.status(),
                "text/plain",
                Bytes::from(format!("refused: wrong {refusal:?}").to_lowercase()),
            )
        });
        let (status, kind, body) = answer;
        let mut response = Response::new(Full::new(body));
        *response.status_mut() = status;
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
        for (name, value) in HEADERS {
            headers.insert(name, HeaderValue::from_static(value));
        }
        response
    }

    async fn body(&self, request: &Request<Incoming>) -> Result<(StatusCode, &'static str, Bytes), Refusal> {
        let (method, headers, path) = (request.method(), request.headers(), request.uri().path());
        self.guard.check(method, headers)?;
        if let Some((_, kind, text)) = FILES.iter().find(|(name, ..)| *name == path) {
            return Ok((StatusCode::OK, kind, Bytes::from_static(text.as_bytes())));
        }
        if path == "/token" {
            let token = self.guard.redeem(method, headers)?.to_owned();
            return Ok((StatusCode::OK, "text/plain", token.into()));
        }
        self.guard.check_data(method, headers)?;
        let data = match path.strip_prefix("/machine/") {
            Some(name) => self.monitor.detail(name).await.map(|detail| json(&detail)),
            None => (path == "/overview").then(|| self.overview()),
        };
        Ok(match data {
            Some(data) => (StatusCode::OK, "application/json", data),
            None => (StatusCode::NOT_FOUND, "text/plain", Bytes::from_static(b"no such path")),
        })
    }

    fn overview(&self) -> Bytes {
        let mut kept = self.overview.lock().unwrap_or_else(PoisonError::into_inner);
        match &*kept {
            Some((made, document)) if made.elapsed() < OVERVIEW_AGE_MAX => document.clone(),
            _ => {
                let document = json(&self.monitor.overview());
                *kept = Some((Instant::now(), document.clone()));
                document
            }
        }
    }
}

fn json(document: &impl Serialize) -> Bytes {
    // These documents have only text as keys, so writing them cannot fail.
    serde_json::to_vec(document).unwrap_or_default().into()
}
