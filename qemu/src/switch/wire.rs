//! A cable: a unix socket that carries Ethernet frames.
//!
//! Frames for a machine that does not keep up go into a bounded queue. When the queue is full, they are dropped.

use crate::Framing;
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::os::fd::OwnedFd;
use std::rc::Rc;

use rustix::io::{Errno, read, write};
use rustix::net::{RecvFlags, SendAncillaryBuffer, SendFlags, recv, send, sendmsg};
use tokio::io::unix::AsyncFd;
use tokio::sync::Notify;

/// Bytes that may wait for one machine. A burst of TCP must survive a machine that was just scheduled away; a stopped
/// machine must not collect seconds of stale frames.
const QUEUE_LIMIT: usize = 1 << 20;

/// The largest frame, jumbo frames included.
pub(super) const FRAME_LIMIT: usize = 65_550;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sent {
    Now,
    Queued,
    Dropped,
}

/// The sending half of a cable.
#[derive(Debug)]
pub(super) struct Wire {
    socket: Rc<AsyncFd<OwnedFd>>,
    framing: Framing,
    waiting: VecDeque<Vec<u8>>,
    waiting_bytes: usize,
    /// Bytes of the first waiting frame that were sent already. Always 0 for messages.
    head_sent: usize,
    backlog: Rc<Notify>,
}

impl Wire {
    pub(super) fn new(socket: Rc<AsyncFd<OwnedFd>>, framing: Framing) -> Self {
        let backlog = Rc::new(Notify::new());
        Wire { socket, framing, waiting: VecDeque::new(), waiting_bytes: 0, head_sent: 0, backlog }
    }

    /// Notified when a frame was queued.
    pub(super) fn backlog(&self) -> Rc<Notify> {
        Rc::clone(&self.backlog)
    }

    pub(super) fn is(&self, socket: &Rc<AsyncFd<OwnedFd>>) -> bool {
        Rc::ptr_eq(&self.socket, socket)
    }

    /// Sends or queues a frame, without blocking. Frames for a broken socket are dropped until the reader unplugs it.
    pub(super) fn send(&mut self, frame: &[u8]) -> Sent {
        if !self.waiting.is_empty() {
            return self.queue(frame, 0);
        }
        match self.send_now(frame) {
            Ok(done) if done >= self.wire_length(frame) => Sent::Now,
            Ok(done) => self.queue(frame, done),
            Err(Errno::AGAIN | Errno::NOBUFS) => self.queue(frame, 0),
            Err(_) => Sent::Dropped,
        }
    }

    /// User-mode Linux takes a message of one byte for the state of its carrier: see `um-cable.patch`.
    pub(super) fn send_carrier(&mut self, on: bool) {
        if self.framing == Framing::Message {
            self.send(&[on.into()]);
        }
    }

    fn wire_length(&self, frame: &[u8]) -> usize {
        match self.framing {
            Framing::Message | Framing::Tap => frame.len(),
            Framing::Stream => frame.len() + 4,
        }
    }

    fn send_now(&self, frame: &[u8]) -> rustix::io::Result<usize> {
        let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
        match self.framing {
            Framing::Message => send(self.socket.get_ref(), frame, flags),
            Framing::Tap => write(self.socket.get_ref(), frame),
            Framing::Stream => {
                let length = stream_header(frame);
                let parts = [IoSlice::new(&length), IoSlice::new(frame)];
                sendmsg(self.socket.get_ref(), &parts, &mut SendAncillaryBuffer::default(), flags)
            }
        }
    }

    fn queue(&mut self, frame: &[u8], already_sent: usize) -> Sent {
        // A frame that was partly sent must be completed, or the stream loses its framing.
        if already_sent == 0 && self.waiting_bytes + frame.len() > QUEUE_LIMIT {
            return Sent::Dropped;
        }
        let mut bytes = Vec::with_capacity(self.wire_length(frame));
        if self.framing == Framing::Stream {
            bytes.extend_from_slice(&stream_header(frame));
        }
        bytes.extend_from_slice(frame);
        if already_sent > 0 {
            self.head_sent = already_sent;
        }
        self.waiting_bytes += bytes.len();
        self.waiting.push_back(bytes);
        self.backlog.notify_one();
        Sent::Queued
    }

