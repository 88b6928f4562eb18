//! The service `etcd`: brings the member's data in order and becomes etcd. Its arguments are etcd's.

use std::fs;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode, ExitStatus};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use machine_config::link::Traffic;
use machine_config::machine::Cluster;
use machine_config::{Part, PlainConfig};
use node_common::files::FileError;
use node_common::notify::Notifier;
use node_common::{paths, process};
use node_tls::TlsError;
use runtime::machine::{self, MachineError};
use rustls::ClientConfig;

use super::control::{ControlError, Etcdctl, Member, hex, peer_url};
use super::decision::{Peer, Situation, Step, decide};
use super::{marker, peers, recover, restore, settings};

const ETCD: &str = "/usr/bin/etcd";
const POLL: Duration = Duration::from_millis(500);

#[derive(Debug, thiserror::Error)]
pub(super) enum StartError {
    #[error("the argument {0} is missing or invalid")]
    Argument(&'static str),
    #[error(transparent)]
    Machine(#[from] MachineError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Answer(#[from] peers::StartAnswering),
    #[error(transparent)]
    File(#[from] FileError),
    #[error("restoring the snapshot: {0}")]
    Restore(ControlError),
    #[error("running {ETCD}: {0}")]
    Execute(io::Error),
    #[error("etcd has ended while it received the data of the other members: {0}")]
    Learner(ExitStatus),
}

/// Returns only after an error.
pub fn start(arguments: &[String]) -> ExitCode {
    process::run(|| -> Result<(), StartError> {
        let mut notifier = Notifier::from_environment();
        let outcome = prepare(arguments, &mut notifier)
            .and_then(|arguments| Err(StartError::Execute(Command::new(ETCD).args(arguments).exec())));
        if let Err(error) = &outcome {
            notifier.problem(&error.to_string());
        }
        outcome
    })
}

/// Waits until the member can start. Returns the arguments for etcd.
fn prepare(arguments: &[String], notifier: &mut Notifier) -> Result<Vec<String>, StartError> {
    loop {
        let config = machine::load_plain()?;
        let arguments = [arguments, &[initial_cluster(&config.cluster)]].concat();
        if let Some(arguments) = prepare_for(&config, &arguments, notifier)? {
            return Ok(arguments);
        }
    }
}

/// Members are no argument of the service: a member with data ignores them, and must not restart when they change.
fn initial_cluster(cluster: &Cluster) -> String {
    let members = cluster.with_part(Part::Etcd);
    let members =
        members.map(|member| format!("{}={}", member.name, peer_url(member.address_for(Traffic::Etcd))));
    format!("--initial-cluster={}", members.collect::<Vec<_>>().join(","))
}

/// Returns `None` when the config names other members.
fn prepare_for(
    config: &PlainConfig,
    arguments: &[String],
    notifier: &mut Notifier,
) -> Result<Option<Vec<String>>, StartError> {
    let flags = Flags::parse(arguments)?;
    let others = Others::new(&flags)?;
    let data = Path::new(paths::ETCD_DATA);
    if has_data(data)
        && let Some(old) = marker::read()
        && settings::read().is_ok_and(|settings| settings.member_since != old.since)
        && others.ask().members.is_some_and(|members| old.is_removed_from(&members))
    {
        notifier.status("etcd's data is of a removed member: this machine joins again without it");
        restore::remove(&data.join("member"))?;
    }
    restore::run(&flags, notifier)?;
    if has_data(data) {
        return Ok(Some(arguments.iter().cloned().chain(recover::take_argument()?).collect()));
    }
    let was_member = Path::new(paths::ETCD_MEMBER).exists();
    let responder = match others.addresses.is_empty() {
        true => None,
        false => Some(peers::Responder::start(address(flags.peer_url)?, was_member, flags.cluster)?),
    };
    loop {
        let Answers { peers, etcdctl, members } = others.ask();
        let situation = Situation { name: flags.name, peer_url: flags.peer_url, was_member, peers, members };
        let step = decide(&situation);
        let outcome = match &step {
            Step::Found => {
                if !others.addresses.is_empty() {
                    notifier.status("etcd starts a new cluster");
                }
                return Ok(Some(arguments.to_vec()));
            }
            Step::Join => {
                notifier.status("etcd joins the cluster and receives its data");
                let members = situation.members.unwrap_or_default();
                let joining = join(arguments, &flags, &members);
                if !is_learner(&members, &flags) {
                    return Ok(Some(joining));
                }
                drop(responder);
                run_as_learner(&joining, &flags, &etcdctl)?;
                notifier.status("etcd has all data, and a vote");
                return Ok(Some(arguments.to_vec()));
            }
            Step::Remove(id) => {
                tracing::warn!(id = hex(*id), "removing this machine's member, whose data is lost");
                etcdctl.run(&["member", "remove", &hex(*id)])
            }
            Step::AddLearner => {
                tracing::info!("adding this machine as a learner");
                let url = format!("--peer-urls={}", flags.peer_url);
                etcdctl.run(&["member", "add", flags.name, "--learner", &url])
            }
            Step::Wait(reason) => {
                if reason.is_problem() {
                    notifier.problem(&reason.to_string());
                } else {
                    notifier.status(&reason.to_string());
                }
                Ok(Vec::new())
            }
        };
        if let Err(error) = outcome {
            notifier.problem(&format!("etcd has no data here and cannot join yet: {error}"));
        }
        thread::sleep(POLL);
        if machine::load_plain()?.cluster != config.cluster {
            return Ok(None);
        }
    }
}

/// The other members that the config names.
struct Others<'a> {
    addresses: Vec<(&'a str, SocketAddr)>,
    tls: Arc<ClientConfig>,
    named: &'a str,
    /// The IDs of all members if they found a cluster.
    founders: Vec<u64>,
}

struct Answers<'a> {
    peers: Vec<(&'a str, Peer)>,
    /// For the members with data.
    etcdctl: Etcdctl,
    /// The cluster's members, if it has a quorum.
    members: Option<Vec<Member>>,
}

impl<'a> Others<'a> {
    fn new(flags: &Flags<'a>) -> Result<Self, StartError> {
        let others = flags.founders.iter().filter(|(name, _)| *name != flags.name);
        let id = |(_, url): &(&str, &str)| peers::founder_id(url, flags.cluster_token);
        Ok(Self {
            addresses: others
                .map(|(name, url)| Ok((*name, address(url)?)))
                .collect::<Result<_, StartError>>()?,
            tls: peers::client()?,
            named: flags.cluster,
            founders: flags.founders.iter().map(id).collect(),
        })
    }

    fn ask(&self) -> Answers<'a> {
        let answers: Vec<(&'a str, SocketAddr, Peer)> = thread::scope(|scope| {
            let ask = |address| peers::ask(address, &self.tls, self.named, &self.founders);
            let asked: Vec<_> = self
                .addresses
                .iter()
                .map(|&(name, address)| (name, address, scope.spawn(move || ask(address))))
                .collect();
            asked
                .into_iter()
                .map(|(name, address, answer)| (name, address, answer.join().unwrap_or(Peer::Silent)))
                .collect()
        });
        let with_data = answers.iter().filter(|(_, _, peer)| matches!(peer, Peer::HasData(_)));
        let with_data: Vec<IpAddr> = with_data.map(|(_, address, _)| address.ip()).collect();
        let etcdctl = Etcdctl::at(&with_data);
        Answers {
            peers: answers.into_iter().map(|(name, _, peer)| (name, peer)).collect(),
            // Fails without a quorum.
            members: if with_data.is_empty() { None } else { etcdctl.members().ok() },
            etcdctl,
        }
    }
}

fn is_learner(members: &[Member], flags: &Flags<'_>) -> bool {
    let is_own = |member: &&Member| member.peer_urls.iter().any(|url| url == flags.peer_url);
    members.iter().find(is_own).is_some_and(|own| own.is_learner)
}

/// Runs etcd until the agent has promoted the member.
fn run_as_learner(arguments: &[String], flags: &Flags<'_>, others: &Etcdctl) -> Result<(), StartError> {
    let mut etcd = Command::new(ETCD).args(learner(arguments)).spawn().map_err(StartError::Execute)?;
    loop {
        thread::sleep(POLL);
        if let Some(status) = etcd.try_wait().map_err(StartError::Execute)? {
            return Err(StartError::Learner(status));
        }
        if others.members().is_ok_and(|members| !is_learner(&members, flags)) {
            // etcd keeps its data after a crash as well.
            return etcd.kill().and_then(|()| etcd.wait()).map(drop).map_err(StartError::Execute);
        }
    }
}

/// The arguments of a member without a vote. Only the agent may connect, because it answers other clients with errors.
fn learner(arguments: &[String]) -> Vec<String> {
    let local = |argument: &String| match argument.split_once('=') {
        Some(("--listen-client-urls", _)) => Some("--listen-client-urls=https://127.0.0.1:2379".to_owned()),
        Some(("--listen-client-http-urls" | "--listen-metrics-urls", _)) => None,
        _ => Some(argument.clone()),
    };
    arguments.iter().filter_map(local).collect()
}

/// After an error, etcd reports the cause. Without data, this machine would remove its member or found a cluster.
fn has_data(directory: &Path) -> bool {
    match fs::read_dir(directory.join("member/wal")) {
        Ok(mut entries) => entries.next().is_some(),
        Err(error) => error.kind() != std::io::ErrorKind::NotFound,
    }
}

/// The arguments that the decision depends on.
#[derive(Debug)]
pub(super) struct Flags<'a> {
    pub name: &'a str,
    pub peer_url: &'a str,
    pub cluster_token: &'a str,
    /// `--initial-cluster` as it was given, and as names with their peer URLs.
    pub cluster: &'a str,
    founders: Vec<(&'a str, &'a str)>,
}

