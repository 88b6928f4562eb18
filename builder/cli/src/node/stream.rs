//! Prints streams of all machines, merged by time.
//!
//! A slow machine delays the others only once. Its later lines are printed when they arrive.
//! With `--follow` no machine delays the others.

use std::future::poll_fn;
use std::task::{Context as Task, Poll};

use anyhow::{Context as _, Result, anyhow};
use fleet::node::fan_out::BATCH_WINDOW;
use fleet::node::{ApiRequest, Connection, Machine, Target};
use jiff::Timestamp;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::print;
use super::table::clean;
use super::target_args::TargetArgs;
use super::{Failed, is_failure, runtime};
use crate::Context;

/// Documents that are read ahead from each machine.
const READ_AHEAD: usize = 64;

/// The end of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Until {
    /// After the last document that exists now.
    Now,
    Interrupted,
}

/// How to print a document.
pub(super) struct Format<T> {
    /// The time to sort by.
    pub time: fn(&T) -> &str,
    /// The text, without the machine's name.
    pub line: fn(&T) -> String,
}

/// Sends `request` to the selected machines and prints their streams.
pub(super) fn print<T: Serialize + DeserializeOwned + Send + 'static>(
    args: &TargetArgs,
    context: &Context,
    request: &ApiRequest,
    until: Until,
    format: &Format<T>,
) -> Result<()> {
    let target = args.load()?;
    let names = target.machines.iter().map(|machine| machine.name.chars().count()).max().unwrap_or(0);
    let several = target.machines.len() > 1;
    let print = |machine: &str, document: &T| -> Result<()> {
        if context.json {
            print::json(with_machine(machine, document)?)
        } else if several {
            print::line(format_args!("{machine:names$}  {}", clean(&(format.line)(document))))
        } else {
            print::line(clean(&(format.line)(document)))
        }
    };
    let mut failed = 0;
    let mut print_error = |machine: &str, error: &anyhow::Error| -> Result<()> {
        failed += usize::from(is_failure(error));
        if context.json {
            return print::json(json!({ "machine": machine, "error": format!("{error:#}") }));
        }
        eprintln!("{machine}: {}", clean(&format!("{error:#}")));
        Ok(())
    };
    runtime()?.block_on(async {
        let mut merged = start::<T>(&target, request, until, format.time);
        while let Some((machine, item)) = merged.next().await {
            match item {
                Ok(document) => print(machine, &document)?,
                Err(error) => print_error(machine, &error)?,
            }
        }
        anyhow::Ok(())
    })?;
    Failed::check(failed, &target)
}

/// The next item of a machine's stream.
enum Next<T> {
    /// Not received yet. The other machines wait for it.
    Pending,
    /// Not received yet. The other machines do not wait.
    Late,
    /// Errors have no time and come first.
    Received(Option<Timestamp>, Result<T>),
    Ended,
}

/// The stream of one machine. Its order is kept even when its clock was set back.
struct Source<T> {
    machine: String,
    receiver: mpsc::Receiver<Result<T>>,
    next: Next<T>,
}

struct Merged<T> {
    sources: Vec<Source<T>>,
    until: Until,
    time: fn(&T) -> &str,
}

impl<T> Merged<T> {
    /// The earliest item and its machine, or none when all streams have ended.
    async fn next(&mut self) -> Option<(&str, Result<T>)> {
        self.receive_until(|all| {
            all.iter().any(|source| matches!(source.next, Next::Received(..)))
                || all.iter().all(|source| matches!(source.next, Next::Ended))
        })
        .await;
        let none_pending = |all: &[Source<T>]| !all.iter().any(|source| matches!(source.next, Next::Pending));
        if timeout(BATCH_WINDOW, self.receive_until(none_pending)).await.is_err() {
            for source in &mut self.sources {
                if matches!(source.next, Next::Pending) {
                    source.next = Next::Late;
                }
            }
        }
        let received = self.sources.iter_mut().filter_map(|source| match source.next {
            Next::Received(at, _) => Some((at, source)),
            _ => None,
        });
        let (_, earliest) = received.min_by_key(|(at, _)| *at)?;
        match std::mem::replace(&mut earliest.next, self.until.initial()) {
            Next::Received(_, item) => Some((&earliest.machine, item)),
            _ => None,
        }
    }

