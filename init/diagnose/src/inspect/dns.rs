//! Asks one name server. The C library's resolver does not tell which server has failed, or how.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use machine_config::families::Ip as _;

const ATTEMPTS: usize = 3;
const TIMEOUT: Duration = Duration::from_millis(1500);
const HEADER: usize = 12;
/// The types A and AAAA in the class IN.
const A: [u8; 4] = [0, 1, 0, 1];
const AAAA: [u8; 4] = [0, 28, 0, 1];
const NO_ADDRESS: Answer = Answer::Error("has no address");

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    Addresses(Vec<IpAddr>),
    Error(&'static str),
    None,
}

pub(super) fn servers() -> Vec<IpAddr> {
    let text = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    text.lines().filter_map(|line| line.strip_prefix("nameserver")?.trim().parse().ok()).collect()
}

pub(super) fn ask(server: SocketAddr, name: &str) -> io::Result<Answer> {
    match ask_for(server, name, A)? {
        answer if answer == NO_ADDRESS => ask_for(server, name, AAAA),
        answer => Ok(answer),
    }
}

fn ask_for(server: SocketAddr, name: &str, kind: [u8; 4]) -> io::Result<Answer> {
    let [high, low, ..] = node_sys::host::random()?;
    let query = query([high, low], name, kind).ok_or_else(|| io::Error::other("this is no host name"))?;
    let socket = UdpSocket::bind((server.ip().family().unspecified(), 0))?;
    socket.connect(server)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    let mut buffer = [0; 1500];
    for _ in 0..ATTEMPTS {
        socket.send(&query)?;
        let reply = socket.recv(&mut buffer).ok().and_then(|length| buffer.get(..length));
        if let Some(answer) = reply.and_then(|reply| parse(&query, reply)) {
            return Ok(answer);
        }
    }
    Ok(Answer::None)
}

fn query([high, low]: [u8; 2], name: &str, kind: [u8; 4]) -> Option<Vec<u8>> {
    // Recursion is desired, and there is one question.
    let mut query = vec![high, low, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.trim_end_matches('.').split('.') {
        query.push(u8::try_from(label.len()).ok().filter(|length| (1..64).contains(length))?);
        query.extend(label.bytes());
    }
    query.push(0);
    query.extend(kind);
    (name.len() <= 254).then_some(query)
}

pub fn parse(query: &[u8], reply: &[u8]) -> Option<Answer> {
    let header: &[u8; HEADER] = reply.first_chunk().filter(|header| query.starts_with(&header[..2]))?;
    match header[3] & 0x0f {
        0 => {}
        2 => return Some(Answer::Error("fails (SERVFAIL)")),
        3 => return Some(Answer::Error("does not know the name (NXDOMAIN)")),
        5 => return Some(Answer::Error("refuses this machine (REFUSED)")),
        _ => return Some(Answer::Error("does not understand the question")),
    }
    let (mut rest, mut addresses) = (reply.get(query.len()..)?, Vec::new());
    for _ in 0..u16::from_be_bytes([header[6], header[7]]) {
        let (fields, after) = skip_name(rest)?.split_first_chunk::<10>()?;
        let (data, after) = after.split_at_checked(u16::from_be_bytes([fields[8], fields[9]]).into())?;
        match fields.first_chunk() {
            Some(&A) => addresses.extend(<[u8; 4]>::try_from(data).map(IpAddr::from)),
            Some(&AAAA) => addresses.extend(<[u8; 16]>::try_from(data).map(IpAddr::from)),
            _ => {}
        }
        rest = after;
    }
    Some(if addresses.is_empty() { NO_ADDRESS } else { Answer::Addresses(addresses) })
}

fn skip_name(mut bytes: &[u8]) -> Option<&[u8]> {
    loop {
        match bytes.split_first()? {
            (0, rest) => return Some(rest),
            // A pointer ends the name.
            (0xc0.., rest) => return rest.get(1..),
            (length, rest) => bytes = rest.get(usize::from(*length)..)?,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_follow_an_alias_and_errors_have_names() {
        let query = query([1, 2], "www.example.", A).unwrap();
        let alias = [0xc0, 12, 0, 5, 0, 1, 0, 0, 0, 9, 0, 4, 1, b'a', 0xc0, 16];
        let address = [1, b'a', 0xc0, 16, 0, 1, 0, 1, 0, 0, 0, 9, 0, 4, 10, 0, 0, 5];
        let mut reply = [&query[..], &alias, &address].concat();
        reply[7] = 2;
        assert_eq!(parse(&query, &reply), Some(Answer::Addresses(vec![[10, 0, 0, 5].into()])));
        assert!((0..reply.len()).all(|length| parse(&query, &reply[..length]).is_none()));
        reply[3] = 0x83;
        assert!(matches!(parse(&query, &reply), Some(Answer::Error(text)) if text.contains("NXDOMAIN")));
        reply[0] = 9;
        assert_eq!(parse(&query, &reply), None, "the answer to another question");
        assert_eq!(super::query([0, 0], "a..b", A), None);
    }
}
