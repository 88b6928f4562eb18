//! A load balancer boots from its disk under User-mode Linux, and upgrades itself.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use e2e::checkout::{add_broken_service, copy_checkout};
use e2e::cli::{self, text};
use e2e::commands::slipway;
use e2e::shared;
use e2e::upgrade::{Keys, boot, build, setup, upgrade, version};
use libtest_mimic::Trial;

pub fn trials() -> Vec<Trial> {
    vec![
        trial("an_upgrade_is_kept_brings_a_new_key_and_can_be_undone", upgrades),
        trial("a_version_that_is_never_healthy_is_replaced_by_the_one_before", never_healthy),
        trial("altered_truncated_and_foreign_updates_are_refused", refused),
    ]
}

fn trial(name: &str, test: fn() -> Result<()>) -> Trial {
    shared::alone(&format!("bad_upgrades::acceptance::{name}"), test)
}

fn upgrades() -> Result<()> {
    let setup = setup("e2e-upgrade", &[])?;
    let _machine = boot(&setup)?;
    let (old, new) = (Keys::of(&[])?, Keys::of(&[&text(&setup.path("keys"))])?);
    let both = build(&setup, "both", &old, &[&old, &new], &[])?;
    let first = upgrade(&setup, &both)?;
    // The machine's config is still signed with the old key.
    let only_old = build(&setup, "old", &new, &[&old], &[])?;
    let second = upgrade(&setup, &only_old)?;
    ensure!(first != second, "both updates have version {first}");

    let (succeeded, printed) = slipway(&setup, &["upgrade", &text(&both)])?;
    ensure!(!succeeded && printed.contains("the update is older than the system"), "{printed}");
    let (succeeded, printed) = slipway(&setup, &["rollback"])?;
    ensure!(succeeded && version(&printed)? == first, "slipway rollback prints {printed}");
    Ok(())
}

fn never_healthy() -> Result<()> {
    let setup = setup("e2e-upgrade-fails", &[])?;
    let machine = boot(&setup)?;
    let checkout = setup.path("checkout");
    copy_checkout(&checkout)?;
    add_broken_service(&checkout, "lb", 1)?;
    let keys = Keys::of(&[])?;
    let update = build(&setup, "broken", &keys, &[&keys], &["--root", &text(&checkout)])?;
    let (succeeded, printed) = slipway(&setup, &["upgrade", &text(&update)])?;
    ensure!(!succeeded && printed.contains("not ready") && printed.contains("broken"), "{printed}");

    // The version before runs, reports the failure, and does not try again.
    let (_, status) = slipway(&setup, &["status"])?;
    ensure!(status.contains("has failed") && status.contains("broken"), "slipway status prints {status}");
    machine.wait_for_line(&["machine: up"], 2)?;
    machine.order("reboot")?;
    machine.wait_for_line(&["machine: up"], 3)?;
    let (_, status) = slipway(&setup, &["upgrade", "--status"])?;
    ensure!(status.contains("has failed"), "slipway upgrade --status prints {status}");
    Ok(())
}

fn refused() -> Result<()> {
    // Like an image of a release, which trusts the signer of the machine's config.
    let setup = setup("e2e-upgrade-refused", &["--trust-first"])?;
    let machine = boot(&setup)?;
    let (own, foreign) = (Keys::of(&[])?, Keys::of(&[&text(&setup.path("keys"))])?);
    let good = build(&setup, "good", &own, &[&own, &foreign], &[])?;
    let foreign_update = build(&setup, "foreign", &foreign, &[&own], &[])?;
    let bytes = fs::read(&good).context("reading the update")?;
    let altered = |name: &str, change: &dyn Fn(&mut Vec<u8>)| -> Result<PathBuf> {
        let (path, mut bytes) = (setup.path(name), bytes.clone());
        change(&mut bytes);
        fs::write(&path, bytes).context("writing an altered update")?;
        Ok(path)
    };
    let header = bytes.windows(10).position(|part| part == b"generation").context("finding the header")?;
    for (update, reason) in [
        (foreign_update.clone(), "not trusted"),
        (altered("header", &|bytes| bytes[header + 13] ^= 1)?, "altered"),
        (altered("contents", &|bytes| *bytes.last_mut().unwrap_or(&mut 0) ^= 1)?, "damaged"),
        (altered("truncated", &|bytes| bytes.truncate(bytes.len() / 2))?, "copy it again"),
    ] {
        let (succeeded, printed) = slipway(&setup, &["upgrade", &text(&update)])?;
        ensure!(!succeeded && printed.contains(reason), "{} is not refused: {printed}", update.display());
    }
    // Like an update of a release.
    cli::run(["keys", "sign", &text(&foreign_update)])?;
    for update in [good, foreign_update] {
        let (succeeded, printed) = slipway(&setup, &["upgrade", &text(&update), "--dry-run"])?;
        ensure!(succeeded && printed.contains("accepts version"), "{printed}");
    }
    ensure!(machine.console()?.matches("machine: up").count() == 1, "the machine has rebooted");
    Ok(())
}
