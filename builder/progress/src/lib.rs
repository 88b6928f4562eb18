//! Progress of long tasks: bars on a terminal, lines on a pipe, one object per line with `--json`.

use std::io::{IsTerminal, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use indicatif::{HumanBytes, MultiProgress, ProgressBar, ProgressStyle};
use serde_json::json;

/// Minimum time between two lines of a task on a pipe. The first comes at once.
const LINE_INTERVAL: Duration = Duration::from_secs(30);
/// Minimum time between two progress objects of a task.
const JSON_INTERVAL: Duration = Duration::from_millis(500);

/// Where progress goes. Clones share it.
#[derive(Debug, Clone)]
pub struct Progress {
    mode: Arc<Mode>,
}

#[derive(Debug)]
enum Mode {
    Bars(MultiProgress),
    Lines,
    Json,
    Silent,
}

/// The size of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Amount {
    Bytes(u64),
    Steps(u64),
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// With a remark, or an empty string.
    Done(String),
    FromStore,
    Failed,
}

/// Details have no lines on a pipe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rank {
    Main,
    Detail,
}

/// A running task. Dropped without `finish`, it counts as failed.
#[derive(Debug)]
pub struct Task {
    progress: Progress,
    verb: String,
    name: String,
    amount: Amount,
    rank: Rank,
    bar: Option<ProgressBar>,
    started: Instant,
    done: AtomicU64,
    last_report: Mutex<Option<Instant>>,
    finished: bool,
}

impl Progress {
    #[must_use]
    pub fn for_this_terminal(json: bool) -> Self {
        let mode = if json {
            Mode::Json
        } else if std::io::stderr().is_terminal() {
            Mode::Bars(MultiProgress::new())
        } else {
            Mode::Lines
        };
        Self { mode: Arc::new(mode) }
    }

    /// Discards all progress, for tests.
    #[must_use]
    pub fn silent() -> Self {
        Self { mode: Arc::new(Mode::Silent) }
    }

    /// Starts a task, such as `("build", "etcd")`.
    pub fn task(&self, verb: &str, name: &str, amount: Amount) -> Task {
        self.start(verb, name, amount, Rank::Main)
    }

    /// Starts a part of a task. Parts have no lines on a pipe.
    pub fn detail(&self, verb: &str, name: &str, amount: Amount) -> Task {
        self.start(verb, name, amount, Rank::Detail)
    }

    fn start(&self, verb: &str, name: &str, amount: Amount, rank: Rank) -> Task {
        let bar = match &*self.mode {
            Mode::Bars(bars) => Some(bars.add(bar(verb, name, amount))),
            Mode::Json => {
                emit(&json!({"event": "started", "task": verb, "name": name, "total": total(amount)}));
                None
            }
            Mode::Lines | Mode::Silent => None,
        };
        Task {
            progress: self.clone(),
            verb: verb.to_owned(),
            name: name.to_owned(),
            amount,
            rank,
            bar,
            started: Instant::now(),
            done: AtomicU64::new(0),
            last_report: Mutex::new(None),
            finished: false,
        }
    }

    /// Prints a line between the tasks.
    pub fn note(&self, text: &str) {
        match &*self.mode {
            Mode::Bars(bars) => bars.suspend(|| talk(text)),
            Mode::Lines => talk(text),
            Mode::Json => emit(&json!({"event": "note", "text": text})),
            Mode::Silent => {}
        }
    }

    /// A note for people, which JSON output leaves out.
    pub fn hint(&self, text: &str) {
        if !matches!(*self.mode, Mode::Json) {
            self.note(text);
        }
    }

    /// Reports the error that ends the command.
    pub fn error(&self, text: &str) {
        if let Mode::Json = &*self.mode {
            emit(&json!({"event": "error", "text": text}));
        }
        self.complain(text);
    }

    /// Prints an error on stderr only.
    pub fn complain(&self, text: &str) {
        match &*self.mode {
            Mode::Bars(bars) => {
                let _ = bars.clear();
                talk(&format!("error: {text}"));
            }
            Mode::Lines | Mode::Json => talk(&format!("error: {text}")),
            Mode::Silent => {}
        }
    }

    /// A writer for log lines that keeps bars intact.
    #[must_use]
    pub fn log_writer(&self) -> LogWriter {
        LogWriter(self.clone())
    }
}

impl Task {
    /// Adds to the amount done.
    pub fn advance(&self, by: u64) {
        let done = self.done.fetch_add(by, Ordering::Relaxed).saturating_add(by);
        self.show(done);
    }

    /// Sets the amount done.
    pub fn set(&self, done: u64) {
        self.done.store(done, Ordering::Relaxed);
        self.show(done);
    }

    /// Shows the current step.
    pub fn message(&self, text: &str) {
        match &self.bar {
            Some(bar) => bar.set_message(text.to_owned()),
            None => self.line(text),
        }
    }

    fn show(&self, done: u64) {
        if let Some(bar) = &self.bar {
            bar.set_position(done);
        } else if matches!(*self.progress.mode, Mode::Json) {
            if self.is_due(JSON_INTERVAL) {
                let (task, name, total) = (&self.verb, &self.name, total(self.amount));
                emit(&json!({"event": "progress", "task": task, "name": name, "done": done, "total": total}));
            }
        } else {
            let mut text = how_far(done, self.amount);
            if let (Amount::Bytes(_), Some(rate)) =
                (self.amount, done.checked_div(self.started.elapsed().as_secs()))
            {
                text += &format!(", {}/s", HumanBytes(rate));
            }
            self.line(&text);
        }
    }