    /// Receives from all machines until `enough` holds.
    async fn receive_until(&mut self, enough: impl Fn(&[Source<T>]) -> bool) {
        poll_fn(|task| {
            for source in &mut self.sources {
                source.poll(task, self.time);
            }
            if enough(&self.sources) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

impl<T> Source<T> {
    fn poll(&mut self, task: &mut Task<'_>, time: fn(&T) -> &str) {
        if matches!(self.next, Next::Pending | Next::Late)
            && let Poll::Ready(item) = self.receiver.poll_recv(task)
        {
            self.next = match item {
                Some(Ok(document)) => Next::Received(time(&document).parse().ok(), Ok(document)),
                Some(Err(error)) => Next::Received(None, Err(error)),
                None => Next::Ended,
            };
        }
    }
}

impl Until {
    /// The state of a stream before its next item was received.
    fn initial<T>(self) -> Next<T> {
        match self {
            Self::Now => Next::Pending,
            Self::Interrupted => Next::Late,
        }
    }
}

/// Starts a task per machine that reads its stream.
fn start<T: DeserializeOwned + Send + 'static>(
    target: &Target,
    request: &ApiRequest,

    until: Until,
    time: fn(&T) -> &str,
) -> Merged<T> {
    let source = |machine: &Machine| {
        let (sender, receiver) = mpsc::channel(READ_AHEAD);
        let name = machine.name.clone();
        let (target, machine, request) = (target.clone(), machine.clone(), request.clone());
        tokio::spawn(async move {
            let reading = async {
                let mut connection = Connection::open(&target, &machine).await?;
                read(&mut connection, &request, &sender).await
            };
            if let Err(error) = reading.await {
                // The receiver is gone when the command ends.
                let _ = sender.send(Err(error)).await;
            }
        });
        Source { machine: name, receiver, next: until.initial() }
    };
    Merged { sources: target.machines.iter().map(source).collect(), until, time }
}

async fn read<T: DeserializeOwned>(
    connection: &mut Connection,
    request: &ApiRequest,
    sender: &mpsc::Sender<Result<T>>,
) -> Result<()> {
    let mut lines = connection.lines(request).await?;
    while let Some(document) = lines.next().await? {
        if sender.send(Ok(document)).await.is_err() {
            return Ok(());
        }
    }
    Ok(())
}

/// A document as JSON, with the machine's name.
fn with_machine<T: Serialize>(machine: &str, document: &T) -> Result<Value> {
    let mut value = serde_json::to_value(document).context("writing a line as JSON")?;
    let object = value.as_object_mut().ok_or_else(|| anyhow!("a line is not an object"))?;
    object.insert("machine".to_owned(), json!(machine));
    Ok(value)
}

/// The time of day of an RFC 3339 text, to milliseconds.
pub(super) fn clock(time: &str) -> String {
    match time.parse::<jiff::Timestamp>() {
        Ok(moment) => moment.strftime("%H:%M:%S%.3f").to_string(),
        Err(_) => time.to_owned(),
    }
}

/// Parses a time, or a duration before now: `2026-11-21T12:00:00Z`, `10m`, `2h 30m`.
pub(super) fn since(text: &str) -> Result<String, String> {
    if let Ok(moment) = text.parse::<jiff::Timestamp>() {
        return Ok(moment.to_string());
    }
    let ago = machine_config::span::parse(text).ok_or("expected a time, or a duration such as 10m or 2d")?;
    let moment = jiff::Timestamp::now().checked_sub(ago.abs()).map_err(|error| error.to_string())?;
    Ok(moment.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Machines with the minutes of their items so far, and senders for more.
    fn machines(items: &[(&str, &[u8])]) -> (Merged<String>, Vec<mpsc::Sender<Result<String>>>) {
        let (sources, senders) = items
            .iter()
            .map(|(machine, minutes)| {
                let (sender, receiver) = mpsc::channel(READ_AHEAD);
                minutes.iter().for_each(|minute| sender.try_send(at(*minute)).unwrap());
                (Source { machine: (*machine).to_owned(), receiver, next: Next::Pending }, sender)
            })
            .unzip();
        (Merged { sources, until: Until::Now, time: |time| time }, senders)
    }

    fn at(minute: u8) -> Result<String> {
        Ok(format!("2026-11-21T12:{minute:02}:00Z"))
    }

    /// The machine and last digit of the next items, `!` for errors.
    async fn order(merged: &mut Merged<String>, limit: usize) -> Vec<String> {
        let mut order = Vec::new();
        while order.len() < limit
            && let Some((machine, item)) =
                timeout(BATCH_WINDOW * 10, merged.next()).await.expect("a silent machine blocks the others")
        {
            order.push(format!("{machine}{}", item.as_ref().map_or("!", |time| &time[15..16])));
        }
        order
    }

    #[tokio::test]
    async fn streams_are_merged_by_time_and_keep_their_own_order() {
        // The clock of b was set back after its second line.
        let (mut merged, senders) = machines(&[("a", &[1, 4]), ("b", &[2, 5, 3])]);
        senders[0].try_send(Err(anyhow!("connection closed"))).unwrap();
        drop(senders);
        assert_eq!(order(&mut merged, usize::MAX).await, ["a1", "b2", "a4", "a!", "b5", "b3"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_machine_delays_the_others_only_once() {
        let (mut merged, senders) = machines(&[("a", &[4, 6]), ("b", &[]), ("c", &[5, 7])]);
        let started = tokio::time::Instant::now();
        assert_eq!(order(&mut merged, 2).await, ["a4", "c5"]);
        assert!((BATCH_WINDOW..BATCH_WINDOW * 2).contains(&started.elapsed()), "{:?}", started.elapsed());
        senders[1].try_send(at(1)).unwrap();
        drop(senders);
        assert_eq!(order(&mut merged, usize::MAX).await, ["b1", "a6", "c7"]);
    }

    #[tokio::test]
    async fn few_items_are_read_ahead() {
        let (mut merged, senders) = machines(&[("a", &[1]), ("b", &[])]);
        let sent = (0..).take_while(|_| senders[1].try_send(at(9)).is_ok()).count();
        assert_eq!(sent, READ_AHEAD);
        assert_eq!(order(&mut merged, 1).await, ["a1"]);
    }

    #[test]
    fn since_accepts_a_time_or_a_duration() {
        assert_eq!(since("2026-11-21T12:00:00Z").unwrap(), "2026-11-21T12:00:00Z");
        let ago: jiff::Timestamp = since("10m").unwrap().parse().unwrap();
        let passed = jiff::Timestamp::now().duration_since(ago);
        assert!((600..610).contains(&passed.as_secs()), "{passed}");
        assert!(since("yesterday").is_err());
    }

    #[test]
    fn json_lines_have_the_machines_name() {
        assert_eq!(with_machine("w1", &json!({ "a": 1 })).unwrap(), json!({ "a": 1, "machine": "w1" }));
        assert!(with_machine("w1", &1).is_err());
    }
}
