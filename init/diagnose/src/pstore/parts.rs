//! Parses pstore files. After a crash all lines are kept, after a regular shutdown only PID 1's messages.

/// Keeps the last lines.
const LINES_MAX: usize = 200;

/// First line of a log from a regular shutdown.
const SHUTDOWN: &str = "Shutdown#";
/// Prefix of PID 1's messages.
const PID1: &str = "slipway: ";

/// Takes the name and content of each file. Oldest line first.
pub(super) fn lines(mut parts: Vec<(String, String)>) -> Vec<String> {
    // Higher numbers are older.
    parts.sort_by_key(|(name, _)| std::cmp::Reverse(number(name)));
    let lines = parts.iter().flat_map(|(_, text)| {
        let shutdown = text.lines().next().is_some_and(|heading| heading.starts_with(SHUTDOWN));
        text.lines().filter(move |line| if shutdown { line.contains(PID1) } else { !is_heading(line) })
    });
    let lines: Vec<String> = lines.map(str::to_owned).collect();
    lines.into_iter().rev().take(LINES_MAX).rev().collect()
}

fn number(name: &str) -> u64 {
    let digits: String = name.chars().rev().take_while(char::is_ascii_digit).collect();
    digits.chars().rev().collect::<String>().parse().unwrap_or(0)
}

/// For example `Panic#1 Part2`.
fn is_heading(line: &str) -> bool {
    line.split_once('#').is_some_and(|(kind, rest)| {
        kind.chars().all(|c| c.is_ascii_alphabetic() || c == ' ') && rest.contains(" Part")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_sorted_by_time() {
        let part = |name: &str, text: &str| (name.to_owned(), text.to_owned());
        let parts = vec![
            part("dmesg-erst-1", "Panic#1 Part1\n<4>third\n<0>fourth # Part of it\n"),
            part("dmesg-erst-10", "Panic#1 Part2\n<6>first\n<6>second\n"),
        ];
        assert_eq!(lines(parts), ["<6>first", "<6>second", "<4>third", "<0>fourth # Part of it"]);
        assert_eq!(lines(Vec::new()), Vec::<String>::new());
    }

    #[test]
    fn after_a_regular_shutdown_only_messages_of_pid_1_are_kept() {
        let text = "Shutdown#1 Part1\n<6>eth0: up\n<12>slipway: PID 1 has faulted too often\n<0>reboot: Restarting\n";
        let parts = vec![("dmesg-ramoops-0".to_owned(), text.to_owned())];
        assert_eq!(lines(parts), ["<12>slipway: PID 1 has faulted too often"]);
    }

    #[test]
    fn only_the_last_lines_are_kept() {
        let text: String = (0..1000).map(|n| format!("{n}\n")).collect();
        let lines = lines(vec![("pmsg-ramoops-0".to_owned(), text)]);
        assert_eq!((lines.len(), lines.last().map(String::as_str)), (LINES_MAX, Some("999")));
    }
}
