//! The last messages of a boot that failed.

use std::path::Path;

use logd::client;
use logd::query::{Boots, Reply, SOCKET, Wanted};
use logd::record::{BootId, Line};

const LINES: u32 = 20;

/// `upgraded_in` is the boot before the failed ones.
pub(super) fn log(upgraded_in: &str) -> Vec<String> {
    // The pstore agent has logged the messages of a crashed kernel.
    let crash = Wanted { service: Some("pstore".to_owned()), tail: Some(LINES), ..Wanted::default() };
    let crash = lines(crash);
    if !crash.is_empty() {
        return crash.iter().map(Line::shown).collect();
    }
    let last = lines(Wanted { boot: Boots::Ago(1), tail: Some(LINES), ..Wanted::default() });
    let before = BootId::parse(upgraded_in);
    let failed = last.iter().filter(|line| Some(line.boot) != before);
    failed.map(|line| format!("{}| {}", line.service, line.shown())).collect()
}

fn lines(wanted: Wanted) -> Vec<Line> {
    let replies = match client::lines(Path::new(SOCKET), wanted) {
        Ok(replies) => replies,
        Err(error) => {
            tracing::warn!(%error, "asking logd for the failed boot");
            return Vec::new();
        }
    };
    let line = |reply| match reply {
        Reply::Line(line) => Some(line),
        _ => None,
    };
    replies.map_while(Result::ok).filter_map(line).collect()
}
