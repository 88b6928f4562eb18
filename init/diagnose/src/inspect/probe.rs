//! Runs the checks of `slipway probe`.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, TcpStream, ToSocketAddrs as _};
use std::thread;
use std::time::{Duration, Instant};

use machine_config::families::Family;
use net::links;
use node_api::inspect::{Check, Fault, ProbeResult};
use node_api::limits::CHECKS_MAX;

use super::{dns, tls};
use crate::icmp::{self, Answer, Echo, Pace};

/// They find a loss of 10 % in 98 of 100 runs.
const PINGS: usize = 40;
const PACE: Pace = Pace { interval: Duration::from_millis(25), patience: Duration::from_secs(2) };
const HOPS_MAX: u8 = 20;
/// Packets of each size: one lost packet says nothing about the MTU.
const REPEATS: usize = 4;
/// For three lost segments.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(8);

type Outcome<T = String> = Result<T, (Fault, String)>;

pub(super) fn all(checks: &[Check]) -> Result<Vec<ProbeResult>, String> {
    if checks.len() > CHECKS_MAX {
        return Err(format!("a request can have {CHECKS_MAX} checks"));
    }
    thread::scope(|scope| {
        let start = |check| thread::Builder::new().spawn_scoped(scope, move || one(check));
        let threads = checks.iter().map(start).collect::<io::Result<Vec<_>>>();
        let threads = threads.map_err(|error| format!("starting the checks: {error}"))?;
        threads
            .into_iter()
            .map(|thread| thread.join().map_err(|_| "a check has panicked".to_owned()))
            .collect()
    })
}

pub(super) fn one(check: &Check) -> ProbeResult {
    let mut fastest = None;
    let outcome = match check {
        Check::Links {} => carriers(),
        Check::Ping { host } => resolve(host).and_then(|host| ping(host, &mut fastest)),
        Check::Route { host } => resolve(host).and_then(route),
        Check::Mtu { host } => resolve(host).and_then(mtu),
        Check::Dns { name } => names(name.as_deref(), dns::servers()),
        Check::Lookup { name, server } => resolve(server).and_then(|it| names(Some(name), vec![it])),
        Check::Tcp { host, port } => {
            connect(host, *port).map(|(_, took)| format!("connected in {}", ms(took)))
        }
        Check::Tls { host, port } => connect(host, *port)
            .and_then(|(stream, _)| tls::handshake(stream, host).map_err(|why| (Fault::Tls, why))),
    };
    let fastest_us = fastest.and_then(|took: Duration| took.as_micros().try_into().ok());
    match outcome {
        Ok(text) => ProbeResult { fault: None, text, fastest_us },
        Err((fault, text)) => ProbeResult { fault: Some(fault), text, fastest_us },
    }
}

fn ms(time: Duration) -> String {
    format!("{:.1} ms", time.as_secs_f64() * 1000.0)
}

fn failed(error: io::Error) -> (Fault, String) {
    match error.kind() {
        ErrorKind::ConnectionRefused => (Fault::Refused, "the port is closed".to_owned()),
        ErrorKind::NetworkUnreachable => (Fault::NoAnswer, "the machine has no route there".to_owned()),
        ErrorKind::TimedOut | ErrorKind::HostUnreachable => no_answer(),
        _ => (Fault::Internal, error.to_string()),
    }
}

fn no_answer() -> (Fault, String) {
    (Fault::NoAnswer, "no answer".to_owned())
}

fn resolve(host: &str) -> Outcome<IpAddr> {
    let found = (host, 0).to_socket_addrs().map_err(|error| (Fault::Dns, format!("{host}: {error}")))?;
    let address = found.map(|found| found.ip()).min_by_key(|it| links::preference(*it));
    address.ok_or_else(|| (Fault::Dns, format!("{host} has no address")))
}

fn carriers() -> Outcome {
    let (good, bad): (Vec<_>, Vec<_>) = links::carriers().into_iter().partition(|(_, carrier)| *carrier);
    let names =
        |links: Vec<(String, bool)>| links.into_iter().map(|(name, _)| name).collect::<Vec<_>>().join(", ");
    match bad.is_empty() {
        true => Ok(format!("a carrier on {}", names(good))),
        false => Err((Fault::Carrier, format!("no carrier on {}", names(bad)))),
    }
}

/// Whether a host answers at all.
pub(super) fn answers(host: IpAddr) -> bool {
    let echo =
        |count| icmp::exchange(host, &vec![Echo::default(); count], PACE).is_ok_and(|it| !it.is_empty());
    echo(1) || echo(REPEATS)
}

fn ping(host: IpAddr, fastest: &mut Option<Duration>) -> Outcome {
    let answers = icmp::exchange(host, &[Echo::default(); PINGS], PACE).map_err(failed)?;
    let times = || answers.values().map(|answer| answer.took);
    *fastest = times().min();
    let (least, most) = fastest.zip(times().max()).ok_or_else(no_answer)?;
    let text = format!("{} of {PINGS} answers, after {} to {}", answers.len(), ms(least), ms(most));
    if answers.len() < PINGS { Err((Fault::Loss, text)) } else { Ok(text) }
}

