//! An HTTP server on loopback that can answer slowly, partly or with errors.

use std::collections::{HashMap, VecDeque};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The behaviour of one response.
#[derive(Debug, Clone, Copy)]
pub enum Behaviour {
    /// Sends the file after a delay.
    After(Duration),
    /// Closes the connection after this many bytes.
    BreakOff(usize),
    /// Stops sending after this many bytes.
    Stall(usize),
    Status(u16),
    /// Answers 429, with these seconds in `Retry-After`.
    Limit(u32),
}

#[derive(Debug, Clone, Default)]
pub struct Request {
    pub path: String,
    pub range: Option<String>,
    pub if_range: Option<String>,
}

#[derive(Debug, Default)]
struct State {
    files: HashMap<String, (Vec<u8>, String)>,
    redirects: HashMap<String, String>,
    behaviours: VecDeque<Behaviour>,
    requests: Vec<Request>,
}

#[derive(Debug, Clone)]
pub struct Mirror {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
}

impl Mirror {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mirror = Self { address: listener.local_addr().unwrap(), state: Arc::default() };
        let server = mirror.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let server = server.clone();
                // Tests kill clients.
                std::thread::spawn(move || drop(server.answer(stream)));
            }
        });
        mirror
    }

    /// URL of the main archive. Paths of the security archive begin with `debian-security/`.
    pub fn url(&self) -> String {
        format!("http://{}/debian", self.address)
    }

    /// URL of the server, as a snapshot archive.
    pub fn root_url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Serves a file as the snapshot archive does: its path redirects to its digest.
    pub fn put_behind_redirect(&self, path: &str, bytes: &[u8]) {
        let target = format!("file/{}", image_format::Digest::of(bytes));
        self.put(&target, bytes);
        self.state.lock().unwrap().redirects.insert(path.to_owned(), target);
    }

    pub fn put(&self, path: &str, bytes: &[u8]) {
        let tag = format!("\"{}\"", image_format::Digest::of(bytes));
        self.state.lock().unwrap().files.insert(path.to_owned(), (bytes.to_vec(), tag));
    }

    pub fn remove(&self, path: &str) {
        self.state.lock().unwrap().files.remove(path);
    }

    /// Sets the behaviour of the next responses.
    pub fn misbehave(&self, behaviours: impl IntoIterator<Item = Behaviour>) {
        self.state.lock().unwrap().behaviours = behaviours.into_iter().collect();
    }

    pub fn requests(&self) -> Vec<Request> {
        self.state.lock().unwrap().requests.clone()
    }

    fn answer(&self, mut stream: TcpStream) -> std::io::Result<()> {
        let request = read_request(&stream)?;
        let (file, behaviour) = {
            let mut state = self.state.lock().unwrap();
            state.requests.push(request.clone());
            if let Some(target) = state.redirects.get(&request.path) {
                return answer_empty(stream, &format!("302 Found\r\nLocation: /{target}"));
            }
            let behaviour = state.behaviours.pop_front().unwrap_or(Behaviour::After(Duration::ZERO));
            (state.files.get(&request.path).cloned(), behaviour)
        };
        let Some((bytes, tag)) = file else {
            return answer_empty(stream, "404 Not Found");
        };
        let from = request
            .range
            .as_deref()
            .and_then(|range| range.strip_prefix("bytes=")?.strip_suffix('-')?.parse::<usize>().ok())
            .filter(|_| request.if_range.as_ref().is_none_or(|wanted| *wanted == tag));
        let (status, body) = match from {
            Some(from) if from < bytes.len() => (206, &bytes[from..]),
            Some(_) => (416, &bytes[..0]),
            None => (200, &bytes[..]),
        };
        let (status, limit) = match behaviour {
            Behaviour::After(pause) => {
                std::thread::sleep(pause);
                (status, body.len())
            }
            Behaviour::BreakOff(limit) | Behaviour::Stall(limit) => (status, limit.min(body.len())),
            Behaviour::Status(status) => (status, 0),
            Behaviour::Limit(seconds) => {
                return answer_empty(stream, &format!("429 X\r\nRetry-After: {seconds}"));
            }
        };
        let mut head = format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\n", body.len());
        head += &format!("ETag: {tag}\r\nConnection: close\r\n");
        if let (206, Some(from)) = (status, from) {
            head += &format!("Content-Range: bytes {from}-{}/{}\r\n", bytes.len() - 1, bytes.len());
        }
        stream.write_all(format!("{head}\r\n").as_bytes())?;
        stream.write_all(&body[..limit])?;
        stream.flush()?;
        if let Behaviour::Stall(_) = behaviour {
            // Returns when the client disconnects.
            let _ = stream.read(&mut [0])?;
        }
        stream.shutdown(Shutdown::Both)
    }
}

fn answer_empty(mut stream: TcpStream, head: &str) -> std::io::Result<()> {
    stream.write_all(format!("HTTP/1.1 {head}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n").as_bytes())
}

fn read_request(stream: &TcpStream) -> std::io::Result<Request> {
    let mut lines = BufReader::new(stream).lines();
    let first = lines.next().transpose()?.unwrap_or_default();
    let path = first.split(' ').nth(1).unwrap_or_default().trim_start_matches('/');
    let path = path.strip_prefix("debian/").unwrap_or(path).to_owned();
    let mut request = Request { path, ..Request::default() };
    for line in lines {
        let line = line?;
        let Some((name, value)) = line.split_once(": ") else { break };
        match name.to_ascii_lowercase().as_str() {
            "range" => request.range = Some(value.to_owned()),
            "if-range" => request.if_range = Some(value.to_owned()),
            _ => {}
        }
    }
    Ok(request)
}
