//! A load balancer boots from its disk under User-mode Linux, and upgrades itself.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use e2e::cli;
use e2e::machine::{Machine, Setup, copy};
use libtest_mimic::Trial;

pub fn trials() -> Vec<Trial> {
    vec![
        trial("an_upgrade_is_kept_brings_a_new_key_and_can_be_undone", upgrades),
        trial("a_version_that_is_never_healthy_is_replaced_by_the_one_before", never_healthy),
        trial("altered_truncated_and_foreign_updates_are_refused", refused),
    ]
}

fn trial(name: &str, test: fn() -> Result<()>) -> Trial {
    crate::shared::alone(&format!("upgrade::{name}"), test)
}

/// A key pair that signs updates.
pub struct Keys {
    pub secret: String,
    public: String,
}

impl Keys {
    pub fn of(arguments: &[&str]) -> Result<Self> {
        let made =
            cli::run([&["keys", "new", "--no-passphrase", "--if-absent", "--json"], arguments].concat())?;
        let made: serde_json::Value = serde_json::from_str(&made).context("reading the names of keys")?;
        let path = |key: &str| made[key].as_str().map(str::to_owned).context("reading the name of a key");
        Ok(Self { secret: path("secret")?, public: path("public")? })
    }
}

pub fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

/// Builds an update for load balancers that trusts `keys`.
pub fn build(setup: &Setup, name: &str, signer: &Keys, keys: &[&Keys], options: &[&str]) -> Result<PathBuf> {
    let out = setup.path(name);
    let directory = text(&out);
    let mut arguments = vec!["build", "lb", "--artifact", "update", "--out", &directory];
    arguments.extend(["--update-key", &signer.secret]);
    arguments.extend(keys.iter().flat_map(|keys| ["--trust-key", &keys.public]));
    cli::run([options, &arguments].concat())?;
    Ok(out.join("lb/lb.update"))
}

pub fn setup(lab: &str, options: &[&str]) -> Result<Setup> {
    let mut setup = Setup::new(lab)?;
    setup.build_disk_image(options)?;
    Ok(setup)
}

/// Boots the disk image, and waits until it is up.
pub fn boot(setup: &Setup) -> Result<Machine<'_>> {
    let machine = setup.boot_from_disk()?;
    machine.wait_for_line(&["machine: up"], 0)?;
    Ok(machine)
}

/// Runs a command on the machine. Returns its output, also after a failure.
pub fn slipway(setup: &Setup, arguments: &[&str]) -> Result<(bool, String)> {
    let cluster = text(&setup.path("cluster"));
    let output = cli::attempt([arguments, &["--node", "lb1", "--cluster", &cluster]].concat())?;
    let printed = [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned());
    Ok((output.status.success(), printed.concat()))
}

/// Upgrades the machine, and returns the new version.
pub fn upgrade(setup: &Setup, update: &Path) -> Result<String> {
    let (succeeded, printed) = slipway(setup, &["upgrade", &text(update)])?;
    ensure!(succeeded, "slipway upgrade prints {printed}");
    version(&printed)
}

fn version(printed: &str) -> Result<String> {
    let version = printed.lines().find_map(|line| line.strip_prefix("lb1: runs version "));
    version.map(str::to_owned).with_context(|| format!("finding the version in {printed}"))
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
    ensure!(!succeeded, "an older update is accepted: {printed}");
    let (succeeded, printed) = slipway(&setup, &["rollback"])?;
    ensure!(succeeded && version(&printed)? == first, "slipway rollback prints {printed}");
    Ok(())
}

/// Copies what a build needs, so that a test can change it.
pub fn copy_checkout(to: &Path) -> Result<()> {
    fs::create_dir(to).context("copying the checkout")?;
    let files = ["Cargo.toml", "Cargo.lock", "rust-toolchain.toml"];
    for part in files.into_iter().chain(["builder", "init", "kernel-config", "profiles", "qemu", "tests"]) {
        copy(&cli::root().join(part), to)?;
    }
    Ok(())
}

/// Replaces text in a file of `profiles/`.
pub fn change_profile(checkout: &Path, file: &str, from: &str, to: &str) -> Result<()> {
    change_file(checkout, &format!("profiles/{file}"), from, to)
}

pub fn change_file(checkout: &Path, file: &str, from: &str, to: &str) -> Result<()> {
    let path = checkout.join(file);
    let text = fs::read_to_string(&path).with_context(|| format!("reading {file}"))?;
    ensure!(text.contains(from), "{file} does not contain {from:?}");
    fs::write(&path, text.replace(from, to)).with_context(|| format!("writing {file}"))
}

/// Adds a service that never becomes ready to a role, and shortens the trial.
pub fn add_broken_service(checkout: &Path, role: &str, minutes: u32) -> Result<()> {
    let service = "name = \"broken\"\ndescription = \"is never ready\"\nready = { by = \"exit\" }\nmilestone = false\n\
                   exec = [\"/usr/sbin/init\", \"probe\", \"file\", \"/run/none\"]\nstart-timeout = \"none\"\nuser = 899\n";
    fs::write(checkout.join("profiles/services/broken.toml"), service).context("adding a service")?;
    change_profile(checkout, &format!("roles/{role}.toml"), "services = [", "services = [\"broken\", ")?;
    shorten_trial(checkout, minutes)
}

pub fn shorten_trial(checkout: &Path, minutes: u32) -> Result<()> {
    let trial = format!("TRIAL_MINUTES = \"{minutes}\"");
    change_profile(checkout, "services/update.toml", "TRIAL_MINUTES = \"10\"", &trial)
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
