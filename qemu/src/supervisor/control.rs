//! The server of the control socket: a JSON request per line, a JSON reply per line.
//!
//! Orders to machines are answered before they take effect. Clients poll the status to see the effect.

use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;

use super::{Lab, faults};
use crate::error::{Doing, Result, on};
use crate::machine::{Event, Machine, MachineStatus};
use crate::protocol::{ForwardStatus, LabStatus, MachineOrder, Reply, Request};

/// How long a machine may take to shut down by default.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);
/// Limits the length of a request.
const LINE_LIMIT: u64 = 64 << 10;

pub(super) fn listen(path: &Path) -> Result<UnixListener> {
    UnixListener::bind(path).doing(on("listening at", path))
}

pub(super) async fn serve(listener: UnixListener, lab: Rc<Lab>) {
    let mut clients = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => {
                    clients.spawn_local(serve_client(stream, Rc::clone(&lab)));
                }
                Err(error) => {
                    tracing::warn!(%error, "control connection not accepted");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            },
            Some(_) = clients.join_next() => {}
        }
    }
}

async fn serve_client(stream: UnixStream, lab: Rc<Lab>) {
    let (reader, mut writer) = stream.into_split();
    let mut reader = BufReader::new(reader);
    loop {
        let mut line = String::new();
        match (&mut reader).take(LINE_LIMIT).read_line(&mut line).await {
            Ok(count) if count > 0 => {}
            _ => return,
        }
        let (reply, end) = match serde_json::from_str(&line) {
            Ok(Request::Down {}) => (Reply::Done, true),
            Ok(request) => (answer(request, &lab).await, false),
            Err(error) => (Reply::Refused(format!("not a request: {error}")), false),
        };
        let Ok(mut text) = serde_json::to_string(&reply) else { return };
        text.push('\n');
        let written = writer.write_all(text.as_bytes()).await;
        if end {
            lab.end.notify_one();
        }
        if written.is_err() {
            return;
        }
    }
}

async fn answer(request: Request, lab: &Lab) -> Reply {
    match request {
        Request::Status {} => Reply::Status(Box::new(status(lab))),
        Request::Machine { machine, order, timeout_ms } => {
            let found = match lab.machine(&machine) {
                Ok(found) => found,
                Err(why) => return reply(Err(why)),
            };
            let timeout = timeout_ms.map_or(SHUTDOWN_TIMEOUT, Duration::from_millis);
            found.send(match order {
                MachineOrder::Start => Event::Start,
                MachineOrder::Stop => Event::Stop(timeout),
                MachineOrder::Reboot => Event::Reboot(timeout),
                MachineOrder::Kill => Event::Kill,
                MachineOrder::Reset => Event::Reset,
                MachineOrder::PowerCycle => Event::Cycle,
            });
            Reply::Done
        }
        Request::ReplaceDisks { machine } => reply(lab.replace_disks(&machine)),
        Request::Fault { machine, fault } => reply(faults::add(lab, &machine, fault).await),
        Request::Partition { groups } => reply(faults::partition(lab, groups)),
        Request::Clear { machine } => reply(faults::clear(lab, machine.as_deref()).await),
        Request::Forward { target } => match forward(target, lab).await {
            Ok(host) => Reply::Forwarded(host),
            Err(error) => Reply::Refused(error.to_string()),
        },
        Request::Down {} => Reply::Done,
    }
}

async fn forward(target: SocketAddr, lab: &Lab) -> Result<SocketAddr> {
    if let Some(present) = lab.forwards.borrow().iter().find(|forward| forward.target == target) {
        return Ok(present.host);
    }
    let host = lab.gateway.forward(target).await?;
    let forward = ForwardStatus { name: "service".to_owned(), host, target, machine: None };
    lab.forwards.borrow_mut().push(forward);
    Ok(host)
}

fn reply(outcome: Result<()>) -> Reply {
    outcome.map_or_else(|error| Reply::Refused(crate::error::chain(&error)), |()| Reply::Done)
}

fn status(lab: &Lab) -> LabStatus {
    let forward = |forward: &ForwardStatus| ForwardStatus {
        machine: lab.switch.machine_at(forward.target.ip()),
        ..forward.clone()
    };
    let machine = |machine: &Machine| MachineStatus { faults: faults::of(lab, machine), ..machine.status() };
    LabStatus {
        name: lab.spec.name.to_string(),
        driver: lab.spec.driver.name().to_owned(),
        pid: std::process::id(),
        up_for_ms: u64::try_from(lab.started.elapsed().as_millis()).unwrap_or(u64::MAX),
        attached: lab.attached.get(),
        forwards: lab.forwards.borrow().iter().map(forward).collect(),
        machines: lab.machines.iter().map(machine).collect(),
        partition: lab.partition.borrow().clone(),
    }
}
