//! A machine without a config takes a DHCP address, shows it with a code, and waits for `slipway cluster apply --enrol`.

use std::cell::RefCell;
use std::error::Error;
use std::io;
use std::net::Ipv4Addr;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use disk::{Disks, Host, Progress};
use futures_util::future::select;
use net::network::apply::Links;
use net::network::nic::Hints;
use net::network::search::Search;
use node_common::notify::Notifier;
use node_common::{files, paths};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use trust::pairing::{Delivery, LINE_MAX, Pairing, Verdict};

use super::network::{Address, AddressError};
use super::{EnrolError, identity};
use crate::config;

const POLL: Duration = Duration::from_secs(2);
const SETTLE_POLL: Duration = Duration::from_millis(200);
const CLIENT_TIMEOUT: Duration = Duration::from_secs(20);
/// For the reply to leave the machine before its address is gone.
const REPLY_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// No disk was written yet, and the config selects one.
    BeforeStorage,
    /// STATE is mounted. A reset must erase the disk without waiting for an operator.
    AfterStorage,
}

impl Stage {
    /// False in any doubt: a machine that has ever accepted a config must not be enrolled again.
    fn needs_config(self) -> bool {
        let is_new = match self {
            Self::BeforeStorage => !Disks::have_state(),
            Self::AfterStorage => [paths::ACCEPTED, paths::BINDING]
                .iter()
                .all(|path| matches!(Path::new(path).try_exists(), Ok(false))),
        };
        is_new && !config::is_offered()
    }
}

/// Returns when the machine has a config from any source.
pub(super) async fn wait(
    host: &'static Host,
    stage: Stage,
    notifier: &mut Notifier,
) -> Result<(), EnrolError> {
    if !stage.needs_config() {
        return Ok(());
    }
    let disks = RefCell::new(Disks::new(host)?);
    // A config disk or the machine's own disk may still appear.
    while !disks.borrow_mut().settle() {
        sleep(SETTLE_POLL).await;
        if !stage.needs_config() {
            return Ok(());
        }
    }
    let (pairing, links) = (Pairing::generate(), Links::open().map_err(AddressError::Netlink)?);
    let listener =
        TcpListener::bind((Ipv4Addr::UNSPECIFIED, node_api::PORT)).await.map_err(EnrolError::Listen)?;
    let receive = |line: &[u8]| {
        let outcome =
            pairing.open(line).map_err(Box::from).and_then(|it| take(&it, stage, &mut disks.borrow_mut()));
        outcome.unwrap_or_else(|error| Verdict::Refused(error.to_string()))
    };
    let serving = async {
        node_http::server::accept(&listener, CLIENT_TIMEOUT, &|client| {
            Box::pin(converse(client, &pairing, &receive))
        })
        .await;
    };
    let (mut search, mut address) = (Search::new(Hints::default(), None, None), None::<Address>);
    let leasing = async {
        while stage.needs_config() {
            disks.borrow_mut().settle();
            let outcome = if let Some(address) = &mut address {
                let (ip, code) = (address.ip(), &pairing.code);
                notifier.status(&format!("waiting for a config at {ip} with the code {code}: run slipway cluster apply --enrol NAME={ip}"));
                timeout(POLL, address.keep(&links)).await.unwrap_or(Ok(()))
            } else {
                let report = |problem| {
                    notifier
                        .problem(&format!("waiting for a config: no config disk is attached, and {problem}"))
                };
                let Ok((dhcp, lease)) = timeout(POLL, search.lease(&links, report)).await else { continue };
                Address::set(&links, dhcp, &lease).await.map(|set| address = Some(set))
            };
            if let Err(error) = outcome {
                notifier.problem(&error.to_string());
                sleep(POLL).await;
            }
        }
        // PID 1 keeps showing the last status of a service that has ended.
        notifier.status("no longer waits for enrolment");
        sleep(REPLY_DELAY).await;
    };
    select(pin!(serving), pin!(leasing)).await;
    if let Some(address) = address {
        address.release(&links).await.map_err(AddressError::from)?;
    }
    Ok(())
}

async fn converse(
    mut client: TcpStream,
    pairing: &Pairing,
    receive: &dyn Fn(&[u8]) -> Verdict,
) -> io::Result<bool> {
    let (reader, mut writer) = client.split();
    let (mut reader, mut line) = (BufReader::new(reader.take(LINE_MAX)), Vec::new());
    writer
        .write_all((serde_json::to_string(&pairing.announce(identity::hardware()))? + "\n").as_bytes())
        .await?;
    reader.read_until(b'\n', &mut line).await?;
    writer.write_all((serde_json::to_string(&receive(&line))? + "\n").as_bytes()).await?;
    // Closing with unread bytes of TLS would reset the connection.
    reader.read_to_end(&mut line).await.map(|_| false)
}

/// Refuses a config that selects no usable disk, because the machine is unreachable while it waits for a disk.
fn take(delivery: &Delivery, stage: Stage, disks: &mut Disks) -> Result<Verdict, Box<dyn Error>> {
    if !stage.needs_config() {
        return Err("it has a config already".into());
    }
    let envelope = delivery.config.as_bytes();
    let config = config::check(envelope)?;
    let (path, verdict) = match stage {
        Stage::AfterStorage if config::must_encrypt_first(&config) => {
            (paths::REENROLLED, Verdict::EncryptsFirst)
        }
        Stage::AfterStorage => (paths::REENROLLED, Verdict::Accepted),
        Stage::BeforeStorage => match disks.look(Some(config)) {
            Progress::Found => (paths::ENROLLED, Verdict::Accepted),
            Progress::Searching => {
                return Err("a device was just added or removed: try again in ten seconds".into());
            }
            Progress::Waiting { problem, .. } => return Err(problem.into()),
        },
    };
    if !delivery.dry_run {
        files::replace(Path::new(path), envelope, 0o600)?;
    }
    Ok(verdict)
}
