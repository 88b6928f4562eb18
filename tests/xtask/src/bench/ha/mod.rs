//! `cargo xtask bench ha`: breaks a highly available cluster in every way, and measures how long its clients notice.

pub(super) mod application;
pub(super) mod endpoint;
pub(super) mod events;
mod gap;
pub(super) mod load;
mod page;
mod workload;

use std::fs;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::images::{Driver, ROLES, build_images};
use crate::repro::make_empty;
use crate::run::{build_slipway_for_tests, loud, quiet, slipway, target_dir};
use application::{Figures, Observer};
use events::{EVENTS, EVENTS_OF_THREE, Event, Lab};
use gap::{Gap, Request};
use load::{Load, Rate, Series};
use workload::{History, Workload};

/// How long clients are observed after each event, at least.
const OBSERVED: Duration = Duration::from_secs(20);
/// How long an outage, and the boot of a machine afterwards, may take.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(180);
/// An event is measured after the clients had no outage for this time.
const STEADY: Duration = Duration::from_secs(5);
const HA: &str = include_str!("../../../../../profiles/examples/ha.toml");
const PAGE: &str = "bench-ha.html";

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Only events with one of these texts in their name. Default: all
    filters: Vec<String>,
    /// Measure an application instead of the API, and count false alarms
    #[arg(long)]
    application: bool,
    /// Measure each event this many times
    #[arg(long, default_value_t = 1)]
    runs: usize,
    /// Cause events in a random order for this time, with this number as the seed
    #[arg(long, value_name = "MINUTES", conflicts_with = "runs")]
    random: Option<u64>,
    /// Measure three machines for everything. Default: ten machines
    #[arg(long)]
    three: bool,
    /// Use this running lab, and keep it. Default: a new lab
    #[arg(long, value_name = "LAB")]
    lab: Option<String>,
    /// Also write registers and lists during all events, and check that no acknowledged write is lost
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    rate: Rate,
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
    pub application: Option<Figures>,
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
    let with_metallb = HA.replace(
        "metrics-server = true",
        &format!("metallb = {{ addresses = ['{}/32'] }}", application::ADDRESS),
    );
    let (description, roles, all) = match args.three {
        true => (
            include_str!("../../../../../profiles/examples/three.toml"),
            &["single"][..],
            &EVENTS_OF_THREE[..],
        ),
        false => (if args.application { &with_metallb } else { HA }, &ROLES[..], &EVENTS[..]),
    };
    let chosen =
        |event: &&Event| args.filters.is_empty() || args.filters.iter().any(|text| event.name.contains(text));
    let events: Vec<&'static Event> = all.iter().filter(chosen).collect();
    let names: Vec<&str> = all.iter().map(|event| event.name).collect();
    ensure!(!events.is_empty(), "no such event; there are {}", names.join(", "));
    build_slipway_for_tests()?;
    let lab = Lab::new(args.lab.as_deref().unwrap_or("bench-ha"));
    if args.lab.is_none() {
        build_images(&[Driver::Uml], roles)?;
        let work = target_dir().join("bench-ha");
        make_empty(&work)?;
        let [file, cluster] =
            ["cluster.toml", "cluster"].map(|name| work.join(name).to_string_lossy().into_owned());
        fs::write(&file, description).with_context(|| format!("writing {file}"))?;
        quiet(&mut slipway(&["cluster", "new", &file, "--output", &cluster])?)?;
        let up = ["lab", "up", &lab.name, "--cluster", &cluster, "--driver", "uml", "--timeout", "900"];
        loud(slipway(&up)?.stdout(std::io::stderr()))?;
    }
    let mut outcomes = Vec::new();
    let observer =
        args.application.then(|| Observer::start(&lab, if args.three { 3 } else { 2 }, !args.three));
    let measured = observer.transpose().and_then(|observer| {
        measure_all(
            &lab,
            order(&events, args),
            args.rate,
            args.check,
            (Lab::wait_for_etcd, observer.as_ref()),
            &mut outcomes,
        )
    });
    let stopped = match args.lab {
        Some(_) => Ok(()),
        None => slipway(&["lab", "down", &lab.name])
            .and_then(|mut command| loud(command.stdout(std::io::stderr()))),
    };
    // An error must not hide earlier results.
    if args.json {
        println!("{}", Value::from_iter(outcomes.iter().map(Outcome::json)));
    } else if args.application {
        print_application(&events, &outcomes);
    } else {
        println!("{HEAD}");
        outcomes.iter().for_each(|outcome| println!("{}", outcome.row()));
    }
    if !args.application {
        let path = target_dir().join(PAGE);
        fs::write(&path, page::render(&outcomes)).with_context(|| format!("writing {}", path.display()))?;
        eprintln!("plots: {}", path.display());
    }
    measured.and(stopped)
}