    fn line(&self, text: &str) {
        if matches!(*self.progress.mode, Mode::Lines) && self.rank == Rank::Main && self.is_due(LINE_INTERVAL)
        {
            let time = match self.started.elapsed().as_secs() {
                0 => String::new(),
                seconds => format!(" ({seconds} s)"),
            };
            talk(&format!("{} {}{time}: {text}", self.verb, self.name));
        }
    }

    /// Limits the rate of reports.
    fn is_due(&self, interval: Duration) -> bool {
        let mut last = self.last_report.lock().unwrap_or_else(PoisonError::into_inner);
        let due = last.is_none_or(|last| last.elapsed() >= interval);
        if due {
            *last = Some(Instant::now());
        }
        due
    }

    pub fn finish(mut self, outcome: Outcome) {
        self.end(&outcome);
    }

    fn end(&mut self, outcome: &Outcome) {
        self.finished = true;
        let seconds = self.started.elapsed().as_secs_f64();
        let (word, why) = match outcome {
            Outcome::Done(why) => ("done", why.as_str()),
            Outcome::FromStore => ("from-store", ""),
            Outcome::Failed => ("failed", ""),
        };
        let line = || {
            let mut line = format!("{} {}: ", self.verb, self.name);
            line += &match outcome {
                Outcome::Done(why) if why.is_empty() => format!("done in {seconds:.1} s"),
                Outcome::Done(why) => format!("{why}, {seconds:.1} s"),
                Outcome::FromStore => "from the store".to_owned(),
                Outcome::Failed => format!("failed after {seconds:.1} s"),
            };
            line
        };
        match (&*self.progress.mode, &self.bar) {
            (Mode::Bars(bars), Some(bar)) => {
                bar.finish_and_clear();
                if self.rank == Rank::Main {
                    bars.suspend(|| talk(&line()));
                }
            }
            (Mode::Lines, _) if self.rank == Rank::Main => talk(&line()),
            (Mode::Json, _) => emit(&json!({
                "event": "finished", "task": self.verb, "name": self.name,
                "outcome": word, "why": why, "seconds": seconds,
            })),
            _ => {}
        }
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        if !self.finished {
            self.end(&Outcome::Failed);
        }
    }
}

/// Writes log lines to stderr, above the bars.
#[derive(Debug, Clone)]
pub struct LogWriter(Progress);

impl Write for LogWriter {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        match &*self.0.mode {
            Mode::Bars(bars) => bars.suspend(|| std::io::stderr().write_all(bytes))?,
            _ => std::io::stderr().write_all(bytes)?,
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        std::io::stderr().flush()
    }
}

impl<'a> tracing_subscriber::fmt::MakeWriter<'a> for LogWriter {
    type Writer = LogWriter;

    fn make_writer(&'a self) -> LogWriter {
        self.clone()
    }
}

fn bar(verb: &str, name: &str, amount: Amount) -> ProgressBar {
    let (bar, template) = match amount {
        Amount::Bytes(total) => (
            ProgressBar::new(total),
            "{prefix:28!} {bar:24} {bytes:>10} of {total_bytes:<10} {bytes_per_sec:>12} {wide_msg}",
        ),
        Amount::Steps(total) => {
            (ProgressBar::new(total), "{prefix:28!} {bar:24} {pos:>6} of {len:<6} {elapsed:>5} {wide_msg}")
        }
        Amount::Unknown => (ProgressBar::new_spinner(), "{prefix:28!} {spinner} {elapsed:>5} {wide_msg}"),
    };
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    let bar = bar.with_style(style).with_prefix(format!("{verb} {name}"));
    bar.enable_steady_tick(Duration::from_millis(200));
    bar
}

fn total(amount: Amount) -> Option<u64> {
    match amount {
        Amount::Bytes(total) | Amount::Steps(total) => Some(total),
        Amount::Unknown => None,
    }
}

fn how_far(done: u64, amount: Amount) -> String {
    match amount {
        Amount::Bytes(total) => format!("{} of {}", HumanBytes(done), HumanBytes(total)),
        Amount::Steps(total) => format!("{done} of {total}"),
        Amount::Unknown => "running".to_owned(),
    }
}

/// Ignores errors: a closed pipe must not stop the task.
fn talk(text: &str) {
    let _ = writeln!(std::io::stderr(), "{text}");
}

fn emit(object: &serde_json::Value) {
    let _ = writeln!(std::io::stdout(), "{object}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_of_a_download_has_readable_units() {
        assert_eq!(how_far(1024, Amount::Bytes(2048)), "1.00 KiB of 2.00 KiB");
        assert_eq!(how_far(3, Amount::Steps(4)), "3 of 4");
    }

    #[test]
    fn the_first_report_comes_at_once_and_the_next_after_the_interval() {
        let task = Progress::silent().task("build", "etcd", Amount::Unknown);
        assert!(task.is_due(LINE_INTERVAL));
        assert!(!task.is_due(LINE_INTERVAL));
        assert!(task.is_due(Duration::ZERO));
    }
}
