//! `slipway status`: a line per machine.

use anyhow::Result;
use cluster::directory::read_serial;
use fleet::node::ApiRequest;
use node_api::Verb;
use node_api::reply::{Alarm, Stage, Status, TrialPhase};

use super::named::Named;
use super::show::{self, bytes, duration};
use super::style::Severity;
use super::table::Cell;
use super::target_args::TargetArgs;
use super::{conditions, pool};
use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    target: Named<TargetArgs>,
}

const BEHIND: &str = "this directory is behind";
const HEAD: [&str; 8] = ["ROLE", "STAGE", "UPTIME", "SERVICES", "MEMORY", "LOAD", "CONFIG", "PROBLEM"];

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    let request = ApiRequest::new(Verb::Status);
    let add_conditions = conditions::request(&args.target)?;
    let directory = args.target.directory()?;
    let target = args.target.load()?;
    target.pools.iter().for_each(|pools| pool::warn(pools, &directory));
    let own_serial = |status: &Status| read_serial(&directory, &target.signed_for(&status.machine)?);
    if context.json {
        return show::json(&target, &request, |status: &mut Status| {
            add_conditions(status);
            if own_serial(status).is_some_and(|own| Some(own) < status.config_serial) {
                status.alarms.push(Alarm { service: "config".to_owned(), text: BEHIND.to_owned() });
            }
        });
    }
    show::table_of::<Status>(&target, context, &request, &HEAD, |status| {
        let mut status = status.clone();
        add_conditions(&mut status);
        vec![row(&status, own_serial(&status))]
    })
}

/// A machine's row, without its name.
fn row(status: &Status, own_serial: Option<u64>) -> Vec<Cell> {
    let services = format!("{} of {}", status.services_good, status.services_wanted);
    let all_good = status.services_good == status.services_wanted;
    let used = status.memory.total_bytes.saturating_sub(status.memory.available_bytes);
    let problem = match status.alarms.first() {
        Some(alarm) => Cell::new(format!("{}: {}", alarm.service, alarm.text), Severity::Bad),
        None if all_good => "".into(),
        None => Cell::new(format!("waiting for {}", status.waiting_for.join(", ")), Severity::Busy),
    };
    vec![
        status.role.as_str().into(),
        stage(status.stage),
        duration(status.uptime_ms).into(),
        Cell::new(services, if all_good { Severity::Good } else { Severity::Busy }),
        format!("{} of {}", bytes(used), bytes(status.memory.total_bytes)).into(),
        format!("{:.2}", status.load[0]).into(),
        config(status, own_serial),
        problem,
    ]
}

/// The serial of the running config, and how the cluster's directory differs. Some users have only credentials in it.
fn config(status: &Status, own_serial: Option<u64>) -> Cell {
    let Some(running) = status.config_serial else { return "".into() };
    match own_serial {
        _ if status.config_trial.as_ref().is_some_and(|trial| trial.phase == TrialPhase::Trial) => {
            Cell::new(format!("serial {running}, on trial"), Severity::Busy)
        }
        Some(own) if own < running => Cell::new(format!("serial {running}; {BEHIND}"), Severity::Busy),
        Some(own) if own > running => {
            Cell::new(format!("serial {running}; {own} is not in use yet"), Severity::Busy)
        }
        _ => format!("serial {running}").into(),
    }
}

pub(super) fn stage(stage: Stage) -> Cell {
    match stage {
        Stage::Booting => Cell::new("booting", Severity::Busy),
        Stage::Up => Cell::new("up", Severity::Good),
        Stage::Rebooting => Cell::new("rebooting", Severity::Busy),
        Stage::ShuttingDown => Cell::new("shutting down", Severity::Busy),
    }
}
