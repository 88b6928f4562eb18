//! `cargo xtask bench ha`: breaks a highly available cluster in every way, and measures how long its clients notice.

pub(super) mod endpoint;
pub(super) mod events;
mod gap;
pub(super) mod load;
mod page;
mod workload;

use std::fs;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::images::{Driver, ROLES, build_images};
use crate::run::{build_slipway_for_tests, loud, slipway, target_dir};
use events::{EVENTS, EVENTS_OF_THREE, Event, Lab};
use gap::{Gap, Request};
use load::{Load, Series};
use workload::{History, Workload};

/// How long clients are observed after each event, at least.
const OBSERVED: Duration = Duration::from_secs(20);
/// How long an outage, and the boot of a machine afterwards, may take.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(180);
/// An event is measured after the clients had no outage for this time.
const STEADY: Duration = Duration::from_secs(5);
const PAGE: &str = "bench-ha.html";

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Only events with this text in their name. Default: all
    filter: Option<String>,
    /// Measure three machines for everything. Default: ten machines
    #[arg(long)]
    three: bool,
    /// Use this running lab, and keep it. Default: a new lab
    #[arg(long, value_name = "LAB")]
    lab: Option<String>,
    /// Also write registers and lists during all events, and check that no acknowledged write is lost
    #[arg(long)]
    check: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// What the clients noticed of an event.
#[derive(Debug)]
pub(super) struct Outcome {
    pub event: &'static Event,
    /// Why it was not measured.
    pub error: Option<String>,
    /// In the order of `Series::ALL`.
    pub clients: Vec<Noticed>,
    /// The longest outage while broken machines returned.
    repair: Duration,
}

#[derive(Debug)]
pub(super) struct Noticed {
    series: Series,
    pub gap: Gap,
    /// From shortly before the event.
    requests: Vec<Request>,
    /// The start and end of the plot.
    shown: (Duration, Duration),
}

pub fn run(args: &Args) -> Result<()> {
    let (topology, roles, all) = match args.three {
        true => ("three", &["single"][..], &EVENTS_OF_THREE[..]),
        false => ("ha", &ROLES[..], &EVENTS[..]),
    };
    let chosen =
        |event: &&Event| args.filter.as_ref().is_none_or(|filter| event.name.contains(filter.as_str()));
    let events: Vec<&'static Event> = all.iter().filter(chosen).collect();
    let names: Vec<&str> = all.iter().map(|event| event.name).collect();
    ensure!(!events.is_empty(), "no such event; there are {}", names.join(", "));
    build_slipway_for_tests()?;
    let lab = Lab { name: args.lab.clone().unwrap_or_else(|| "bench-ha".to_owned()) };
    if args.lab.is_none() {
        build_images(&[Driver::Uml], roles)?;
        let up = ["lab", "up", &lab.name, "--topology", topology, "--driver", "uml", "--timeout", "900"];
        loud(slipway(&up)?.stdout(std::io::stderr()))?;
    }
    let mut outcomes = Vec::new();
    let measured = measure_all(&lab, &events, args.check, Lab::wait_for_etcd, &mut outcomes);
    let stopped = match args.lab {
        Some(_) => Ok(()),
        None => slipway(&["lab", "down", &lab.name])
            .and_then(|mut command| loud(command.stdout(std::io::stderr()))),
    };
    // An error must not hide earlier results.
    let path = target_dir().join(PAGE);
    fs::write(&path, page::render(&outcomes)).with_context(|| format!("writing {}", path.display()))?;
    if args.json {
        println!("{}", Value::from_iter(outcomes.iter().map(Outcome::json)));
    } else {
        println!("{HEAD}");
        outcomes.iter().for_each(|outcome| println!("{}", outcome.row()));
    }
    eprintln!("plots: {}", path.display());
    measured.and(stopped)
}

