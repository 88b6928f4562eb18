//! Updates for a load balancer, with or without a fault.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};

use crate::checkout::{change_file, copy_checkout};
use crate::cli::text;
use crate::commands::slipway;
use crate::machine::Setup;
use crate::upgrade::{Keys, build};

/// The beginning of `init` in a version with faults. The file `/fault` in the initramfs or in the slot selects one.
const FAULTS: &str = r#"fn first_process(arguments: &[String]) -> ExitCode {
    match std::fs::read_to_string("/fault").unwrap_or_default().as_str() {
        "exit" => return ExitCode::FAILURE,
        "hang" => loop {
            std::thread::park();
        },
        "crash" => drop(std::thread::spawn(|| {
            std::thread::sleep(std::time::Duration::from_secs(4));
            std::process::abort();
        })),
        _ => {}
    }
"#;
pub const IN_INITRAMFS: &str = "/boot/initramfs/fault";
pub const IN_SLOT: &str = "/fault";

/// Builds an update with a fault in `init`.
pub fn faulty(setup: &Setup, fault: &str, place: &str) -> Result<PathBuf> {
    changed(setup, |checkout| {
        change_file(checkout, "init/src/main.rs", FAULTS.lines().next().unwrap_or_default(), FAULTS)?;
        let path = checkout.join("profiles/components/skeleton/component.toml");
        let skeleton = fs::read_to_string(&path).context("reading the skeleton")?;
        fs::write(&path, format!("{skeleton}\n[[files.text]]\npath = \"{place}\"\ntext = \"{fault}\"\n"))
            .context("adding the fault to the skeleton")
    })
}

/// Builds an update from a changed copy of the checkout.
pub fn changed(setup: &Setup, change: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
    let (checkout, keys) = (setup.path("checkout"), Keys::of(&[])?);
    copy_checkout(&checkout)?;
    change(&checkout)?;
    build(setup, "update", &keys, &[&keys], &["--root", &text(&checkout)])
}

/// Builds an update without a fault, which trusts one more key than the disk image.
pub fn good(setup: &Setup) -> Result<PathBuf> {
    let (own, other) = (Keys::of(&[])?, Keys::of(&[&text(&setup.path("keys"))])?);
    build(setup, "update", &own, &[&own, &other], &[])
}

/// Upgrades to a version that the machine replaces without help.
pub fn is_replaced(setup: &Setup, update: &Path) -> Result<()> {
    let (succeeded, printed) = slipway(setup, &["upgrade", &text(update)])?;
    ensure!(!succeeded && printed.contains("it crashed, hung"), "{printed}");
    Ok(())
}
