//! A program that crashes is executed again with its snapshot and descriptors.
//!
//! This needs a program without other threads, hence no test harness.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::hint::black_box;
use std::os::fd::AsRawFd;
use std::process::Command;

use node_sys::event;
use node_sys::reexec::{self, SnapshotFile};

fn main() {
    let arguments: Vec<String> = std::env::args().collect();
    match arguments.iter().skip(1).map(String::as_str).collect::<Vec<_>>().as_slice() {
        ["crash", how] => crash(how),
        ["recover", snapshot] => recover(snapshot.parse().unwrap()),
        _ => {
            for how in ["panic", "stack overflow"] {
                let program = std::env::current_exe().unwrap();
                let output = Command::new(program).args(["crash", how]).output().unwrap();
                assert_eq!(String::from_utf8_lossy(&output.stdout), "recovered\n", "{how}: {output:?}");
            }
            // `cargo xtask check` takes a program without this line for one that has crashed.
            println!("test result: ok. 1 passed; 0 failed; 0 ignored");
        }
    }
}

fn crash(how: &str) {
    let snapshot = SnapshotFile::create().unwrap();
    let (reader, writer) = event::pipe().unwrap();
    event::write_now(&writer, b"kept").unwrap();
    reexec::after_crash(&["reexec", "recover", &snapshot.number().to_string()]).unwrap();
    snapshot.write(reader.as_raw_fd().to_string().as_bytes()).unwrap();
    if how == "panic" {
        std::process::abort();
    }
    black_box(overflow(black_box(1)));
}

#[allow(unconditional_recursion, reason = "overflows the stack")]
fn overflow(depth: u64) -> u64 {
    black_box(overflow(black_box(depth + 1))) + 1
}

fn recover(snapshot: i32) {
    let snapshot = SnapshotFile::inherit(snapshot).unwrap().read().unwrap();
    let reader = reexec::adopt(String::from_utf8(snapshot).unwrap().parse().unwrap()).unwrap();
    reexec::close_others();
    let mut buffer = [0; 4];
    assert_eq!(event::read_now(&reader, &mut buffer).unwrap(), Some(4));
    assert_eq!(&buffer, b"kept");
    // The writing end was not adopted, so it is closed.
    assert_eq!(event::read_now(&reader, &mut buffer).unwrap(), Some(0));
    println!("recovered");
}