    /// Sends the queued frames. Fails with `WouldBlock` while the socket is full.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        while let Some(head) = self.waiting.front() {
            let rest = head.get(self.head_sent..).unwrap_or_default();
            let sent = match self.framing {
                Framing::Tap => write(self.socket.get_ref(), rest)?,
                _ => send(self.socket.get_ref(), rest, SendFlags::DONTWAIT | SendFlags::NOSIGNAL)?,
            };
            self.head_sent += sent;
            if self.head_sent >= head.len() {
                self.waiting_bytes -= head.len();
                self.head_sent = 0;
                self.waiting.pop_front();
            }
        }
        Ok(())
    }
}

fn stream_header(frame: &[u8]) -> [u8; 4] {
    u32::try_from(frame.len()).unwrap_or(u32::MAX).to_be_bytes()
}

/// The receiving half of a cable.
#[derive(Debug)]
pub(super) struct FrameReader {
    framing: Framing,
    buffer: Vec<u8>,
    filled: usize,
}

impl FrameReader {
    pub(super) fn new(framing: Framing) -> Self {
        let capacity = match framing {
            Framing::Message | Framing::Tap => FRAME_LIMIT,
            // Room for a partial frame and one more read.
            Framing::Stream => 2 * (FRAME_LIMIT + 4),
        };
        FrameReader { framing, buffer: vec![0; capacity], filled: 0 }
    }

    /// Reads once and calls `each` with every complete frame. Returns false when the connection was closed.
    pub(super) fn read(&mut self, socket: &OwnedFd, mut each: impl FnMut(&[u8])) -> io::Result<bool> {
        let room = self.buffer.get_mut(self.filled..).unwrap_or_default();
        let count = match self.framing {
            Framing::Tap => read(socket, room)?,
            _ => recv(socket, room, RecvFlags::DONTWAIT)?.0,
        };
        if count == 0 {
            return Ok(false);
        }
        match self.framing {
            Framing::Message | Framing::Tap => each(self.buffer.get(..count).unwrap_or_default()),
            Framing::Stream => {
                self.filled += count;
                let used = split_stream(self.buffer.get(..self.filled).unwrap_or_default(), &mut each)?;
                self.buffer.copy_within(used..self.filled, 0);
                self.filled -= used;
            }
        }
        Ok(true)
    }
}

/// Calls `each` with the complete frames at the start of `bytes`, and returns their total length.
fn split_stream(bytes: &[u8], each: &mut impl FnMut(&[u8])) -> io::Result<usize> {
    let mut used = 0;
    while let Some((header, rest)) = bytes.get(used..).unwrap_or_default().split_first_chunk::<4>() {
        let length = usize::try_from(u32::from_be_bytes(*header)).unwrap_or(usize::MAX);
        if length > FRAME_LIMIT {
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("a frame of {length} bytes")));
        }
        let Some(frame) = rest.get(..length) else { break };
        each(frame);
        used += 4 + length;
    }
    Ok(used)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_is_cut_into_frames_wherever_the_reads_fall() {
        let mut stream = Vec::new();
        for frame in [&b"first"[..], b"", b"the third"] {
            stream.extend_from_slice(&stream_header(frame));
            stream.extend_from_slice(frame);
        }
        for split in 0..=stream.len() {
            let mut frames = Vec::new();
            let used = split_stream(&stream[..split], &mut |frame| frames.push(frame.to_vec())).unwrap();
            split_stream(&stream[used..], &mut |frame| frames.push(frame.to_vec())).unwrap();
            assert_eq!(frames, [b"first".to_vec(), b"".to_vec(), b"the third".to_vec()]);
        }
    }

    #[test]
    fn an_impossible_frame_length_is_an_error() {
        assert!(split_stream(&[0x7f, 0, 0, 0], &mut |_| ()).is_err());
    }
}
