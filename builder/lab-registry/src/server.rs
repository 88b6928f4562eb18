//! A read-only registry with a lab's images (OCI distribution specification).
//!
//! Machines use it as a mirror of all registries. containerd passes the original registry as `ns`.

use std::fs::File;
use std::io::Read;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::pin::Pin;
use std::task::{Context as Task, Poll};

use anyhow::{Context, Result};
use hyper::body::{Body, Bytes, Frame, Incoming, SizeHint};
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use image_format::Digest;

use super::ImageStore;

/// The registry's port on the lab's gateway.
pub const PORT: u16 = 5000;

/// Starts the registry on a thread of its own, and returns its address.
pub fn start(images: ImageStore) -> Result<SocketAddr> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("opening a port for the registry")?;
    let address = listener.local_addr().context("opening a port for the registry")?;
    listener.set_nonblocking(true).context("opening a port for the registry")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.context("starting the registry")?;
    std::thread::spawn(move || {
        if let Err(error) = runtime.block_on(serve(listener, images)) {
            tracing::error!(%error, "registry failed");
        }
    });
    Ok(address)
}

async fn serve(listener: TcpListener, images: ImageStore) -> std::io::Result<()> {
    let listener = tokio::net::TcpListener::from_std(listener)?;
    loop {
        let (stream, _) = listener.accept().await?;
        let images = images.clone();
        let respond = service_fn(move |request| {
            let response = respond(&images, &request);
            async { response }
        });
        tokio::spawn(async move {
            let connection = hyper::server::conn::http1::Builder::new();
            if let Err(error) = connection.serve_connection(TokioIo::new(stream), respond).await {
                tracing::debug!(%error, "connection to the registry closed");
            }
        });
    }
}

fn respond(images: &ImageStore, request: &Request<Incoming>) -> hyper::http::Result<Response<FileBody>> {
    let (path, query) = (request.uri().path(), request.uri().query().unwrap_or_default());
    let empty = |status| Response::builder().status(status).body(FileBody { file: None, left: 0 });
    if path == "/v2/" {
        return empty(StatusCode::OK);
    }
    let Some((digest, media_type)) = find(images, path, query) else {
        tracing::debug!(path, query, "not in the registry");
        return empty(StatusCode::NOT_FOUND);
    };
    let opened = File::open(images.blob(&digest)).and_then(|file| Ok((file.metadata()?.len(), file)));
    let Ok((length, file)) = opened else {
        return empty(StatusCode::NOT_FOUND);
    };
    let body = match *request.method() {
        Method::HEAD => FileBody { file: None, left: 0 },
        _ => FileBody { file: Some(file), left: length },
    };
    Response::builder()
        .header(CONTENT_TYPE, media_type)
        .header(CONTENT_LENGTH, length)
        .header("docker-content-digest", format!("sha256:{digest}"))
        .body(body)
}

/// The blob and media type for a path: `/v2/NAME/manifests/TAG`, `/v2/NAME/manifests/DIGEST` or `/v2/NAME/blobs/DIGEST`.
fn find(images: &ImageStore, path: &str, query: &str) -> Option<(Digest, String)> {
    let (rest, reference) = path.strip_prefix("/v2/")?.rsplit_once('/')?;
    let (name, kind) = rest.rsplit_once('/')?;
    let digest = |text: &str| text.strip_prefix("sha256:")?.parse::<Digest>().ok();
    match kind {
        "blobs" => Some((digest(reference)?, "application/octet-stream".to_owned())),
        "manifests" => {
            let names = images.names().ok()?;
            let manifest = if digest(reference).is_some() {
                names.into_values().find(|manifest| manifest.digest == reference)?
            } else {
                let registry =
                    query.split('&').find_map(|pair| pair.strip_prefix("ns=")).unwrap_or("docker.io");
                names.get(&format!("{}/{name}:{reference}", registry.replace("%3A", ":")))?.clone()
            };
            Some((digest(&manifest.digest)?, manifest.media_type))
        }
        _ => None,
    }
}

/// Streams a file.
struct FileBody {
    file: Option<File>,
    left: u64,
}

impl Body for FileBody {
    type Data = Bytes;
    type Error = std::io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _task: &mut Task<'_>,
    ) -> Poll<Option<std::io::Result<Frame<Bytes>>>> {
        let Some(file) = &mut self.file else { return Poll::Ready(None) };
        let mut bytes = vec![0; 256 * 1024];
        // Blocks this thread, which has no other work.
        match file.read(&mut bytes) {
            Ok(0) => Poll::Ready(None),
            Ok(count) => {
                bytes.truncate(count);
                self.left = self.left.saturating_sub(count as u64);
                Poll::Ready(Some(Ok(Frame::data(bytes.into()))))
            }
            Err(error) => Poll::Ready(Some(Err(error))),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.left == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.left)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::super::Manifest;
    use super::*;

    #[test]
    fn images_are_served_by_name_and_by_digest_and_others_are_not_found() {
        let directory = tempfile::tempdir().unwrap();
        let images = ImageStore::of(directory.path());
        let (digest, _) = images.add_blob(&mut Cursor::new("{}"), |_| ()).unwrap();
        let manifest = Manifest { digest: format!("sha256:{digest}"), media_type: "a/manifest".to_owned() };
        images.add_name("host:1/me/app:2".to_owned(), manifest).unwrap();
        let url = format!("http://{}/v2", start(images).unwrap());
        for path in ["me/app/manifests/2?ns=host%3A1", &format!("me/app/manifests/sha256:{digest}")] {
            let mut response = ureq::get(format!("{url}/{path}")).call().unwrap();
            assert_eq!(response.headers()["content-type"], "a/manifest");
            assert_eq!(response.body_mut().read_to_string().unwrap(), "{}");
            let response = ureq::head(format!("{url}/{path}")).call().unwrap();
            assert_eq!(response.headers()["content-length"], "2");
        }
        let blob = ureq::get(format!("{url}/me/app/blobs/sha256:{digest}")).call().unwrap();
        assert_eq!(blob.into_body().read_to_string().unwrap(), "{}");
        for path in ["me/app/manifests/3?ns=host%3A1", "me/app/manifests/2", "../x", "me/app/blobs/sha256:0"]
        {
            assert!(ureq::get(format!("{url}/{path}")).call().is_err(), "{path}");
        }
    }
}
