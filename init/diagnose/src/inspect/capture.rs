//! Captures packets, and sends them as lines of JSON.

use std::io::{self, BufWriter, Write as _};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use net::links;
use node_api::inspect::{CaptureRequest, Captured};
use node_api::limits::{CAPTURE_BYTES_MAX, CAPTURE_SECONDS_MAX};
use node_common::socket;
use node_sys::packet::Capture;
use runtime::machine;

use super::{filter, probe};

/// The longest time until the client sees a packet, and until the agent notices that the client has left.
const FLUSH_EVERY: Duration = Duration::from_millis(250);
/// NICs merge segments into frames of 64 KiB.
const FRAME_MAX: usize = 128 * 1024;
/// Types of links in /sys.
const ETHERNET: u32 = 1;
const LOOPBACK: u32 = 772;

struct Source {
    link: String,
    socket: Capture,
    /// It shows each frame twice.
    is_loopback: bool,
}

pub(super) fn serve(client: &UnixStream, request: &CaptureRequest) -> io::Result<()> {
    let source = match open(request) {
        Ok(source) => source,
        Err(why) => return socket::send(client, &Err::<(), _>(why)),
    };
    socket::send(client, &Ok::<_, String>(()))?;
    socket::send(client, &Captured::Start { link: source.link.clone() })?;
    let mut out = BufWriter::with_capacity(FRAME_MAX, client);
    let reason = copy(&source, request, &mut out)?;
    socket::send(&mut out, &Captured::End { reason, dropped: source.socket.dropped()?.into() })?;
    out.flush()
}

fn open(request: &CaptureRequest) -> Result<Source, String> {
    if !(1..=CAPTURE_SECONDS_MAX).contains(&request.seconds) {
        return Err(format!("a capture lasts 1 to {CAPTURE_SECONDS_MAX} seconds"));
    }
    let link = link(request)?;
    let kind = links::number(&link, "type");
    let index = links::number(&link, "ifindex").filter(|_| matches!(kind, Some(ETHERNET | LOOPBACK)));
    let index = index.ok_or_else(|| format!("{link} is no Ethernet link"))?;
    let socket =
        Capture::open(index, FLUSH_EVERY).map_err(|error| format!("capturing on {link}: {error}"))?;
    Ok(Source { link, socket, is_loopback: kind == Some(LOOPBACK) })
}

fn link(request: &CaptureRequest) -> Result<String, String> {
    match (&request.link, request.pod) {
        (Some(_), Some(_)) => Err("name a link or a pod, not both".to_owned()),
        (Some(link), None) if links::names().contains(link) => Ok(link.clone()),
        (Some(link), None) => Err(format!("there is no link {link}, only {}", links::names().join(", "))),
        (None, Some(pod)) => {
            // Even if a policy drops the ping, the bridge learns the pod's port from ARP.
            probe::answers(pod);
            links::of_pod(pod).ok_or_else(|| format!("no pod of this machine has the address {pod}"))
        }
        (None, None) => {
            let own = machine::load_plain().map_err(|error| error.to_string())?.network.address;
            links::route(own.first).map(|route| route.link).ok_or_else(|| "name a link".to_owned())
        }
    }
}

/// Returns why the capture has ended.
fn copy(source: &Source, request: &CaptureRequest, out: &mut impl io::Write) -> io::Result<String> {
    let (started, mut flushed) = (Instant::now(), Instant::now());
    let (mut buffer, mut packets, mut bytes) = (vec![0; FRAME_MAX], 0, 0);
    loop {
        if request.packets.is_some_and(|most| packets >= most) {
            return Ok(format!("{packets} packets were captured"));
        } else if started.elapsed().as_secs() >= request.seconds.into() {
            return Ok(format!("{} s have passed", request.seconds));
        } else if bytes >= CAPTURE_BYTES_MAX {
            return Ok(format!("the limit of {} MiB is reached", CAPTURE_BYTES_MAX >> 20));
        }
        if flushed.elapsed() >= FLUSH_EVERY {
            // The empty line is a heartbeat.
            out.write_all(b"\n").and_then(|()| out.flush())?;
            flushed = Instant::now();
        }
        let (length, is_sent) = match source.socket.receive(&mut buffer) {
            Ok(Some(received)) => received,
            Ok(None) => continue,
            Err(error) => return Ok(format!("reading {}: {error}", source.link)),
        };
        let frame = buffer.get(..length).unwrap_or(&buffer);
        if (is_sent && source.is_loopback) || !filter::keeps(request, frame) {
            continue;
        }
        let kept = request.snap_length.and_then(|most| frame.get(..most as usize)).unwrap_or(frame);
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let (time_us, length) =
            (now.as_micros().try_into().unwrap_or(0), length.try_into().unwrap_or(u32::MAX));
        socket::send(&mut *out, &Captured::Packet { time_us, length, bytes: STANDARD.encode(kept) })?;
        (packets, bytes) = (packets + 1, bytes + kept.len() as u64);
    }
}
