//! Prints to standard output, and ends the process when the pipe is closed (`slipway logs … | head`).
//!
//! The default action of SIGPIPE would do that, too, but also when a machine closes its connection.

use std::fmt::Display;
use std::io::{self, ErrorKind, Write};

use anyhow::{Context, Result};
use serde_json::Value;

use crate::lab::target::marked;

pub(super) fn line(text: impl Display) -> Result<()> {
    all(&format!("{text}\n"))
}

/// Prints a result of `--json`.
pub(super) fn json(result: Value) -> Result<()> {
    line(marked(result))
}

/// Prints complete lines.
pub(super) fn all(text: &str) -> Result<()> {
    bytes(text.as_bytes())
}

pub(super) fn bytes(bytes: &[u8]) -> Result<()> {
    let mut out = io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => {
            crate::sys::end_of_broken_pipe().and(Err(error)).context("printing")
        }
        done => done.context("printing"),
    }
}
