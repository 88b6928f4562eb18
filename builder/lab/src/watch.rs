//! Waits until a lab's machines are up and its nodes are Ready, and shows their progress.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use kube::objects::{List, Node};
use lab::LabDir;
use nix::sys::signal::{SigSet, Signal};
#[cfg(target_os = "linux")]
use nix::sys::signalfd::{SfdFlags, SignalFd};
use progress::{Amount, Outcome, Task};
use serde::Deserialize as _;
use serde_json::Value;

use crate::boot_log::{BootLog, services};
use crate::failure::{self, MachineReport};
use crate::record::{UpRecord, kubeconfig_path};
use crate::{Context, Lab};

/// How often the consoles are read.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often nodes are queried. Each query takes a tenth of a second of CPU time, which the machines need.
const QUERY_INTERVAL: Duration = Duration::from_millis(300);
/// Console lines in an error message.
const TAIL: usize = 15;

/// Ctrl-C, for polling.
#[derive(Debug)]
pub struct Interrupt {
    #[cfg(target_os = "linux")]
    signals: SignalFd,
}

impl Interrupt {
    fn set() -> SigSet {
        [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP].into_iter().collect()
    }

    /// Stops signals from ending this process, as long as the result exists.
    pub fn listen() -> Result<Self> {
        let set = Self::set();
        set.thread_block().context("blocking signals")?;
        #[cfg(target_os = "linux")]
        let signals = SignalFd::with_flags(&set, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)
            .context("listening for signals")?;
        Ok(Self {
            #[cfg(target_os = "linux")]
            signals,
        })
    }

    fn received(&self) -> bool {
        #[cfg(not(target_os = "linux"))]
        return false;
        #[cfg(target_os = "linux")]
        matches!(self.signals.read_signal(), Ok(Some(_)))
    }
}

impl Drop for Interrupt {
    fn drop(&mut self) {
        // Fails only for an invalid argument.
        let _ = Self::set().thread_unblock();
    }
}

