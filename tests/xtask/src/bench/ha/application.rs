//! What an application notices of an event, from inside the cluster and through an address of MetalLB.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{self, Receiver};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use e2e::application::{Application, Before};
use e2e::wait;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::RECOVERY_TIMEOUT;
use super::events::{LEADERS, Lab};
use crate::run::slipway;

/// The only one of MetalLB in the lab.
pub const ADDRESS: &str = "10.77.0.240";
const INTERVAL: Duration = Duration::from_millis(100);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// For a pod of a worker that reboots. Those of a lost one need six minutes.
const REPLACED_WITHIN: Duration = Duration::from_secs(40);

const COLUMNS: [&str; 6] =
    ["failed-requests", "last-failure", "pod-replaced", "leaders-replaced", "address-gap", "false-alarms"];

/// In the order of [`COLUMNS`]. Times are seconds after the event.
#[derive(Debug, Clone, Copy, Default)]
pub struct Figures(pub [Option<f64>; 6]);

#[derive(Debug)]
pub struct Observer {
    application: Application,
    /// The times of answers from [`ADDRESS`].
    answers: Option<Receiver<Timestamp>>,
}

#[derive(Debug)]
pub struct Observation {
    before: Before,
    announcer: Option<String>,
    started: Timestamp,
}

impl Observer {
    pub fn start(lab: &Lab, workers: usize, has_metallb: bool) -> Result<Self> {
        let application = Application::start(slipway, &lab.name, workers)?;
        let answers = has_metallb.then(|| ask_from_outside(lab)).transpose()?;
        Ok(Self { application, answers })
    }

    pub fn begin(&self, lab: &Lab) -> Result<Observation> {
        let before = self.application.settle()?;
        let announcer = self.answers.as_ref().map(|answers| {
            answers.try_iter().for_each(drop);
            answers.recv_timeout(RECOVERY_TIMEOUT).context("waiting for the application's address")?;
            lab.announcer()
        });
        lab.take_broken();
        Ok(Observation { before, announcer: announcer.transpose()?, started: Timestamp::now() })
    }

    /// Waits until the clients have no more failures.
    pub fn end(&self, lab: &Lab, Observation { before, announcer, started }: Observation) -> Result<Figures> {
        let (broken, since) = lab.take_broken();
        let event = since.unwrap_or(started);
        let seconds = |time: Timestamp| time.duration_since(event).as_secs_f64();
        let has_servers = broken.iter().any(|machine| before.has_server_on(machine));
        let noticed = wait::until("the application has recovered", RECOVERY_TIMEOUT, || {
            let noticed = self.application.noticed(&before, event, &broken)?;
            let may_be_replaced = has_servers && Timestamp::now() < event + REPLACED_WITHIN;
            if !noticed.is_over || (may_be_replaced && noticed.replaced.is_none()) {
                sleep(Duration::from_secs(3));
                anyhow::bail!("{:?}", noticed.failures.last());
            }
            Ok(noticed)
        })?;
        let mut false_alarms = noticed.false_alarms;
        if announcer.is_some_and(|before| !broken.contains(&before) && lab.announcer().ok() != Some(before)) {
            false_alarms.push(ADDRESS.to_owned());
        }
        if let Some((_, error)) = noticed.failures.last() {
            eprintln!("  the last failure: {error}");
        }
        false_alarms.iter().for_each(|name| eprintln!("  false alarm: {name}"));
        let leaders = LEADERS.iter().filter_map(|service| lab.leader(service).ok());
        let count = |count: usize| u32::try_from(count).ok().map(f64::from);
        Ok(Figures([
            count(noticed.failures.len()),
            noticed.failures.last().map(|(start, _)| start.as_secs_f64()),
            noticed.replaced.map(|time| time.as_secs_f64()),
            leaders.map(|(_, since)| since).max().filter(|since| *since > event).map(seconds),
            self.answers.as_ref().map(|answers| {
                let mut times: Vec<Timestamp> = answers.try_iter().filter(|time| *time > event).collect();
                times.extend([event, Timestamp::now()]);
                times.sort_unstable();
                times.array_windows().map(|[one, next]| seconds(*next) - seconds(*one)).fold(0.0, f64::max)
            }),
            count(false_alarms.len()),
        ]))
    }
}

fn ask_from_outside(lab: &Lab) -> Result<Receiver<Timestamp>> {
    lab.kubectl(r#"patch service app --patch {"spec":{"type":"LoadBalancer"}}"#)?;
    let output = slipway(&["lab", "forward", &format!("{ADDRESS}:80"), "--lab", &lab.name])?.output()?;
    let port: SocketAddr =
        String::from_utf8_lossy(&output.stdout).trim().parse().context("forwarding a port")?;
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        let mut next = Instant::now();
        loop {
            let sender = sender.clone();
            thread::spawn(move || get(port).is_ok() && sender.send(Timestamp::now()).is_ok());
            next = (next + INTERVAL).max(Instant::now());
            sleep(next.saturating_duration_since(Instant::now()));
        }
    });
    Ok(receiver)
}

fn get(port: SocketAddr) -> Result<()> {
    let (mut stream, mut answer) = (TcpStream::connect(port)?, String::new());
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    stream.read_to_string(&mut answer)?;
    ensure!(answer.contains("slipway ok"), "{answer:?}");
    Ok(())
}

pub fn head() -> String {
    format!("{:<48}  {}", "an application, in seconds after the event", COLUMNS.join("  "))
}

impl Figures {
    pub fn cells(self) -> String {
        let cell = |(column, figure): (&&str, Option<f64>)| {
            let digits = usize::from(!column.starts_with("fa"));
            let text = figure.map_or_else(|| "-".to_owned(), |figure| format!("{figure:.digits$}"));
            format!("{text:>width$}", width = column.len() + 2)
        };
        COLUMNS.iter().zip(self.0).map(cell).collect()
    }

    pub fn json(self) -> Value {
        json!(COLUMNS.into_iter().zip(self.0).collect::<BTreeMap<_, _>>())
    }

    /// The medians, and the sum of false alarms.
    pub fn summary(runs: &[Self]) -> Self {
        let mut all = Self(std::array::from_fn(|column| {
            let mut figures: Vec<Option<f64>> = runs.iter().map(|run| run.0[column]).collect();
            figures.sort_by(|one, other| one.unwrap_or(0.0).total_cmp(&other.unwrap_or(0.0)));
            figures.get(figures.len() / 2).copied().flatten()
        }));
        all.0[COLUMNS.len() - 1] = Some(runs.iter().filter_map(|run| *run.0.last()?).sum());
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_has_medians_but_hides_no_false_alarm() {
        let run = |failure, alarms| Figures([None, failure, None, None, None, Some(alarms)]);
        let all = Figures::summary(&[run(Some(9.0), 0.0), run(None, 1.0), run(Some(6.0), 0.0)]);
        assert_eq!(all.0, run(Some(6.0), 1.0).0);
    }
}