/// `settle` waits until the cluster can afford the next event.
pub(super) fn measure_all(
    lab: &Lab,
    events: &[&'static Event],
    check: bool,
    settle: fn(&Lab) -> Result<()>,
    outcomes: &mut Vec<Outcome>,
) -> Result<()> {
    lab.wait_until_up()?;
    let endpoint = lab.endpoint()?;
    let load = Load::start(&endpoint)?;
    let mut history = History::default();
    eprintln!("{HEAD}");
    for event in events {
        settle(lab)
            .and_then(|()| wait_until_steady(lab, &load))
            .with_context(|| format!("preparing {}", event.name))?;
        let workload = check.then(|| history.start_workload(&endpoint, event.name)).transpose()?;
        let outcome = measure(lab, &load, event)?;
        workload.map_or(Ok(()), Workload::finish)?;
        eprintln!("{}", outcome.row());
        outcomes.push(outcome);
    }
    drop(load);
    if check {
        eprintln!("{}", history.check(&endpoint)?);
    }
    Ok(())
}

fn wait_until_steady(lab: &Lab, load: &Load) -> Result<()> {
    lab.wait_until_up()?;
    let deadline = Instant::now() + RECOVERY_TIMEOUT;
    while load.now() < STEADY || !load.is_steady_for(STEADY) {
        ensure!(Instant::now() < deadline, "the clients have outages without a cause");
        sleep(Duration::from_millis(200));
    }
    Ok(())
}

fn measure(lab: &Lab, load: &Load, event: &'static Event) -> Result<Outcome> {
    let from = load.now();
    let error = (event.cause)(lab).err().map(|error| format!("{error:#}"));
    if error.is_none() {
        let deadline = Instant::now() + RECOVERY_TIMEOUT;
        sleep(OBSERVED);
        while !load.is_steady_for(STEADY) && Instant::now() < deadline {
            sleep(Duration::from_millis(200));
        }
    }
    let to = load.now();
    let shown = (from.saturating_sub(Duration::from_secs(2)), to);
    let noticed = |series: Series| Noticed {
        series,
        gap: load.longest_gap(series, from, to),
        requests: load.requests(series, shown.0, to),
        shown,
    };
    let clients = Series::ALL.map(noticed).into();
    lab.repair()?;
    lab.wait_until_up()?;
    let repaired = load.now();
    let gaps = Series::ALL.iter().map(|series| load.longest_gap(*series, to, repaired).length);
    Ok(Outcome { event, error, clients, repair: gaps.max().unwrap_or_default() })
}

const HEAD: &str = "longest time without a success, in seconds       new read    write    kept read    write   repair     goal";

impl Outcome {
    fn row(&self) -> String {
        let title = self.event.title;
        if let Some(error) = &self.error {
            return format!("{title:<48} not measured: {error}");
        }
        let gaps: Vec<String> = self.clients.iter().map(|client| seconds(client.gap)).collect();
        let [a, b, c, d] = gaps.as_slice() else { return title.to_owned() };
        let goal = self.event.goal.map_or_else(String::new, |goal| format!("{goal:.1}"));
        format!("{title:<48}{a:>9}{b:>9}{c:>13}{d:>9}{:>9.1}{goal:>9}", self.repair.as_secs_f64())
    }

    fn json(&self) -> Value {
        let gap = |client: &Noticed| {
            let gap = json!({ "seconds": client.gap.length.as_secs_f64(), "over": client.gap.over });
            (client.series.name().to_owned(), gap)
        };
        json!({
            "event": self.event.name,
            "title": self.event.title,
            "goal-seconds": self.event.goal,
            "error": self.error,
            "longest-gap": self.clients.iter().map(gap).collect::<serde_json::Map<_, _>>(),
            "repair-seconds": self.repair.as_secs_f64(),
        })
    }
}

/// "3.0", or "> 180.0" for an outage that did not end.
pub(super) fn seconds(gap: Gap) -> String {
    format!("{}{:.1}", if gap.over { "" } else { "> " }, gap.length.as_secs_f64())
}