pub fn until_ready(
    lab: &Lab,
    record: &mut UpRecord,
    deadline: Instant,
    power_on: Instant,
    interrupt: &Interrupt,
    context: &dyn Context,
) -> Result<()> {
    let (dir, spec, mut client) = (&lab.dir, lab.dir.read_spec()?, lab.open()?);
    let mut rows: Vec<Row> =
        spec.machines.iter().map(|machine| Row::new(&machine.name, dir, context)).collect();
    let mut nodes = Nodes::new(record, dir, context);
    loop {
        rows.iter_mut().try_for_each(Row::update)?;
        let all_up = rows.iter().all(|row| row.log.up.is_some());
        // No node is Ready earlier, and queries would slow the machines down.
        if all_up {
            nodes.update(power_on)?;
        }
        if all_up && nodes.all_ready() {
            record.ready = std::mem::take(&mut nodes.ready);
            return Ok(());
        }
        let (why, failed) = if interrupt.received() {
            (Some("interrupted".to_owned()), None)
        } else if Instant::now() > deadline {
            (Some(format!("not up after {} s", power_on.elapsed().as_secs())), None)
        } else {
            let status = client.status().with_context(|| {
                format!(
                    "reading the lab's status; the supervisor's log is {}",
                    dir.supervisor_log().display()
                )
            })?;
            let log = |name: &str| rows.iter().find(|row| row.name == name).map(|row| &row.log);
            let failure = status.machines.iter().find_map(|machine| {
                Some((failure::permanent_failure(machine, log(&machine.name)?)?, machine.name.clone()))
            });
            failure.map_or((None, None), |(why, name)| (Some(why), Some(name)))
        };
        if let Some(why) = why {
            // The last lines may have been written since.
            rows.iter_mut().try_for_each(Row::update)?;
            let reports: Vec<MachineReport<'_>> = rows.iter().map(Row::report).collect();
            bail!(failure::message(&spec.name, &why, failed.as_deref(), &reports, &nodes.missing()));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// A machine's console and its line of progress.
struct Row {
    name: String,
    path: PathBuf,
    read: u64,
    partial: Vec<u8>,
    tail: std::collections::VecDeque<String>,
    log: BootLog,
    task: Option<Task>,
    shown: String,
}

impl Row {
    fn new(name: &str, dir: &LabDir, context: &dyn Context) -> Self {
        Self {
            name: name.to_owned(),
            path: dir.console(name),
            read: 0,
            partial: Vec::new(),
            tail: std::collections::VecDeque::new(),
            log: BootLog::default(),
            task: Some(context.progress().task("boot", name, Amount::Unknown)),
            shown: String::new(),
        }
    }

    fn report(&self) -> MachineReport<'_> {
        let tail = self.tail.iter().map(String::as_str).collect();
        MachineReport { name: &self.name, log: &self.log, tail, console: self.path.clone() }
    }

    /// Reads new output of the console.
    fn update(&mut self) -> Result<()> {
        let mut file = File::open(&self.path).with_context(|| format!("opening {}", self.path.display()))?;
        file.seek(SeekFrom::Start(self.read)).with_context(|| format!("reading {}", self.path.display()))?;
        let count = file
            .read_to_end(&mut self.partial)
            .with_context(|| format!("reading {}", self.path.display()))?;
        self.read += u64::try_from(count).unwrap_or_default();
        while let Some(end) = self.partial.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = self.partial.drain(..=end).collect();
            let line = String::from_utf8_lossy(&line);
            let line = line.trim_end();
            self.log.push(line);
            if line.is_empty() {
                continue;
            }
            self.tail.push_back(line.to_owned());
            if self.tail.len() > TAIL {
                self.tail.pop_front();
            }
        }
        self.show();
        Ok(())
    }

    fn show(&mut self) {
        let services = services(&self.log);
        // Services come first, since terminals cut the end off.
        let text = match &self.log.problem {
            Some(problem) => format!("{services}  problem: {problem}"),
            None => format!("{services}  {}", self.log.stage),
        };
        if let Some(task) = &self.task
            && text != self.shown
        {
            task.message(&text);
            self.shown = text;
        }
        if let Some(up) = self.log.up
            && let Some(task) = self.task.take()
        {
            task.finish(Outcome::Done(format!("up {up:.1} s after power-on, {services} services")));
        }
    }
}

/// The cluster's nodes, as the API reports them.
struct Nodes {
    kubectl: PathBuf,
    kubeconfig: PathBuf,
    expected: Vec<String>,
    ready: BTreeMap<String, f64>,
    last_query: Option<Instant>,
    query: Option<Child>,
    last_answer: String,
    task: Option<Task>,
}

impl Nodes {
    fn new(record: &UpRecord, dir: &LabDir, context: &dyn Context) -> Self {
        let kubectl = record.kubectl();
        let mut expected = record.nodes.clone();
        if !expected.is_empty() && !kubectl.exists() {
            context.progress().note(&format!("not waiting for nodes: {} does not exist", kubectl.display()));
            expected.clear();
        }
        let task = if expected.is_empty() {
            None
        } else {
            Some(context.progress().task("node", &expected.join(" "), Amount::Unknown))
        };
        Self {
            kubectl,
            kubeconfig: kubeconfig_path(dir),
            expected,
            ready: BTreeMap::new(),
            last_query: None,
            query: None,
            last_answer: "the API was not queried yet".to_owned(),
            task,
        }
    }

    fn all_ready(&self) -> bool {
        self.expected.iter().all(|node| self.ready.contains_key(node))
    }

    /// A line for each node that is not Ready.
    fn missing(&self) -> Vec<String> {
        let missing = self.expected.iter().filter(|node| !self.ready.contains_key(*node));
        missing.map(|node| format!("node {node} is not Ready: {}", self.last_answer)).collect()
    }

    /// Handles the answer of a finished query, and starts the next query when it is due.
    fn update(&mut self, power_on: Instant) -> Result<()> {
        if self.all_ready() {
            return Ok(());
        }
        match self.query.take() {
            Some(mut child) => match child.try_wait().context("waiting for kubectl")? {
                None => self.query = Some(child),
                Some(_) => {
                    let output = child.wait_with_output().context("reading from kubectl")?;
                    self.handle_answer(&output, power_on);
                }
            },
            None if self.last_query.is_none_or(|at| at.elapsed() >= QUERY_INTERVAL) => {
                self.last_query = Some(Instant::now());
                self.query = Some(self.start_query()?);
            }
            None => {}
        }
        Ok(())
    }

    fn start_query(&self) -> Result<Child> {
        Command::new(&self.kubectl)
            // Skips API discovery.
            .args(["get", "--raw", "/api/v1/nodes", "--request-timeout", "5s"])
            .env("KUBECONFIG", &self.kubeconfig)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .with_context(|| format!("starting {}", self.kubectl.display()))
    }

    fn handle_answer(&mut self, output: &std::process::Output, power_on: Instant) {
        if !output.status.success() {
            let text = String::from_utf8_lossy(&output.stderr);
            self.last_answer = text.lines().last().unwrap_or("kubectl failed without a message").to_owned();
        } else if let Ok(list) = serde_json::from_slice::<Value>(&output.stdout) {
            let ready = ready_nodes(&list);
            self.last_answer = format!("Ready: [{}]", ready.join(", "));
            for node in ready.into_iter().filter(|node| self.expected.contains(node)) {
                self.ready.entry(node).or_insert_with(|| power_on.elapsed().as_secs_f64());
            }
        }
        if let Some(task) = &self.task {
            task.message(&self.last_answer);
        }
        if self.all_ready()
            && let Some(task) = self.task.take()
        {
            task.finish(Outcome::Done("Ready".to_owned()));
        }
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        if let Some(mut child) = self.query.take() {
            // The process may have ended already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn ready_nodes(list: &Value) -> Vec<String> {
    let nodes = List::<Node>::deserialize(list).map(|list| list.items).unwrap_or_default();
    nodes.into_iter().filter(Node::is_ready).map(|node| node.metadata.name).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_nodes_whose_ready_condition_is_true_are_ready() {
        let node = |name: &str, status: &str| {
            json!({ "metadata": { "name": name }, "status": { "conditions": [
                { "type": "DiskPressure", "status": "True" }, { "type": "Ready", "status": status } ] } })
        };
        let list =
            json!({ "items": [node("w1", "True"), node("w2", "Unknown"), { "metadata": { "name": "w3" } }] });
        assert_eq!(ready_nodes(&list), ["w1"]);
        assert_eq!(ready_nodes(&json!({})), Vec::<String>::new());
    }
}
