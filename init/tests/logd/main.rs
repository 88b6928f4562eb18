//! The real `init logd` and `init log-forward`.

#![allow(clippy::unwrap_used, clippy::panic, reason = "helpers of tests")]

mod forward;
mod machine;

use std::fs;
use std::io::Write;
use std::thread;
use std::time::{Duration, Instant};

use logd::client;
use logd::query::{Boots, Failure, Reply, Wanted};
use logd::record::LINE_MAX;
use machine::{BOOTS, Machine, line, make_fifo, wait_for};

const UNLIMITED: u32 = 1_000_000;

#[test]
fn clients_select_lines_by_service_boot_text_time_and_count() {
    let mut machine = Machine::boot((1000, 1000, 1));
    machine.write(b"old 1\nold 2\nunfinished");
    machine.write_as_kernel(b"4,7,1,-;disk error\n");
    machine.reboot();
    machine.write(b"new 1\n");
    machine.wait_for_line("new 1");
    machine.write(b"new 2\n");
    machine.wait_for_line("new 2");
    let all = Wanted { boot: Boots::All, ..Wanted::default() };
    let texts = ["old 1", "old 2", "unfinished", "new 1", "new 2"];
    assert_eq!(machine.texts(all.clone()), texts);
    assert_eq!(machine.texts(Wanted::default()), texts[3..]);
    assert_eq!(machine.texts(Wanted { boot: Boots::Ago(1), ..Wanted::default() }), texts[..3]);
    assert_eq!(machine.texts(Wanted { tail: Some(3), ..all.clone() }), texts[2..]);
    assert_eq!(machine.texts(Wanted { grep: Some(b" 2".to_vec()), ..all.clone() }), ["old 2", "new 2"]);
    let since = machine.lines(Wanted::default())[1].realtime_us;
    assert_eq!(machine.texts(Wanted { since: Some(since), ..all.clone() }), ["new 2"]);
    let first = |wanted| client::lines(&machine.socket(), wanted).unwrap().next().unwrap().unwrap();
    assert!(
        matches!(first(all.clone()), Reply::Line(line) if line.service == "kernel" && line.flags.priority == 4)
    );
    assert!(matches!(first(Wanted { service: Some("haproxy".to_owned()), ..all }), Reply::Refused(_)));
}

#[test]
fn odd_bytes_are_stored_unchanged_and_long_lines_in_parts() {
    let machine = Machine::boot((1000, 1000, 1));
    let odd = b"nul \0, not UTF-8 \xff\xfe, escape \x1b[31m";
    machine.write(&[odd, &b"\n\n"[..], &[b'x'; LINE_MAX + 1], b"\nend\n"].concat());
    machine.wait_for_line("end");
    let lines = machine.lines(Wanted::default());
    assert_eq!((&lines[0].text[..], &lines[1].text[..]), (&odd[..], &b""[..]));
    assert!(lines[2].flags.cut && lines[3].flags.continued && lines[3].text == b"x");
}

#[test]
fn followers_get_new_lines_at_once() {
    let machine = Machine::boot((1000, 1000, 1));
    let mut lines = machine.replies(Wanted { follow: true, ..Wanted::default() }).filter_map(line);
    // A follower that only polls, once a second, needs 1,000 s. No single line has a limit, because hosts stall.
    let began = Instant::now();
    for n in 0..1000 {
        machine.write(format!("{n}\n").as_bytes());
        assert_eq!(lines.next().unwrap().shown(), n.to_string());
        assert!(began.elapsed() < Duration::from_secs(200), "only {n} lines have arrived");
    }
}

#[test]
fn a_flood_is_limited_and_every_dropped_line_is_counted() {
    let machine = Machine::boot((1000, 5000, 16));
    let began = Instant::now();
    for _ in 0..100 {
        machine.write(&b"a line that nobody needs\n".repeat(5000));
    }
    let took = began.elapsed();
    assert!(took < Duration::from_secs(10), "the service waited: {took:?}");
    let (stored, dropped) = wait_for(|| {
        let lines = machine.lines(Wanted::default());
        let stored = lines.iter().filter(|line| line.flags.dropped == 0).count() as u64;
        let dropped: u64 = lines.iter().map(|line| line.flags.dropped).sum();
        (stored + dropped == 500_000).then_some((stored, dropped))
    });
    assert!(stored < 5000 + 1000 * (took.as_secs() + 2), "{stored}");
    assert_eq!(machine.counters().dropped_limit, dropped);
}

#[test]
fn lines_that_a_client_has_seen_survive_kill_9() {
    let mut machine = Machine::boot((UNLIMITED, UNLIMITED, 16));
    let mut pipe = machine.pipe().try_clone().unwrap();
    let (stop, stopped) = std::sync::mpsc::channel::<()>();
    let writer = thread::spawn(move || {
        let mut written = 0;
        while stopped.try_recv().is_err() {
            writeln!(pipe, "line {written}").unwrap();
            thread::sleep(Duration::from_micros(200));
            written += 1;
        }
        written
    });
    let mut seen = Vec::new();
    for _ in 0..10 {
        let lines = machine.replies(Wanted { follow: true, ..Wanted::default() }).filter_map(line);
        let began = Instant::now();
        seen = lines.take_while(|_| began.elapsed() < Duration::from_millis(100)).collect();
        machine.kill();
        machine.start(BOOTS[0]);
    }
    stop.send(()).unwrap();
    let written = writer.join().unwrap();
    machine.write(b"end\n");
    machine.wait_for_line("end");
    let stored = machine.lines(Wanted::default());
    assert_eq!(seen, stored[..seen.len()]);
    // Lines that logd had read from the pipe and not written are lost.
    assert!(stored.len() > written - 1000, "{} of {written}", stored.len());
}

