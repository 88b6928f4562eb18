//! Runs etcdctl and etcdutl.

use std::io;
use std::net::IpAddr;
use std::process::{Command, Stdio};

use machine_config::Part;
use machine_config::host::url_host;
use machine_config::link::Traffic;
use node_common::paths;
use runtime::machine::{self, MachineError};
use serde::Deserialize;
use serde::de::DeserializeOwned;

const ETCDCTL: &str = "/usr/bin/etcdctl";
pub(super) const ETCDUTL: &str = "/usr/bin/etcdutl";
const CLIENT_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;

#[derive(Debug, thiserror::Error)]
pub(super) enum ControlError {
    #[error("starting {program}: {source}")]
    Start { program: &'static str, source: io::Error },
    #[error("etcd {command}: {why}")]
    Failed { command: String, why: String },
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(super) struct Member {
    #[serde(alias = "ID")]
    pub id: u64,
    #[serde(default)]
    pub name: String,
    #[serde(default, rename = "peerURLs")]
    pub peer_urls: Vec<String>,
    #[serde(default, rename = "clientURLs")]
    pub client_urls: Vec<String>,
    #[serde(default, rename = "isLearner")]
    pub is_learner: bool,
}

impl Member {
    /// Members publish their client URLs when they have joined.
    pub(super) fn has_started(&self) -> bool {
        !self.client_urls.is_empty()
    }
}

#[derive(Debug, Deserialize)]
pub(super) struct Members {
    pub members: Vec<Member>,
}

/// etcdctl for some members.
#[derive(Debug)]
pub(super) struct Etcdctl {
    endpoints: String,
}

impl Etcdctl {
    /// For this machine's member.
    pub(super) fn local() -> Self {
        Self::at(["127.0.0.1"])
    }

    /// For any of the members at these addresses.
    pub(super) fn at(hosts: impl IntoIterator<Item = impl std::fmt::Display>) -> Self {
        let urls = hosts.into_iter().map(|host| format!("https://{}:{CLIENT_PORT}", url_host(host)));
        Self { endpoints: urls.collect::<Vec<_>>().join(",") }
    }

    pub(super) fn of(member: &Member) -> Self {
        Self { endpoints: member.client_urls.join(",") }
    }

    pub(super) fn run(&self, words: &[&str]) -> Result<Vec<u8>, ControlError> {
        let mut all = vec![
            format!("--endpoints={}", self.endpoints),
            format!("--cacert={}/etcd-ca.crt", paths::PKI),
            format!("--cert={}/etcd-server.crt", paths::PKI),
            format!("--key={}/etcd-server.key", paths::PKI),
            "--write-out=json".to_owned(),
        ];
        all.extend(words.iter().map(|word| (*word).to_owned()));
        run(ETCDCTL, &all, &words.join(" "))
    }

    pub(super) fn ask<T: DeserializeOwned>(&self, words: &[&str]) -> Result<T, ControlError> {
        serde_json::from_slice(&self.run(words)?)
            .map_err(|error| ControlError::Failed { command: words.join(" "), why: error.to_string() })
    }

    pub(super) fn members(&self) -> Result<Vec<Member>, ControlError> {
        self.ask::<Members>(&["member", "list"]).map(|list| list.members)
    }
}

/// The addresses of the other members that the config names.
pub(super) fn other_members() -> Result<Vec<IpAddr>, MachineError> {
    let config = machine::load_plain()?;
    let others = config.cluster.with_part(Part::Etcd).filter(|other| other.name != config.header.machine);
    Ok(others.map(|other| other.address_for(Traffic::Etcd)).collect())
}

/// Runs a program and returns its output. Errors contain `command` instead of all `words`.
pub(super) fn run(program: &'static str, words: &[String], command: &str) -> Result<Vec<u8>, ControlError> {
    let output = Command::new(program)
        .args(words)
        .stdin(Stdio::null())
        .output()
        .map_err(|source| ControlError::Start { program, source })?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    let why = reason(&String::from_utf8_lossy(&output.stderr));
    Err(ControlError::Failed { command: command.to_owned(), why })
}

/// The last line. Earlier ones are logs.
fn reason(stderr: &str) -> String {
    let last = stderr.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or("no error message");
    last.trim_start_matches("Error: ").to_owned()
}

/// The URL by which other members know the member with this address or name.
pub(super) fn peer_url(host: impl std::fmt::Display) -> String {
    format!("https://{}:{PEER_PORT}", url_host(host))
}

/// An ID as etcdctl expects it.
pub(super) fn hex(id: u64) -> String {
    format!("{id:x}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_read_from_etcdctl_and_from_the_peer_port() {
        let text = r#"{"header":{"cluster_id":1},"members":[{"ID":17806143245081112621,"name":"e1",
            "peerURLs":["https://10.0.0.1:2380"],"clientURLs":["https://10.0.0.1:2379"]},
            {"ID":2,"peerURLs":["https://10.0.0.2:2380"],"isLearner":true}]}"#;
        let members = serde_json::from_str::<Members>(text).unwrap().members;
        assert_eq!(hex(members[0].id), "f71c20f0bec7f02d");
        assert!(members[0].has_started() && !members[1].has_started() && members[1].is_learner);
        let peers: Vec<Member> = serde_json::from_str(r#"[{"id":7,"peerURLs":["a"],"name":"e1"}]"#).unwrap();
        assert_eq!(peers[0].id, 7);
    }

    #[test]
    fn errors_have_no_log_lines() {
        let stderr = "{\"level\":\"warn\",\"msg\":\"retrying\"}\nError: etcdserver: unhealthy cluster\n\n";
        assert_eq!(reason(stderr), "etcdserver: unhealthy cluster");
    }
}
