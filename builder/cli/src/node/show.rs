//! Prints documents of all machines: as a table that grows as machines reply, or as one JSON array.

use anyhow::Result;
use fleet::node::fan_out::{self, Reply};
use fleet::node::{ApiRequest, Target};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::print;
use super::style::{Severity, Style};
use super::table::{Cell, Table};
use super::target_args::TargetArgs;
use super::{Failed, is_failure, runtime};
use crate::Context;
use crate::lab::target::marked;

/// Sends `request` to the selected machines and prints a table. `rows` makes a machine's rows, without its name.
pub(super) fn table<T: Serialize + DeserializeOwned + Send + 'static>(
    args: &TargetArgs,
    context: &Context,
    request: &ApiRequest,
    head: &[&str],
    rows: impl Fn(&T) -> Vec<Vec<Cell>>,
) -> Result<()> {
    table_of(&args.load()?, context, request, head, rows)
}

/// The same for the machines of `target`.
pub(super) fn table_of<T: Serialize + DeserializeOwned + Send + 'static>(
    target: &Target,

    context: &Context,
    request: &ApiRequest,
    head: &[&str],
    rows: impl Fn(&T) -> Vec<Vec<Cell>>,
) -> Result<()> {
    if context.json {
        return json::<T>(target, request, |_| ());
    }
    let head: Vec<&str> = std::iter::once("MACHINE").chain(head.iter().copied()).collect();
    let names = target.machines.iter().map(|machine| machine.name.as_str());
    let mut table = Table::new(&head, names);
    let style = Style::for_stdout();
    batches::<T>(target, request, |replies| {
        for (machine, reply) in replies {
            match reply {
                Ok(reply) => {
                    for cells in rows(reply) {
                        table.row(std::iter::once(Cell::from(machine.name.as_str())).chain(cells).collect());
                    }
                }
                Err(error) => {
                    let severity = if is_failure(error) { Severity::Bad } else { Severity::Faint };
                    table.note(machine.name.as_str().into(), Cell::new(format!("{error:#}"), severity));
                }
            }
        }
        print::all(&table.render(style))
    })
}

/// Sends `request` to all machines and calls `handle` with each batch of replies.
pub(super) fn batches<T: DeserializeOwned + Send + 'static>(
    target: &Target,
    request: &ApiRequest,
    mut handle: impl FnMut(&[Reply<T>]) -> Result<()>,
) -> Result<()> {
    runtime()?.block_on(async {
        let mut replies = fan_out::send::<T>(target, request);
        let mut failed = 0;
        loop {
            let batch = replies.batch().await;
            if batch.is_empty() {
                return Failed::check(failed, target);
            }
            failed += failures(&batch);
            handle(&batch)?;
        }
    })
}

/// Prints all replies. `complete` may change them.
pub(super) fn json<T: Serialize + DeserializeOwned + Send + 'static>(
    target: &Target,
    request: &ApiRequest,
    complete: impl Fn(&mut T),
) -> Result<()> {
    let mut replies = runtime()?.block_on(async { fan_out::send::<T>(target, request).all().await });
    replies.iter_mut().filter_map(|(_, reply)| reply.as_mut().ok()).for_each(complete);
    json_of(&replies, target)
}

pub(super) fn json_of<T: Serialize>(replies: &[Reply<T>], target: &Target) -> Result<()> {
    let all: Vec<Value> = replies
        .iter()
        .map(|(machine, reply)| match reply {
            Ok(reply) => json!({ "machine": machine.name, "reply": reply }),
            Err(error) => json!({ "machine": machine.name, "error": format!("{error:#}") }),
        })
        .collect();
    print::line(format_args!("{:#}", marked(all.into())))?;
    Failed::check(failures(replies), target)
}

pub(super) fn failures<T>(replies: &[Reply<T>]) -> usize {
    replies.iter().filter(|(_, reply)| reply.as_ref().is_err_and(is_failure)).count()
}

pub(crate) fn bytes(bytes: u64) -> String {
    indicatif::HumanBytes(bytes).to_string()
}

/// A duration in two units.
pub(super) fn duration(ms: u64) -> String {
    let seconds = ms / 1000;
    match seconds {
        0..60 => format!("{}.{} s", seconds, ms % 1000 / 100),
        60..3600 => format!("{} min {} s", seconds / 60, seconds % 60),
        3600..86_400 => format!("{} h {} min", seconds / 3600, seconds / 60 % 60),
        _ => format!("{} d {} h", seconds / 86_400, seconds / 3600 % 24),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_two_units() {
        let texts = [999, 61_000, 3_660_000, 90_000_000].map(duration);
        assert_eq!(texts, ["0.9 s", "1 min 1 s", "1 h 1 min", "1 d 1 h"]);
    }
}
