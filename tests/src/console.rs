//! Waits for the console lines that an action causes.

use anyhow::Result;

use crate::machine::Machine;

pub const UP: &str = "machine: up";

/// Waits for a console line that appears after `action` has begun.
pub fn causes<T>(machine: &Machine<'_>, line: &str, action: impl FnOnce() -> Result<T>) -> Result<()> {
    let before = machine.console()?.lines().filter(|it| it.contains(line)).count();
    action()?;
    machine.wait_for_line(&[line], before).map(drop)
}

/// Cuts the power, changes the hardware, and boots up to `line`.
pub fn restart(machine: &Machine<'_>, line: &str, change: impl FnOnce() -> Result<()>) -> Result<()> {
    machine.order("kill")?;
    change()?;
    causes(machine, line, || machine.order("start"))
}