impl<'a> Flags<'a> {
    fn parse(arguments: &'a [String]) -> Result<Self, StartError> {
        let find = |name: &'static str| {
            let value = |argument: &'a String| argument.strip_prefix(name)?.strip_prefix('=');
            arguments.iter().find_map(value).ok_or(StartError::Argument(name))
        };
        let cluster = find("--initial-cluster")?;
        Ok(Self {
            name: find("--name")?,
            peer_url: find("--initial-advertise-peer-urls")?,
            cluster_token: find("--initial-cluster-token")?,
            cluster,
            founders: cluster.split(',').filter_map(|member| member.split_once('=')).collect(),
        })
    }
}

fn address(peer_url: &str) -> Result<SocketAddr, StartError> {
    let address = peer_url.strip_prefix("https://").and_then(|address| address.parse().ok());
    address.ok_or(StartError::Argument("--initial-cluster"))
}

/// The arguments to join a cluster with these members, which include this one.
fn join(arguments: &[String], flags: &Flags<'_>, members: &[Member]) -> Vec<String> {
    let named = |member: &Member| {
        let is_own = member.peer_urls.iter().any(|url| url == flags.peer_url);
        // Only this member's name must be right.
        let name = if is_own { flags.name.to_owned() } else { hex(member.id) };
        member.peer_urls.iter().map(|url| format!("{name}={url}")).collect::<Vec<_>>()
    };
    let cluster = members.iter().flat_map(named).collect::<Vec<_>>().join(",");
    let replace = |argument: &String| match argument.split_once('=') {
        Some(("--initial-cluster", _)) => format!("--initial-cluster={cluster}"),
        Some(("--initial-cluster-state", _)) => "--initial-cluster-state=existing".to_owned(),
        _ => argument.clone(),
    };
    arguments.iter().map(replace).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ARGUMENTS: [&str; 6] = [
        "--name=e1",
        "--initial-cluster=e1=https://10.0.0.1:2380,e2=https://10.0.0.2:2380",
        "--initial-cluster-token=demo",
        "--initial-cluster-state=new",
        "--initial-advertise-peer-urls=https://10.0.0.1:2380",
        "--logger=zap",
    ];

    #[test]
    fn a_member_joins_the_present_members() {
        let arguments = ARGUMENTS.map(str::to_owned);
        let flags = Flags::parse(&arguments).unwrap();
        assert_eq!(flags.founders, [("e1", "https://10.0.0.1:2380"), ("e2", "https://10.0.0.2:2380")]);
        let member = |id, address: &str| Member {
            id,
            name: String::new(),
            peer_urls: vec![format!("https://{address}:2380")],
            client_urls: vec![],
            is_learner: false,
        };
        let joined = join(&arguments, &flags, &[member(31, "10.0.0.3"), member(2, "10.0.0.1")]);
        assert_eq!(joined[1], "--initial-cluster=1f=https://10.0.0.3:2380,e1=https://10.0.0.1:2380");
        assert_eq!(joined[3], "--initial-cluster-state=existing");
        assert_eq!((&joined[0], &joined[5], joined.len()), (&arguments[0], &arguments[5], 6));
    }

    #[test]
    fn clients_cannot_connect_to_a_learner() {
        let arguments = [
            "--name=e1",
            "--listen-client-urls=https://10.0.0.1:2379,https://127.0.0.1:2379",
            "--listen-client-http-urls=https://10.0.0.1:2382",
            "--listen-metrics-urls=http://127.0.0.1:2381",
        ];
        let learner = learner(&arguments.map(str::to_owned));
        assert_eq!(learner, ["--name=e1", "--listen-client-urls=https://127.0.0.1:2379"]);
    }

    #[test]
    fn a_new_cluster_has_the_members_of_the_config() {
        let cluster = fixture::config(Part::Etcd).cluster;
        assert_eq!(initial_cluster(&cluster), "--initial-cluster=e1=https://10.77.0.11:2380");
    }

    #[test]
    fn a_write_ahead_log_is_data() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("member/wal");
        assert!(!has_data(directory.path()));
        fs::create_dir_all(&log).unwrap();
        assert!(!has_data(directory.path()), "an empty log is no data");
        fs::write(log.join("0.wal"), "").unwrap();
        assert!(has_data(directory.path()));
        assert!(has_data(Path::new("/dev/null")), "an unreadable log may be data");
    }
}
