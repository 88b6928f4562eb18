//! A service for machines under test. It writes numbered files to STATE and DATA, and says on the console which are synced.
//!
//! Tests compile this file alone, so it uses only the standard library.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::fs::FileExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;
use std::time::{Duration, Instant};

const DIRECTORIES: [&str; 2] = ["/state/writer", "/var/lib/writer"];
/// The first files stay for ever. Later ones replace each other in as many places.
const KEPT: u64 = 16;
const BUSY: Duration = Duration::from_millis(2500);

fn place(number: u64) -> u64 {
    if number <= KEPT { number } else { KEPT + 1 + number % KEPT }
}

fn contents(number: u64) -> Vec<u8> {
    (0..16_384).flat_map(|word: u64| (number + (word << 40)).to_le_bytes()).collect()
}

/// Returns the last number, if all files that it implies are whole.
fn check(directory: &Path) -> io::Result<u64> {
    let read = |place: u64| fs::read(directory.join(place.to_string())).unwrap_or_default();
    let numbers =
        (1..=2 * KEPT).filter_map(|place| read(place).first_chunk().copied().map(u64::from_le_bytes));
    let last = numbers.max().unwrap_or(0);
    let mut expected = (1..=last.min(KEPT)).chain(last.saturating_sub(KEPT) + 1..=last);
    match expected.find(|number| read(place(*number)) != contents(*number)) {
        Some(number) => {
            Err(io::Error::other(format!("file {number} of {last} in {} is wrong", directory.display())))
        }
        None => Ok(last),
    }
}

fn write(directory: &Path, number: u64) -> io::Result<()> {
    let mut file = File::create(directory.join("next"))?;
    file.write_all(&contents(number))?;
    file.sync_all()?;
    fs::rename(directory.join("next"), directory.join(place(number).to_string()))?;
    File::open(directory)?.sync_all()
}

/// Keeps writes in flight while tests cut the power. Each boot takes another file, so it does not repair the last one.
fn overwrite(found: u64) -> io::Result<()> {
    let path = Path::new(DIRECTORIES[1]).join(format!("busy-{}", found % 7));
    let (file, started) =
        (File::options().write(true).create(true).truncate(false).open(path)?, Instant::now());
    for round in (0..=u8::MAX).cycle().take_while(|_| started.elapsed() < BUSY) {
        file.write_all_at(&vec![round; 4 << 20], 0)?;
        file.sync_data()?;
    }
    Ok(())
}

fn say(text: &str) -> io::Result<()> {
    let socket = std::env::var("NOTIFY_SOCKET").map_err(io::Error::other)?;
    let address = socket
        .strip_prefix('@')
        .map_or_else(|| SocketAddr::from_pathname(&socket), SocketAddr::from_abstract_name)?;
    UnixDatagram::unbound()?.send_to_addr(format!("STATUS={text}").as_bytes(), &address).map(drop)
}

fn run() -> io::Result<()> {
    let [state, data] = DIRECTORIES.map(|directory| check(directory.as_ref()));
    let found = state?.min(data?);
    say(&format!("found {found}"))?;
    // Makes each boot scrub the mirror.
    fs::write("/var/lib/slipway-scrubbed", "0")?;
    let mut busy = None;
    for number in found + 1.. {
        DIRECTORIES.iter().try_for_each(|directory| write(directory.as_ref(), number))?;
        if number % 10 == 0 {
            say(&format!("synced {number}"))?;
            busy.get_or_insert_with(|| std::thread::spawn(move || overwrite(found).or_else(report)));
        }
        std::thread::sleep(Duration::from_millis(40));
    }
    Ok(())
}

fn report(error: io::Error) -> io::Result<()> {
    say(&format!("found damage: {error}"))
}

pub fn main() -> io::Result<()> {
    run().or_else(report)?;
    loop {
        std::thread::park();
    }
}
