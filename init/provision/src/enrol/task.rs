//! Requests the config until an operator has approved the machine, or a config turns up on a disk.

use std::io;
use std::path::Path;
use std::time::Duration;

use disk::{Disks, Host, Progress, StorageError};
use machine_config::platform::Platform;
use net::network::apply::Links;
use node_common::files::{self, FileError};
use node_common::notify::Notifier;
use node_common::paths;
use tokio::time::{sleep, timeout};
use trust::enrolment::{Disk, DiskRequest, KeyPair};

use super::arguments::{self, Arguments, BadUrl};
use super::client::{self, Reply};
use super::link::Turns;
use super::network::{Address, AddressError};
use super::waiting::{self, Stage};
use super::{identity, user_data};
use crate::config;

const CMDLINE_MAX: u64 = 64 * 1024;
/// Between requests.
const POLL: Duration = Duration::from_secs(2);
const SEARCH_POLL: Duration = Duration::from_millis(200);
/// Where the server takes lists of disks.
const DISK: &str = "/disk";

#[derive(Debug, thiserror::Error)]
pub enum EnrolError {
    #[error("starting the runtime: {0}")]
    Runtime(#[source] io::Error),
    #[error(transparent)]
    Argument(#[from] BadUrl),
    #[error("listening on the port of the node API: {0}")]
    Listen(#[source] io::Error),
    #[error("the kernel argument {0}")]
    Metadata(String),
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Returns when the machine has a config, or needs none from the network.
pub fn run(host: &'static Host) -> Result<(), EnrolError> {
    let cmdline = files::read_text(Path::new("/proc/cmdline"), CMDLINE_MAX)?;
    // After an installation, the machine boots without these arguments.
    let arguments = arguments::parse(&cmdline).or_else(|| arguments::parse(&disk::boot_arguments()?));
    let platform = Platform::from_cmdline(&cmdline);
    let mut notifier = Notifier::from_environment();
    let outcome = node_http::block_on(async {
        match (arguments, platform) {
            (Some(Ok(arguments)), _) => enrol(host, &arguments, &mut notifier).await,
            (Some(Err(error)), _) => Err(error.into()),
            (None, Some(platform)) => user_data::fetch(platform, &cmdline, &mut notifier).await,
            (None, None) => waiting::wait(host, Stage::BeforeStorage, &mut notifier).await,
        }
    })
    .map_err(EnrolError::Runtime)?;
    if let Err(error) = &outcome {
        notifier.problem(&error.to_string());
    }
    outcome
}

/// For a machine that has mounted its disk and found no config there, as after a reset.
pub fn run_again(host: &'static Host) -> Result<(), EnrolError> {
    node_http::block_on(waiting::wait(host, Stage::AfterStorage, &mut Notifier::from_environment()))
        .map_err(EnrolError::Runtime)?
}

async fn enrol(
    host: &'static Host,
    arguments: &Arguments,
    notifier: &mut Notifier,
) -> Result<(), EnrolError> {
    if config::exists() {
        return Ok(());
    }
    let mut disks = Disks::new(host)?;
    let key = KeyPair::generate();
    let links = Links::open().map_err(AddressError::Netlink)?;
    let mut turns = Turns::new(arguments);
    let mut search = turns.next(&links).await;
    let mut address: Option<Address> = None;
    // Disks may appear later than the network.
    while !config::exists() {
        if turns.is_over() {
            if let Some(address) = address.take() {
                address.release(&links).await.map_err(AddressError::from)?;
            }
            search = turns.next(&links).await;
        }
        let Some(present) = &mut address else {
            let found = timeout(POLL, search.lease(&links, |problem| notifier.problem(&problem.to_string())));
            if let Ok((dhcp, lease)) = found.await {
                match Address::set(&links, dhcp, &lease).await {
                    Ok(set) => address = Some(set),
                    Err(error) => {
                        notifier.problem(&error.to_string());
                        sleep(POLL).await;
                    }
                }
            }
            continue;
        };
        if request(arguments, &key, &mut turns, notifier).await? {
            break;
        }
        if let Ok(Err(error)) = timeout(POLL, present.keep(&links)).await {
            notifier.problem(&error.to_string());
            sleep(POLL).await;
        }
        // Later the list of disks is known to be complete.
        disks.settle();
    }
    if let Some(mut address) = address {
        choose_disk(arguments, &key, &mut disks, (&mut address, &links), notifier).await?;
        address.release(&links).await.map_err(AddressError::from)?;
    }
    turns.end(&links).await;
    Ok(())
}

/// Returns when the storage agent will find a disk, or when the server cannot help.
async fn choose_disk(
    arguments: &Arguments,
    key: &KeyPair,
    disks: &mut Disks,
    (address, links): (&mut Address, &Links),
    notifier: &mut Notifier,
) -> Result<(), EnrolError> {
    let url = arguments.url.with_path(DISK);
    loop {
        let (problem, disks) = match disks.look(None) {
            Progress::Found => return Ok(()),
            Progress::Searching => {
                sleep(SEARCH_POLL).await;
                continue;
            }
            Progress::Waiting { problem, disks } => (problem, disks),
        };
        notifier.problem(&problem);
        let request = DiskRequest { key: key.public(), problem, disks };
        match client::request(&url, &request).await {
            Ok(Reply::Sealed(sealed)) => {
                let chosen = key.open(&sealed).ok();
                if let Some(text) = chosen.filter(|text| serde_json::from_slice::<Disk>(text).is_ok()) {
                    files::replace(Path::new(paths::ENROLLED_DISK), &text, 0o600)?;
                    continue;
                }
            }
            Ok(Reply::Waiting) => {}
            // An older server.
            Ok(Reply::Unknown) => return Ok(()),
            Err(error) => tracing::warn!(%error, "sending the list of disks"),
        }
        // Also renews the address.
        if let Ok(Err(error)) = timeout(POLL, address.keep(links)).await {
            tracing::warn!(%error, "renewing the address");
            sleep(POLL).await;
        }
    }
}

/// Returns true after the config was stored.
async fn request(
    arguments: &Arguments,
    key: &KeyPair,
    turns: &mut Turns,
    notifier: &mut Notifier,
) -> Result<bool, EnrolError> {
    let request = identity::request(key.public(), Path::new("/sys"));
    let sealed = match client::request(&arguments.url, &request).await {
        Ok(Reply::Sealed(sealed)) => sealed,
        Ok(Reply::Waiting) => {
            turns.extend();
            let code = key.public().code();
            notifier.status(&format!(
                "waits for its config: compare this code with the one of slipway serve, and approve it: {code}"
            ));
            return Ok(false);
        }
        Ok(Reply::Unknown) => {
            notifier.problem(&format!(
                "{} has no config for this machine: add its MAC address, UUID or serial number to cluster.toml",
                arguments.url.server
            ));
            return Ok(false);
        }
        Err(error) => {
            notifier.problem(&error.to_string());
            return Ok(false);
        }
    };
    let checked = match key.open(&sealed) {
        Ok(envelope) => config::check(&envelope).map(|_| envelope),
        Err(error) => Err(error.to_string()),
    };
    match checked {
        Ok(envelope) => {
            files::replace(Path::new(paths::ENROLLED), &envelope, 0o600)?;
            Ok(true)
        }
        Err(problem) => {
            notifier.problem(&format!(
                "{} sent a config that this machine refuses: {problem}",
                arguments.url.server
            ));
            Ok(false)
        }
    }
}
