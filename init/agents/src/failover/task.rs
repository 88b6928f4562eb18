//! Pings in one loop and acts in another, so that a slow API server does not delay the pings.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use futures_util::future::join_all;
use jiff::Timestamp;
use machine_config::families::Ip as _;
use machine_config::{MachineName, Part};
use node_common::notify::Notifier;
use serde_json::json;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::pings::{INTERVAL, Peer, Peers, Pings};
use super::verdict::{Lease, Suspect, Verdict, suspects, verdict};
use super::{grace, members, steps};
use crate::cluster::LEASES;
use crate::cluster::client::{Api, ApiError};
use crate::machine::{self, MachineError};

const KUBELET_PORT: u16 = 10250;
const TCP_WITHIN: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(200);
/// A write to a lost leader of etcd would take 7 s. The next attempt continues with the remaining steps.
const ATTEMPT_WITHIN: Duration = Duration::from_secs(3);
/// A machine that returns in this time keeps its pods.
const EVICT_AFTER: Duration = Duration::from_secs(15);
/// Afterwards, the node is left to the controller manager.
const GIVE_UP_AFTER: Duration = Duration::from_secs(120);

#[derive(Debug, thiserror::Error)]
pub enum FailoverError {
    #[error(transparent)]
    Machine(#[from] MachineError),
    #[error("{doing}")]
    Io { doing: &'static str, source: io::Error },
}

/// How far this control plane is with a silent node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Unreachable,
    TakenOut,
    Done,
}

pub fn run() -> Result<(), FailoverError> {
    let io = |doing| move |source| FailoverError::Io { doing, source };
    let config = machine::load_plain()?;
    let own = &config.header.machine;
    let others = config.cluster.machines.iter().filter(|machine| machine.is_node() && machine.name != *own);
    let peers = others.map(|machine| {
        let is_control_plane = machine.parts.contains(&Part::ControlPlane);
        (machine.address.first, Peer { name: machine.name.clone(), is_control_plane, missed: None })
    });
    let peers = RefCell::new(peers.collect());
    let pings =
        Pings::open(config.network.address.first.family()).map_err(io("opening a socket for pings"))?;
    let cluster = config.cluster.clone();
    std::thread::Builder::new().spawn(move || grace::keep(&cluster)).map_err(io("starting a thread"))?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(io("starting the runtime"))?;
    Notifier::from_environment().ready();
    runtime.block_on(async {
        tokio::join!(ping(pings, &peers), watch(own, &peers), members::follow(&config.cluster, &peers))
    });
    Ok(())
}

async fn ping(mut pings: Pings, peers: &RefCell<Peers>) {
    loop {
        pings.send(&mut peers.borrow_mut());
        sleep(INTERVAL).await;
        pings.count(&mut peers.borrow_mut());
    }
}

async fn watch(own: &MachineName, peers: &RefCell<Peers>) {
    let (mut stages, mut api) = (BTreeMap::new(), None);
    loop {
        sleep(POLL).await;
        let current =
            || suspects(&peers.borrow()).into_iter().filter(|suspect| suspect.silence < GIVE_UP_AFTER);
        let silent: Vec<Suspect> = current().collect();
        stages.retain(|name, _| silent.iter().any(|suspect| suspect.name == *name));
        let new: Vec<&Suspect> =
            silent.iter().filter(|suspect| !stages.contains_key(&suspect.name)).collect();
        for (suspect, answers) in new.iter().zip(join_all(new.iter().map(|it| answers_tcp(it))).await) {
            tracing::warn!(node = %suspect.name, answers_tcp = answers, "no answer to pings");
            stages.insert(suspect.name.clone(), if answers { Stage::Done } else { Stage::Unreachable });
        }
        if stages.values().all(|stage| *stage == Stage::Done) {
            api = None;
        }
        for (name, stage) in stages.iter_mut().filter(|(_, stage)| **stage != Stage::Done) {
            // It may have answered meanwhile.
            let Some(suspect) = current().find(|suspect| suspect.name == *name) else { continue };
            let attempt = async {
                let mut connected = match api.take() {
                    Some(connected) => connected,
                    None => Api::connect().await?,
                };
                *stage = advance(&mut connected, own, &suspect, *stage).await?;
                api = Some(connected);
                Ok(())
            };
            let late = |_| Err(ApiError::Timeout("failover".to_owned()));
            if let Err(error) = timeout(ATTEMPT_WITHIN, attempt).await.unwrap_or_else(late) {
                tracing::warn!(node = %name, %error, "asking the API server");
                sleep(INTERVAL).await;
            }
        }
    }
}

/// A network may drop only pings. A refusal is an answer, too.
async fn answers_tcp(suspect: &Suspect) -> bool {
    match timeout(TCP_WITHIN, TcpStream::connect((suspect.address, KUBELET_PORT))).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => error.kind() == io::ErrorKind::ConnectionRefused,
        Err(_) => false,
    }
}

async fn advance(
    api: &mut Api,
    own: &MachineName,
    suspect: &Suspect,
    stage: Stage,
) -> Result<Stage, ApiError> {
    if stage == Stage::TakenOut && suspect.silence < EVICT_AFTER {
        return Ok(stage);
    }
    let path = format!("{LEASES}/{}", suspect.name);
    let Some(lease) = api.find::<Lease>(&path).await? else { return Ok(Stage::Done) };
    match verdict(own, suspect, &lease, Timestamp::now()) {
        Verdict::Open => Ok(stage),
        Verdict::Vote(vote) => {
            api.merge(&path, &json!({ "metadata": { "annotations": vote } })).await.map(|()| stage)
        }
        Verdict::Lost if stage == Stage::Unreachable => {
            steps::take_out(api, suspect).await?;
            tracing::warn!(node = %suspect.name, "lost: the Node and its pods are no longer Ready");
            Ok(Stage::TakenOut)
        }
        Verdict::Lost => {
            let pods = steps::evict(api, suspect).await?;
            tracing::warn!(node = %suspect.name, pods, "still lost: pods of Deployments move to other nodes");
            Ok(Stage::Done)
        }
    }
}
