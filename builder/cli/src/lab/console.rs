//! `slipway lab console`: a machine's console log, over all its starts. Works on stopped labs, too.

use std::fs::File;
use std::io::{Read, Write};
use std::time::Duration;

use anyhow::{Context as _, Result};
use lab::Error;
use lab_cluster::MachineName;

/// How often `--follow` reads the log.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Machine name, prefixed with its lab if several are running
    #[arg(value_name = "[LAB/]MACHINE")]
    machine: MachineName,
    /// Print new output until the lab goes down
    #[arg(short, long)]
    follow: bool,
}

pub fn run(args: &Args) -> Result<()> {
    let (lab, machine) = args.machine.find()?;
    let path = lab.dir.console(machine);
    let mut file = File::open(&path).with_context(|| format!("opening {}", path.display()))?;
    loop {
        let running = args.follow && !matches!(lab.open(), Err(Error::NotRunning(_) | Error::NoSuchLab(_)));
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes).with_context(|| format!("reading {}", path.display()))?;
        let mut out = std::io::stdout().lock();
        // A closed pipe ends the command: `… | head`.
        if out.write_all(&bytes).and_then(|()| out.flush()).is_err() || !running {
            return Ok(());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
