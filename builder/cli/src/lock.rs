//! `slipway lock`

use crate::Context;

/// Prints the packages that changed.
#[cfg(feature = "lock")]
pub fn run(context: &Context) -> anyhow::Result<()> {
    use std::collections::BTreeSet;

    use images::lock::renew::{Renewed, renew};
    use images::lock::{Lock, LockedPackage};

    anyhow::ensure!(
        context.checkout()?.is_some(),
        "the lock belongs to a checkout of Slipway: change to its directory, or name it with --root DIR"
    );
    let options = context.options();
    anyhow::ensure!(!options.offline, "renewing the lock needs Debian's archive: leave out --offline");
    let servers = options.mirror.find()?;
    let profiles = context.profiles()?;
    let Renewed { lock, previous } = renew(&profiles, &context.store()?, servers, &context.progress)?;
    let key = |package: &LockedPackage| (package.name.clone(), package.version.clone());
    let old: BTreeSet<_> = previous.iter().flat_map(Lock::packages).map(key).collect();
    let new: BTreeSet<_> = lock.packages().iter().map(key).collect();
    let added: Vec<String> =
        new.difference(&old).map(|(name, version)| format!("{name} {version}")).collect();
    let removed: Vec<String> =
        old.difference(&new).map(|(name, version)| format!("{name} {version}")).collect();
    if context.json {
        let result =
            serde_json::json!({"event": "result", "packages": new.len(), "added": added, "removed": removed});
        println!("{result}");
        return Ok(());
    }
    if previous.is_some() {
        removed.iter().for_each(|package| println!("- {package}"));
        added.iter().for_each(|package| println!("+ {package}"));
    }
    let bytes: u64 = lock.packages().iter().map(|package| package.size).sum();
    println!(
        "{}: {} packages, {}; {} added, {} removed. Next: slipway fetch",
        profiles.lock_path().display(),
        new.len(),
        indicatif::HumanBytes(bytes),
        added.len(),
        removed.len()
    );
    Ok(())
}

/// Verifying Debian's signatures needs an OpenPGP implementation, a third of this program's dependencies.
#[cfg(not(feature = "lock"))]
pub fn run(_: &Context) -> anyhow::Result<()> {
    anyhow::bail!(
        "this slipway was built without `lock`: run `cargo run --package slipway --features lock -- lock`"
    )
}
