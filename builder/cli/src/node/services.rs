//! `slipway services`: lists and controls services.

use anyhow::Result;
use fleet::node::ApiRequest;
use node_api::Verb;
use node_api::reply::{Accepted, Service, Services, State};
use node_api::request::{Signal, SignalRequest};

use super::named::Named;
use super::show::{self, bytes};
use super::style::Severity;
use super::table::Cell;
use super::target_args::{ChangeArgs, TargetArgs};
use crate::Context;

#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Args {
    #[command(subcommand)]
    order: Option<Order>,
    #[command(flatten)]
    target: TargetArgs,
}

#[derive(Debug, clap::Subcommand)]
enum Order {
    /// List services
    List(Named<TargetArgs>),
    /// Start a service and reset its restart limit
    Start(ServiceArg),
    /// Stop a service
    Stop(ServiceArg),
    /// Stop and start a service
    Restart(ServiceArg),
    /// Make a service reload its configuration
    Reload(ServiceArg),
    /// Clear a service's failures and restart it without waiting
    Reset(ServiceArg),
    /// Send a service a signal that its spec allows
    Signal(Send),
    /// Keep a service in its current state until it is released
    Hold(ServiceArg),
    /// Release a service that is on hold
    Release(ServiceArg),
}

#[derive(Debug, clap::Args)]
struct ServiceArg {
    /// Service name, as shown by `slipway services`
    service: String,
    #[command(flatten)]
    target: ChangeArgs,
}

#[derive(Debug, clap::Args)]
struct Send {
    /// Service name, as shown by `slipway services`
    service: String,
    /// One of term, int, hup, quit, usr1, usr2, kill
    #[arg(value_parser = signal)]
    signal: Signal,
    #[command(flatten)]
    target: ChangeArgs,
}

fn signal(text: &str) -> Result<Signal, String> {
    let known = Signal::ALL.into_iter().find(|signal| signal.as_str() == text);
    known.ok_or_else(|| format!("expected one of {}", Signal::ALL.map(Signal::as_str).join(", ")))
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    let one =
        |one: &ServiceArg, verb| order(&one.target, context, &ApiRequest::for_service(verb, &one.service));
    match &args.order {
        None => list(&args.target, context),
        Some(Order::List(target)) => list(target, context),
        Some(Order::Start(args)) => one(args, Verb::Start),
        Some(Order::Stop(args)) => one(args, Verb::Stop),
        Some(Order::Restart(args)) => one(args, Verb::Restart),
        Some(Order::Reload(args)) => one(args, Verb::Reload),
        Some(Order::Reset(args)) => one(args, Verb::Reset),
        Some(Order::Hold(args)) => one(args, Verb::Hold),
        Some(Order::Release(args)) => one(args, Verb::Release),
        Some(Order::Signal(args)) => {
            let request = SignalRequest { signal: args.signal };
            order(
                &args.target,
                context,
                &ApiRequest::for_service(Verb::Signal, &args.service).with_body(&request)?,
            )
        }
    }
}

fn order(target: &ChangeArgs, context: &Context, request: &ApiRequest) -> Result<()> {
    show::table::<Accepted>(target.target()?, context, request, &["OUTCOME", "EVENTS"], |accepted| {
        let outcome = if accepted.changes { "accepted" } else { "nothing to do" };
        vec![vec![Cell::new(outcome, Severity::Good), format!("from {}", accepted.next_event).into()]]
    })
}

const HEAD: [&str; 8] = ["SERVICE", "STATE", "PID", "STARTS", "CPU", "MEMORY", "HELD", "NOTE"];

fn list(target: &TargetArgs, context: &Context) -> Result<()> {
    show::table::<Services>(target, context, &ApiRequest::new(Verb::Services), &HEAD, |reply| {
        reply.services.iter().map(row).collect()
    })
}

fn row(service: &Service) -> Vec<Cell> {
    let usage = service.usage.unwrap_or_default();
    let running = service.pid.is_some();
    let used = |text: String| if running { text } else { String::new() };
    let note = [&service.alarm, &service.status, &service.last_end].into_iter().flatten().next();
    vec![
        service.name.as_str().into(),
        state(service.state, service.wanted),
        service.pid.map_or_else(String::new, |pid| pid.to_string()).into(),
        service.starts.to_string().into(),
        used(format!("{:.1} s", std::time::Duration::from_micros(usage.cpu_us).as_secs_f64())).into(),
        used(bytes(usage.memory_bytes)).into(),
        if service.held { Cell::new("held", Severity::Busy) } else { "".into() },
        Cell::new(
            note.cloned().unwrap_or_default(),
            if service.alarm.is_some() { Severity::Bad } else { Severity::Faint },
        ),
    ]
}

pub(super) fn state(state: State, wanted: bool) -> Cell {
    let severity = match state {
        good if good.is_good() => Severity::Good,
        bad if bad.is_bad() => Severity::Bad,
        State::Off if !wanted => Severity::Faint,
        _ => Severity::Busy,
    };
    Cell::new(state.as_str(), severity)
}