fn print_application(events: &[&Event], outcomes: &[Outcome]) {
    println!("medians, and the sum of false alarms\n{}", application::head());
    for event in events {
        let runs = outcomes.iter().filter(|outcome| outcome.event.name == event.name);
        let runs: Vec<Figures> = runs.filter_map(|outcome| outcome.application).collect();
        println!("{:<48}{}  in {} runs", event.title, Figures::summary(&runs).cells(), runs.len());
    }
}

fn order<'a>(events: &'a [&'static Event], args: &Args) -> Box<dyn Iterator<Item = &'static Event> + 'a> {
    let Some(minutes) = args.random else { return Box::new(events.repeat(args.runs).into_iter()) };
    let end = Instant::now() + Duration::from_mins(minutes);
    // Shuffled rounds, so that no event is left out.
    let round = move |number: u64| {
        let mut round = events.to_vec();
        round.sort_by_key(|it| {
            BuildHasherDefault::<DefaultHasher>::default().hash_one((minutes, number, it.name))
        });
        round
    };
    Box::new((0..).flat_map(round).take_while(move |_| Instant::now() < end))
}

type Settle = fn(&Lab) -> Result<()>;

/// `settle` waits until the cluster can afford the next event.
pub(super) fn measure_all(
    lab: &Lab,
    events: impl Iterator<Item = &'static Event>,
    rate: Rate,
    check: bool,
    (settle, observer): (Settle, Option<&Observer>),
    outcomes: &mut Vec<Outcome>,
) -> Result<()> {
    lab.wait_until_up()?;
    let endpoint = lab.endpoint()?;
    // Both kinds of clients together need more than two cores.
    let load = Load::start(&endpoint, if observer.is_some() { &[] } else { &Series::ALL }, rate)?;
    let mut history = History::default();
    eprintln!("{}", observer.map_or_else(|| HEAD.to_owned(), |_| application::head()));
    for event in events {
        settle(lab)
            .and_then(|()| wait_until_steady(lab, &load))
            .with_context(|| format!("preparing {}", event.name))?;
        let workload = check.then(|| history.start_workload(&endpoint, event.name)).transpose()?;
        let outcome = measure(lab, (&load, observer), event)?;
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

fn measure(
    lab: &Lab,
    (load, observer): (&Load, Option<&Observer>),
    event: &'static Event,
) -> Result<Outcome> {
    let observation = observer.map(|observer| observer.begin(lab)).transpose()?;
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
    let clients = load.series.iter().copied().map(noticed).collect();
    let observed = observer.zip(observation).filter(|_| error.is_none());
    let application = observed.map(|(observer, observation)| observer.end(lab, observation)).transpose()?;
    let to = load.now();
    lab.repair()?;
    lab.wait_until_up()?;
    let repaired = load.now();
    let gaps = load.series.iter().map(|series| load.longest_gap(*series, to, repaired).length);
    Ok(Outcome { event, error, clients, application, repair: gaps.max().unwrap_or_default() })
}

const HEAD: &str = "longest time without a success, in seconds       new read    write    kept read    write   repair     goal";

impl Outcome {
    fn row(&self) -> String {
        let title = self.event.title;
        if let Some(error) = &self.error {
            return format!("{title:<48} not measured: {error}");
        }
        if let Some(figures) = self.application {
            return format!("{title:<48}{}", figures.cells());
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
            "application": self.application.map(Figures::json),
            "repair-seconds": self.repair.as_secs_f64(),
        })
    }
}

/// "3.0", or "> 180.0" for an outage that did not end.
pub(super) fn seconds(gap: Gap) -> String {
    format!("{}{:.1}", if gap.over { "" } else { "> " }, gap.length.as_secs_f64())
}
