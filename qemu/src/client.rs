//! A blocking client of a running lab's control socket.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use crate::error::{Doing, Error, Result, on};
use crate::fault::Fault;
use crate::protocol::{LabStatus, MachineOrder, Reply, Request};

/// How long the supervisor may take to answer. It never waits for a machine.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection to a running lab.
#[derive(Debug)]
pub struct Client {
    name: String,
    stream: BufReader<UnixStream>,
}

impl Client {
    pub(crate) fn connect(name: &str, control: &Path) -> Result<Self> {
        let stream = UnixStream::connect(control).doing(on("connecting to", control))?;
        stream.set_read_timeout(Some(REPLY_TIMEOUT)).doing(on("connecting to", control))?;
        Ok(Client { name: name.to_owned(), stream: BufReader::new(stream) })
    }

    pub fn status(&mut self) -> Result<LabStatus> {
        match self.request(&Request::Status {})? {
            Reply::Status(status) => Ok(*status),
            other => Err(self.unexpected(other)),
        }
    }

    /// Gives an order to a machine, and returns before the order takes effect. `timeout` limits a shutdown.
    pub fn order(&mut self, machine: &str, order: MachineOrder, timeout: Option<Duration>) -> Result<()> {
        let timeout_ms = timeout.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
        self.run(&Request::Machine { machine: machine.to_owned(), order, timeout_ms })
    }

    pub fn replace_disks(&mut self, spare: &str) -> Result<()> {
        self.run(&Request::ReplaceDisks { machine: spare.to_owned() })
    }

    /// Adds a fault to a machine, in place of one of the same kind.
    pub fn add_fault(&mut self, machine: &str, fault: Fault) -> Result<()> {
        self.run(&Request::Fault { machine: machine.to_owned(), fault })
    }

    /// Partitions the network, and ends an earlier partition. Machines outside all groups reach every machine.
    pub fn partition(&mut self, groups: Vec<Vec<String>>) -> Result<()> {
        self.run(&Request::Partition { groups })
    }

    /// Removes the faults of a machine, or all faults and the partition.
    pub fn clear_faults(&mut self, machine: Option<&str>) -> Result<()> {
        self.run(&Request::Clear { machine: machine.map(str::to_owned) })
    }

    /// Returns a port of the host's loopback that is forwarded to `target`.
    pub fn forward(&mut self, target: SocketAddr) -> Result<SocketAddr> {
        match self.request(&Request::Forward { target })? {
            Reply::Forwarded(host) => Ok(host),
            other => Err(self.unexpected(other)),
        }
    }

    pub(crate) fn down(&mut self) -> Result<()> {
        self.run(&Request::Down {})
    }

    fn run(&mut self, request: &Request) -> Result<()> {
        match self.request(request)? {
            Reply::Done => Ok(()),
            other => Err(self.unexpected(other)),
        }
    }

    fn request(&mut self, request: &Request) -> Result<Reply> {
        let doing = || format!("sending a request to lab {}", self.name);
        let json = |source| Error::Json { doing: doing(), source };
        let mut line = serde_json::to_string(request).map_err(json)?;
        line.push('\n');
        self.stream.get_mut().write_all(line.as_bytes()).doing(doing)?;
        let mut answer = String::new();
        self.stream.by_ref().read_line(&mut answer).doing(doing)?;
        if answer.is_empty() {
            return Err(Error::NotRunning(self.name.clone()));
        }
        serde_json::from_str(&answer).map_err(json)
    }

    fn unexpected(&self, reply: Reply) -> Error {
        match reply {
            Reply::Refused(why) => Error::Other(why),
            other => Error::Other(format!("unexpected reply of lab {}: {other:?}", self.name)),
        }
    }
}