fn link_to(host: IpAddr) -> Outcome<links::Route> {
    links::route(host).ok_or_else(|| failed(ErrorKind::NetworkUnreachable.into()))
}

fn route(host: IpAddr) -> Outcome {
    let links::Route { link, gateway } = link_to(host)?;
    let echoes: Vec<Echo> = (1..=HOPS_MAX).map(|ttl| Echo { ttl, ..Echo::default() }).collect();
    let answers = icmp::exchange(host, &echoes, PACE).map_err(failed)?;
    let end = answers.iter().find(|(_, answer)| answer.from == host).map(|(hop, _)| *hop);
    let mut hops = Vec::new();
    for hop in end.or(answers.keys().max().copied()).into_iter().flat_map(|last| 0..=last) {
        hops.push(answers.get(&hop).map_or_else(|| "*".to_owned(), |Answer { from, .. }| from.to_string()));
    }
    hops.dedup();
    hops.extend(end.is_none().then(|| "no answer".to_owned()));
    let via = gateway.map(|gateway| format!(" via {gateway}")).unwrap_or_default();
    let text = format!("on {link}{via}: {}", hops.join(", "));
    if end.is_some() { Ok(text) } else { Err((Fault::NoAnswer, text)) }
}

fn mtu(host: IpAddr) -> Outcome {
    let link = link_to(host)?.link;
    let own = links::number(&link, "mtu").ok_or((Fault::Internal, format!("{link} has no MTU")))? as usize;
    let passes = |bytes| {
        let answers = icmp::exchange(host, &[Echo { bytes, ..Echo::default() }; REPEATS], PACE);
        answers.is_ok_and(|answers| !answers.is_empty())
    };
    match largest(own, passes).ok_or_else(no_answer)? {
        found if found == own => Ok(format!("{own} bytes, the MTU of {link}")),
        found => Err((Fault::Mtu, format!("only {found} bytes, but {link} has an MTU of {own}"))),
    }
}

fn largest(most: usize, passes: impl Fn(usize) -> bool) -> Option<usize> {
    if passes(most) {
        return Some(most);
    }
    let (mut good, mut bad) = (Some(icmp::headers(Family::V6)).filter(|bytes| passes(*bytes))?, most);
    while bad.saturating_sub(good) > 1 {
        let middle = good.midpoint(bad);
        *(if passes(middle) { &mut good } else { &mut bad }) = middle;
    }
    Some(good)
}

fn names(name: Option<&str>, servers: Vec<IpAddr>) -> Outcome {
    let (mut texts, mut is_good) = (Vec::new(), true);
    for server in servers {
        let answer = match (dns::ask((server, 53).into(), name.unwrap_or("localhost")), name) {
            (Ok(dns::Answer::None), _) => Err("does not answer".to_owned()),
            (Ok(_), None) => Ok("answers".to_owned()),
            (Ok(dns::Answer::Error(why)), _) => Err(why.to_owned()),
            (Ok(dns::Answer::Addresses(found)), _) => {
                Ok(format!("says {}", found.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")))
            }
            (Err(error), _) => Err(format!("cannot be asked: {error}")),
        };
        is_good &= answer.is_ok();
        texts.push(format!("{server} {}", answer.unwrap_or_else(|why| why)));
    }
    if texts.is_empty() {
        texts.push("the machine has no name server".to_owned());
        is_good = name.is_none();
    }
    if is_good { Ok(texts.join("; ")) } else { Err((Fault::Dns, texts.join("; "))) }
}

fn connect(host: &str, port: u16) -> Outcome<(TcpStream, Duration)> {
    let (address, started) = ((resolve(host)?, port).into(), Instant::now());
    let stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).map_err(failed)?;
    stream.set_read_timeout(Some(CONNECT_TIMEOUT)).map_err(failed)?;
    Ok((stream, started.elapsed()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_packet_is_found() {
        for path in [48, 576, 1450, 8999, 9000] {
            assert_eq!(largest(9000, |bytes| bytes <= path), Some(path));
        }
        assert_eq!(largest(1500, |_| false), None);
    }

    #[test]
    fn open_and_closed_ports_and_a_server_without_tls_differ() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let (host, port) = ("127.0.0.1".to_owned(), listener.local_addr().unwrap().port());
        let tcp = Check::Tcp { host: host.clone(), port };
        assert_eq!(one(&tcp).fault, None);
        let server = thread::spawn(move || listener.incoming().take(2).for_each(drop));
        assert_eq!(one(&Check::Tls { host, port }).fault, Some(Fault::Tls));
        server.join().unwrap();
        assert!(all(&vec![tcp; CHECKS_MAX + 1]).is_err());
    }
}
