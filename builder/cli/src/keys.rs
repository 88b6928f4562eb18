//! `slipway keys`: creates the keys that sign machine configs, and boot loaders for Secure Boot. Signs updates.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use cluster::git;
use cluster::keys::{self, PASSPHRASE_VARIABLE};
use cluster::private_file::{self, Readers};
use image_format::update::Header;
use images::emit::{self, BootTools, SecureBootKey, TOOL_SET};
use images::fetch;
use serde_json::json;

use crate::Context;

/// Create keys that sign machine configs and boot loaders, and sign updates
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    /// Create a key pair
    ///
    /// The private key is encrypted with the passphrase in SLIPWAY_PASSPHRASE, or else with one from the terminal.
    New(New),
    /// Create a Secure Boot key
    ///
    /// `slipway build --artifact` then signs boot loader and kernel with the key. To enrol the key, append
    /// secure-boot.cer to `db` in the firmware's setup, and keep the vendor's keys: RAID, network and graphics cards need
    /// them. The private key is not encrypted.
    SecureBoot(SecureBoot),
    /// Sign updates with your key
    ///
    /// Machines only accept the updates of a release after you have signed them. You must also sign an update again
    /// if it has expired, or if it is older than the system that a machine runs.
    Sign(Sign),
}

#[derive(Debug, clap::Args)]
struct Sign {
    /// Files that end with `.update`. Their signature is replaced
    #[arg(value_name = "BUNDLE", required = true)]
    updates: Vec<PathBuf>,
    /// Signing key. Default: ~/.config/slipway/keys/config.key
    #[arg(long, value_name = "FILE.key")]
    key: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
struct SecureBoot {
    /// Directory for the files. Default: ~/.config/slipway/keys
    directory: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
struct New {
    /// Directory for config.key and config.pub. Default: ~/.config/slipway/keys
    directory: Option<PathBuf>,
    /// Do not encrypt the private key, for tests and CI
    #[arg(long)]
    no_passphrase: bool,
    /// Do nothing if a key pair already exists
    #[arg(long)]
    if_absent: bool,
}

pub fn run(args: Args, context: &Context) -> Result<()> {
    match args.verb {
        Verb::New(args) => new(args, context),
        Verb::SecureBoot(args) => secure_boot(args, context),
        Verb::Sign(args) => sign(&args, context),
    }
}

fn sign(args: &Sign, context: &Context) -> Result<()> {
    let key = keys::load_signing_key(args.key.as_deref())?;
    for path in &args.updates {
        let Header { role, version, expires, .. } = emit::sign_again(path, &key)?;
        if context.json {
            println!("{}", json!({ "file": path, "role": role, "version": version, "expires": expires }));
        } else {
            println!("{}: role {role}, version {version}, expires on {expires}", path.display());
        }
    }
    Ok(())
}

fn secure_boot(args: SecureBoot, context: &Context) -> Result<()> {
    let directory = args.directory.map_or_else(keys::default_directory, Ok)?;
    let key = SecureBootKey::in_directory(&directory);
    ensure!(!key.exists(), "{} exists: name another directory, or delete it yourself", key.private.display());
    let tools = fetch::tools(&context.build()?, TOOL_SET)?;
    std::fs::create_dir_all(&directory).with_context(|| format!("creating {}", directory.display()))?;
    git::ignore_file(&key.private)?;
    SecureBootKey::create(&BootTools::new(tools), &directory)?;
    if context.json {
        println!(
            "{}",
            json!({ "secret": key.private, "certificate": key.certificate, "der": key.der_certificate() })
        );
    } else {
        println!("private key: {} (keep it: it signs what your machines boot)", key.private.display());
        println!("certificate: {}", key.certificate.display());
        println!("for firmware: {} (append it to db in the setup)", key.der_certificate().display());
        println!(
            "warning: db.auth, KEK.auth and PK.auth are for VMs. They replace the vendor's keys, without which the RAID, \
             network and graphics cards of a server may not start"
        );
    }
    Ok(())
}

fn new(args: New, context: &Context) -> Result<()> {
    let directory = args.directory.map_or_else(keys::default_directory, Ok)?;
    let (secret, public) = (keys::secret_path(&directory), keys::public_path(&directory));
    if !secret.exists() {
        let passphrase = match (args.no_passphrase, keys::passphrase_from_environment()) {
            (true, _) => None,
            (false, Some(passphrase)) => Some(passphrase),
            (false, None) => Some(new_passphrase(keys::ask_passphrase)?),
        };
        create(&directory, passphrase)?;
    } else if args.if_absent {
        keys::load_public_key(&public)?;
    } else {
        bail!(
            "{} exists, and machines trust it: name another directory, or delete it yourself",
            secret.display()
        );
    }
    report(&secret, &public, context);
    Ok(())
}

fn create(directory: &Path, passphrase: Option<String>) -> Result<()> {
    let pair = trust::signing::new_keys(passphrase)?;
    private_file::write(&keys::public_path(directory), pair.public.as_bytes(), Readers::Everybody)?;
    git::ignore_file(&keys::secret_path(directory))?;
    // Written last, because the pair counts as present once there is a private key.
    private_file::write(&keys::secret_path(directory), pair.secret.as_bytes(), Readers::Owner)
}

/// Creates a key pair if the key directory has no key, so that the first build needs no other command.
pub(crate) fn create_first(context: &Context) -> Result<()> {
    let directory = keys::default_directory()?;
    let secret = keys::secret_path(&directory);
    if secret.exists() || !keys::trusted_by_default()?.is_empty() {
        return Ok(());
    }
    let passphrase = keys::passphrase_from_environment();
    let protection = match passphrase {
        Some(_) => format!("with the passphrase in {PASSPHRASE_VARIABLE}"),
        None => "without a passphrase".to_owned(),
    };
    create(&directory, passphrase)?;
    context.progress.note(&format!(
        "created {} {protection}. Keep it: machines with your images accept only configs and updates that it signs",
        secret.display()
    ));
    Ok(())
}

/// Asks for a passphrase twice.
fn new_passphrase(ask: impl Fn(&str) -> Result<Option<String>>) -> Result<String> {
    let Some(passphrase) = ask("Passphrase for the new key: ")? else {
        bail!(
            "there is no terminal to ask for a passphrase: set {PASSPHRASE_VARIABLE} or use --no-passphrase"
        );
    };
    ensure!(
        !passphrase.is_empty(),
        "the passphrase is empty: use --no-passphrase to create a key without one"
    );
    ensure!(ask("Repeat the passphrase: ")?.as_ref() == Some(&passphrase), "the passphrases differ");
    Ok(passphrase)
}

fn report(secret: &Path, public: &Path, context: &Context) {
    if context.json {
        println!("{}", json!({ "secret": secret, "public": public }));
    } else {
        println!("private key: {} (keep it: it signs the configs of all machines)", secret.display());
        println!("public key:  {} (slipway build puts it into images)", public.display());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_key_needs_a_passphrase_typed_twice() {
        assert_eq!(new_passphrase(|_| Ok(Some("s3cret".to_owned()))).unwrap(), "s3cret");
        assert!(new_passphrase(|prompt| Ok(Some(prompt.to_owned()))).is_err(), "the second one differs");
        assert!(new_passphrase(|_| Ok(Some(String::new()))).is_err());
        let error = new_passphrase(|_| Ok(None)).unwrap_err().to_string();
        assert!(error.contains("--no-passphrase"), "{error}");
    }
}
