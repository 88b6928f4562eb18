//! Clients of a Service with an address of MetalLB.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::cli;
use crate::cluster::Cluster;

/// A request without an answer in this time has failed.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

pub fn get(address: SocketAddr) -> Result<()> {
    let mut stream = TcpStream::connect(address).context("connecting")?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT)).context("setting a timeout")?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").context("writing a request")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).context("reading an answer")?;
    ensure!(answer.contains("slipway ok"), "{answer:?}");
    Ok(())
}

/// The machine that has announced the address last.
pub fn announcer(cluster: &Cluster, web: SocketAddr) -> Result<String> {
    let status: Value = serde_json::from_str(&cli::run(["lab", "status", cluster.lab(), "--json"])?)
        .context("reading slipway lab status")?;
    let forwards = status["forwards"].as_array().context("the lab forwards nothing")?;
    let forward = forwards.iter().find(|forward| forward["host"] == web.to_string().as_str());
    let machine = forward.and_then(|forward| forward["machine"].as_str());
    machine.map(str::to_owned).with_context(|| format!("no machine has the address of {web}"))
}