#[test]
fn lines_that_the_console_has_shown_survive_kill_9() {
    let mut machine = Machine::boot((UNLIMITED, UNLIMITED, 16));
    let lines: String = (0..10_000).map(|n| format!("{n}\n")).collect();
    machine.write(lines.as_bytes());
    let console = machine.path("dev/console");
    // Without a pause: logd is killed while it writes to the console.
    wait_for(|| (0..1000).find(|_| fs::metadata(&console).unwrap().len() > 0));
    machine.kill();
    let console = fs::read_to_string(console).unwrap();
    // The last line may be incomplete.
    let (shown, _) = console.rsplit_once('\n').unwrap();
    machine.start(BOOTS[0]);
    let stored = machine.texts(Wanted::default());
    let lost = shown.lines().zip(&stored).find(|(shown, stored)| *shown != format!("a| {stored}"));
    assert_eq!(lost, None);
    assert!(stored.len() >= shown.lines().count(), "{} stored", stored.len());
}

#[test]
fn after_a_power_cut_intact_lines_are_readable() {
    let mut machine = Machine::boot((1000, 1000, 1));
    machine.write(b"one\ntwo\nthree\n");
    let file = wait_for(|| Some(fs::read_dir(machine.disk()).ok()?.next()?.unwrap().path()));
    let mut bytes = wait_for(|| fs::read(&file).ok().filter(|bytes| bytes.ends_with(b"three")));
    machine.kill();
    bytes.truncate(bytes.len() - 3);
    bytes[12] ^= 1;
    bytes.extend([0; 5000]);
    fs::write(&file, bytes).unwrap();
    machine.power_cut();
    machine.write(b"four\n");
    machine.wait_for_line("four");
    assert_eq!(machine.texts(Wanted { boot: Boots::All, ..Wanted::default() }), ["two", "four"]);
}

#[test]
fn a_log_stays_within_its_limit_and_a_slow_client_learns_what_it_missed() {
    let machine = Machine::boot((UNLIMITED, UNLIMITED, 1));
    machine.write(b"first\n");
    let mut replies = machine.replies(Wanted { follow: true, ..Wanted::default() });
    assert_eq!(line(replies.next().unwrap()).unwrap().shown(), "first");
    let lines = [&[b'x'; 999][..], b"\n"].concat().repeat(1000);
    (0..20).for_each(|_| machine.write(&lines));
    machine.write(b"last\n");
    machine.wait_for_line("last");
    let files = fs::read_dir(machine.disk()).unwrap();
    let size: u64 = files.map(|file| file.unwrap().metadata().unwrap().len()).sum();
    assert!((512 * 1024..=1024 * 1024).contains(&size), "{size}");
    let (mut received, mut missed) = (1, 0);
    for reply in replies {
        if let Reply::Missed { lines, .. } = reply {
            missed += lines;
            continue;
        }
        received += 1;
        if line(reply).unwrap().text == b"last" {
            break;
        }
    }
    assert_eq!(received + missed, 20_002);
    assert!(missed > 0);
}

#[test]
fn a_disk_that_hangs_blocks_neither_services_nor_clients() {
    let machine = Machine::boot((UNLIMITED, UNLIMITED, 16));
    machine.write(b"before\n");
    wait_for(|| machine.disk().exists().then_some(()));
    // The disk thread hangs when it opens this FIFO to store the last lines before a failure.
    let fifo = machine.disk().join(format!("{:010}-{}-{}.latest", 1, BOOTS[0], u64::MAX));
    make_fifo(&fifo);
    machine.write_as_pid1(b"\x1efailed a 0\n");
    let lines = [&[b'x'; 999][..], b"\n"].concat().repeat(1000);
    (0..10).for_each(|_| machine.write(&lines));
    machine.write(b"last\n");
    machine.wait_for_line("last");
    let dropped = machine.counters().dropped_disk;
    assert!(dropped > 4000, "{dropped}");
    assert!(!fs::read(&fifo).unwrap().is_empty());
    wait_for(|| (fs::read_dir(machine.disk()).unwrap().count() > 10).then_some(()));
    let stored = machine.lines(Wanted::default()).len() as u64;
    assert!((10_002 - dropped..=10_002).contains(&stored), "{stored} stored, {dropped} dropped");
}

#[test]
fn the_last_lines_before_the_first_and_the_latest_failure_are_kept() {
    let mut machine = Machine::boot((UNLIMITED, UNLIMITED, 1));
    machine.write_as_pid1(b"\x1eup\n");
    for failure in 0..3 {
        let text: String = (0..100).map(|n| format!("{failure}: {n}\n")).collect();
        machine.write(text.as_bytes());
        machine.write_as_pid1(b"\x1efailed a 0\n");
        let expected: Vec<_> = (36..100).map(|n| format!("{failure}: {n}")).collect();
        let latest = Wanted { failure: Some(Failure::Latest), ..Wanted::default() };
        wait_for(|| (machine.texts(latest.clone()) == expected).then_some(()));
    }
    let console = fs::read_to_string(machine.path("dev/console")).unwrap();
    assert!(console.ends_with("a| 2: 98\na| 2: 99\n"), "{console}");
    machine.reboot();
    let first = machine.texts(Wanted { failure: Some(Failure::First), ..Wanted::default() });
    assert_eq!((first.len(), first[63].as_str()), (64, "0: 99"));
}
