//! `slipway dashboard` on a real terminal, with the shared cluster.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::api::Client;
use e2e::terminal::Terminal;
use e2e::wait::{self, TIMEOUT};
use libtest_mimic::Trial;

use super::{Shared, on_cluster};

const EXIT_TIMEOUT: Duration = Duration::from_secs(30);
/// The last machine, and the number of `→` keys that select it.
const LAST: (&str, usize) = ("w2", 4);

pub fn trials() -> Vec<Trial> {
    vec![Trial::test(
        "cluster::terminal_dashboard::the_dashboard_follows_a_cluster_and_restores_the_terminal",
        || on_cluster(test),
    )]
}

/// The lines in the box with this title.
fn lines_in_box(lines: &[String], title: &str) -> Result<Vec<String>> {
    let place = |(row, line): (usize, &String)| {
        let (before, after) = line.split_once(title)?;
        // The title follows the corner and a space.
        let left = before.chars().count().checked_sub(2)?;
        let width = 2 + title.chars().count() + after.chars().position(|c| c == '┐')?;
        Some((row, left, width))
    };
    let found = lines.iter().enumerate().find_map(place);
    let (row, left, width) =
        found.with_context(|| format!("no box has the title {title:?}:\n{}", lines.join("\n")))?;
    let inside =
        lines.iter().skip(row + 1).map(|line| line.chars().skip(left).take(width).collect::<String>());
    Ok(inside.take_while(|line| !line.starts_with('└')).collect())
}

/// Waits for a line with all `words` in the box with this title.
fn wait_for(terminal: &Terminal, title: &str, words: &[&str]) -> Result<()> {
    wait::until(&format!("{title:?} contains {words:?}"), TIMEOUT, || {
        let part = lines_in_box(&terminal.lines(), title)?;
        let has = |line: &String| words.iter().all(|word| line.contains(word));
        ensure!(part.iter().any(has), "the box contains\n{}", part.join("\n"));
        Ok(())
    })
}

fn test(shared: &Shared) -> Result<()> {
    let files = shared.cluster.files();
    let client = Client::admin(&files);
    let mut terminal = Terminal::start(&["dashboard", "--cluster", &files.to_string_lossy()])?;
    for (machine, role) in
        [("lb1", "lb"), ("etcd1", "etcd"), ("cp1", "control-plane"), ("w1", "worker"), ("w2", "worker")]
    {
        wait_for(&terminal, "cluster ", &[machine, role, " up ", " services "])?;
    }
    ensure!(terminal.is_full_screen(), "the dashboard does not use the full screen");
    ensure!(!terminal.is_restored()?, "the terminal still echoes keys");
    wait_for(&terminal, "services of lb1", &["haproxy", "ready"])?;
    wait_for(&terminal, "events of lb1", &["haproxy"])?;
    let (machine, times) = LAST;
    terminal.press(&"\x1b[C".repeat(times))?;
    let [services, logs, events] = ["services", "logs", "events"].map(|part| format!("{part} of {machine}"));
    wait_for(&terminal, &services, &["kubelet", "ready"])?;
    wait_for(&terminal, &logs, &["kubelet"])?;
    let before = lines_in_box(&terminal.lines(), &events)?;
    ensure!(!before.iter().any(|line| line.contains("kube-proxy") && line.contains("off")), "{before:?}");
    // The dashboard follows changes.
    client.reply(machine, &["services", "stop", "kube-proxy"])?;
    let result = wait_for(&terminal, &services, &["kube-proxy", "off"])
        .and_then(|()| wait_for(&terminal, &events, &["kube-proxy", "off"]));
    client.reply(machine, &["services", "start", "kube-proxy"])?;
    result?;
    wait_for(&terminal, &services, &["kube-proxy", "ready"])?;
    // Shift+Tab selects the previous machine.
    terminal.press("\x1b[Z")?;
    wait_for(&terminal, "services of w1", &["kubelet", "ready"])?;
    terminal.press("q")?;
    let status = terminal.end(EXIT_TIMEOUT)?;
    ensure!(status.success(), "it ended with {status}\n{}", terminal.lines().join("\n"));
    ensure!(terminal.is_restored()?, "the terminal settings are not restored");
    wait::until("the normal screen is back", EXIT_TIMEOUT, || {
        ensure!(!terminal.is_full_screen(), "the dashboard still uses the full screen");
        Ok(())
    })
}
