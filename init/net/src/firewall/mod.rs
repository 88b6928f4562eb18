//! The firewall agent loads the packet filter of the machine's parts, and again when the machine config changes.
//!
//! Errors do not stop the boot: without a filter, services still ask their clients for certificates, and operators
//! must reach the node API to repair the machine.

mod rules;

use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use machine_config::platform::Platform;
use node_common::files;
use node_common::notify::Notifier;
use platform::cloud::Server;
use rules::rules;
use runtime::machine::{self, MachineError};

const NFT: &str = "/usr/sbin/nft";
const CMDLINE_MAX: u64 = 64 * 1024;
/// How often the agent looks for a changed config.
const POLL: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
enum FirewallError {
    #[error(transparent)]
    Machine(#[from] MachineError),
    #[error("running {NFT}: {0}")]
    Run(#[from] io::Error),
    #[error("{NFT} refused the rules: {0}")]
    Refused(String),
}

/// Never returns.
pub fn run() -> ! {
    let mut firewall = Firewall { notifier: Notifier::from_environment(), loaded: String::new() };
    firewall.update();
    firewall.notifier.ready();
    loop {
        thread::sleep(POLL);
        firewall.update();
    }
}

struct Firewall {
    notifier: Notifier,
    loaded: String,
}

impl Firewall {
    fn update(&mut self) {
        match self.load_changes() {
            Ok(()) => self.notifier.solved("filters packets again"),
            Err(error) => {
                self.notifier.problem(&format!("ports may be open that should be closed: {error}"));
            }
        }
    }

    fn load_changes(&mut self) -> Result<(), FirewallError> {
        let cmdline =
            files::read_text(Path::new("/proc/cmdline"), CMDLINE_MAX).map_err(MachineError::from)?;
        let mut wanted = rules(&machine::load_plain()?);
        if let Some((platform, server)) =
            Platform::from_cmdline(&cmdline).zip(Server::from_cmdline(&cmdline).ok())
        {
            wanted += &rules::for_metadata(platform, &server);
        }
        if wanted != self.loaded {
            load(&wanted)?;
            tracing::info!("rules loaded");
            self.loaded = wanted;
        }
        Ok(())
    }
}

/// Replaces all rules in one transaction: after an error, the previous ones still apply.
fn load(rules: &str) -> Result<(), FirewallError> {
    let mut nft = Command::new(NFT)
        .args(["--file", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()?;
    // Dropped after writing, which ends nft's input.
    let written = nft.stdin.take().map_or(Ok(()), |mut stdin| stdin.write_all(rules.as_bytes()));
    let output = nft.wait_with_output()?;
    if !output.status.success() {
        return Err(FirewallError::Refused(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
    }
    Ok(written?)
}
