//! Asks before data is lost.

use std::io::{IsTerminal, stdin};

use anyhow::{Context as _, Result, bail};

/// Says what will be lost, and returns if the operator agrees. `yes` stands for `--yes`.
pub(crate) fn confirm(loss: &str, yes: bool) -> Result<()> {
    if yes {
        return Ok(());
    }
    eprintln!("{loss}");
    if !stdin().is_terminal() {
        bail!("nothing was changed: confirm with --yes");
    }
    eprint!("Continue? [y/N] ");
    let mut answer = String::new();
    stdin().read_line(&mut answer).context("reading the answer")?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => bail!("nothing was changed"),
    }
}
