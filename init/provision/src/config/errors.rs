//! Finds a service's own error in its log.

use std::path::Path;
use std::time::Duration;

use logd::client;
use logd::query::{Reply, SOCKET, Wanted};
use node_common::text::one_line;

/// A Go program that panics prints all its goroutines after the error.
const SEARCHED: u32 = 500;
const SHOWN: usize = 2;
const LINE_CHARS_MAX: usize = 600;
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// The last errors that a service has logged after this uptime.
pub(super) fn since(service: &str, uptime: Duration) -> Vec<String> {
    let wanted = Wanted { service: Some(service.to_owned()), tail: Some(SEARCHED), ..Wanted::default() };
    let Ok(mut replies) = client::lines(Path::new(SOCKET), wanted) else { return Vec::new() };
    let mut lines = Vec::new();
    while replies.wait(ANSWER_WITHIN).unwrap_or(false)
        && let Some(Ok(reply)) = replies.next()
    {
        if let Reply::Line(line) = reply
            && Duration::from_millis(line.monotonic_ms) >= uptime
        {
            lines.push(line.shown());
        }
    }
    last_errors(&lines)
}

/// Prefers the message with which the program has ended.
fn last_errors(lines: &[String]) -> Vec<String> {
    let last = |is_wanted: fn(&str) -> bool, count| {
        let found = lines.iter().rev().filter(|line| is_wanted(line)).take(count);
        let mut found: Vec<String> = found.map(|line| one_line(line, LINE_CHARS_MAX)).collect();
        found.reverse();
        found
    };
    let fatal = last(is_fatal, 1);
    if fatal.is_empty() { last(is_error, SHOWN) } else { fatal }
}

fn is_fatal(line: &str) -> bool {
    let starts = ["panic: ", "fatal error: ", "Error: ", "containerd: "];
    let words = ["\"command failed\"", "\"Failed to start ContainerManager\"", "level=fatal", "giving up"];
    starts.iter().any(|start| line.starts_with(start))
        || words.iter().any(|word| line.contains(word))
        || has_klog_level(line, 'F')
}

fn is_error(line: &str) -> bool {
    has_klog_level(line, 'E') || line.contains("level=error") || line.contains("ERROR")
}

fn has_klog_level(line: &str, level: char) -> bool {
    line.strip_prefix(level).is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_fatal_line_hides_other_errors_and_stack_traces() {
        let found =
            |lines: &[&str]| last_errors(&lines.iter().map(|&line| line.to_owned()).collect::<Vec<_>>());
        assert_eq!(found(&["E1201 a", "panic: b", "goroutine 1", "E1201 c"]), ["panic: b"]);
        assert_eq!(found(&["E1201 a", "E1201 b", "Early", "E1201 c", "I1201 d"]), ["E1201 b", "E1201 c"]);
        assert_eq!(found(&["I1201 stopping"]), [""; 0]);
    }
}
