//! Gives waiting machines their first config. `trust::pairing` has the protocol.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use cluster::usage;
use machine_config::{MachineName, Part};
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;
use trust::enrolment::Code;
use trust::pairing::{Announcement, Delivery, LINE_MAX, Verdict};

use super::Cluster;
use crate::node::locked::printable;
use crate::node::{CONNECT_TIMEOUT, Connection, Site};

const REPLY_TIMEOUT: Duration = Duration::from_secs(20);

/// A machine without a config, and the name that it will get.
#[derive(Debug)]
pub struct WaitingMachine {
    name: MachineName,
    address: SocketAddr,
    pub announcement: Announcement,
}

impl Cluster<'_> {
    /// Returns `None` if the machine is running already, so that an interrupted command can be repeated.
    pub async fn find_waiting(&mut self, name: &MachineName, ip: IpAddr) -> Result<Option<WaitingMachine>> {
        let planned = self.plan.machines.iter().find(|machine| machine.name == *name);
        let installs = planned.with_context(|| format!("cluster.toml has no machine named {name}"))?.install;
        let (target, address) = (self.target()?, self.around.site.member_api((ip, node_api::PORT).into())?);
        let is_running = match target.find(name.as_str()) {
            Ok(machine) => Connection::open(&target, machine).await.is_ok(),
            Err(_) => false,
        };
        let found = connect(address).await;
        self.enrolled.push(name.to_string());
        if is_running {
            ensure!(found.is_err(), "{name} is running already: give the machine at {ip} another name");
            return Ok(None);
        }
        let (_, announcement) = found.with_context(|| {
            format!("no machine is waiting for a config at {ip}, and {name} does not answer")
        })?;
        if announcement.hardware.runs_from_medium && !installs {
            self.around.progress.note(&format!(
                "{name} will need its boot medium at every boot: set `install = true` to avoid that"
            ));
        }
        Ok(Some(WaitingMachine { name: name.clone(), address, announcement }))
    }

    /// Checks the code. [`Self::apply`] then sends the config.
    pub fn approve(&mut self, machine: WaitingMachine, code: Code) -> Result<()> {
        machine.announcement.verify(&code)?;
        self.approved.push((machine, code));
        Ok(())
    }

    /// No machine keeps its config before all machines have checked theirs.
    pub(super) async fn enrol_approved(&mut self) -> Result<()> {
        let (approved, mut rebooting) = (std::mem::take(&mut self.approved), Vec::new());
        if !approved.is_empty() {
            self.refuse_without_etcd().await?;
        }
        for (machine, code) in &approved {
            self.send(machine, code, true).await.context("no machine was changed")?;
        }
        for (machine, code) in &approved {
            if *self.around.site == Site::Real {
                usage::note_export(&self.directory);
            }
            if self.send(machine, code, false).await? == Verdict::EncryptsFirst {
                rebooting.push(machine.name.as_str());
            }
        }
        ensure!(
            rebooting.is_empty(),
            "{} must reboot to encrypt a formatted disk: repeat this command when the console shows a new code",
            rebooting.join(", ")
        );
        Ok(())
    }

    /// The etcd members of a new cluster start together, so the command would wait in vain for some of them.
    async fn refuse_without_etcd(&self) -> Result<()> {
        let answering = self.answering().await?;
        let members = || self.plan.with_part(Part::Etcd).map(|machine| &machine.name);
        let (named, missing): (Vec<_>, Vec<_>) =
            members().map(ToString::to_string).partition(|name| self.enrolled.contains(name));
        ensure!(
            named.is_empty() || missing.is_empty() || members().any(|name| answering.contains(name)),
            "the etcd members of a new cluster start together: add --enrol for {}",
            missing.join(", ")
        );
        Ok(())
    }

    async fn send(
        &self,
        WaitingMachine { name, address, .. }: &WaitingMachine,
        code: &Code,
        dry_run: bool,
    ) -> Result<Verdict> {
        let delivery =
            Delivery { code: code.clone(), config: crate::cloud::envelope(&self.directory, name)?, dry_run };
        let sending = async {
            let (mut stream, announcement) = connect(*address).await?;
            timeout(REPLY_TIMEOUT, stream.write_all(announcement.seal(&delivery)?.as_bytes())).await??;
            receive(&mut stream).await
        };
        match sending.await.with_context(|| format!("sending {name} its config"))? {
            Verdict::Refused(why) => bail!("{name} refuses its config: {}", printable(&why)),
            verdict => Ok(verdict),
        }
    }
}

async fn connect(address: SocketAddr) -> Result<(BufReader<TcpStream>, Announcement)> {
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await.context("connecting")?;
    let mut stream = BufReader::new(stream.context("connecting")?);
    let announcement = receive(&mut stream).await?;
    Ok((stream, announcement))
}

async fn receive<T: DeserializeOwned>(stream: &mut BufReader<TcpStream>) -> Result<T> {
    let mut line = Vec::new();
    timeout(REPLY_TIMEOUT, stream.take(LINE_MAX).read_until(b'\n', &mut line))
        .await
        .context("waiting for the reply")??;
    serde_json::from_slice(&line).context("reading the reply")
}
