//! `slipway cluster encrypt` and `unpack`: a cluster's directory in git.

use anyhow::{Result, ensure};
use cluster::age_file::Recipients;
use cluster::directory::read_secrets;
use cluster::{admin, git};
use fleet::changes::{Encryption, Signer};
use serde_json::json;

use super::{ClusterArgs, Place, change_at};
use crate::Context;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Your own key is ~/.config/slipway/keys/age.key, or the file in SLIPWAY_AGE_KEY. Create one with age-keygen."
)]
pub struct Args {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Add an operator's public age key. Can be repeated. The first run also adds your own key
    #[arg(long, value_name = "NAME=KEY")]
    add: Vec<String>,
    /// Permanently remove an operator's key. Can be repeated
    #[arg(long, value_name = "NAME")]
    remove: Vec<String>,
    /// Move the passwords of cluster.toml into the secrets
    #[arg(long)]
    move_passwords: bool,
}

#[derive(Debug, clap::Args)]
pub struct UnpackArgs {
    #[command(flatten)]
    directory: super::DirectoryArg,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    let pair =
        |text: &String| text.split_once('=').map(|(name, key)| (name.trim().to_owned(), key.to_owned()));
    let add: Vec<_> = args.add.iter().filter_map(pair).filter(|(name, _)| !name.is_empty()).collect();
    // Not quoted, because it may be a private key.
    ensure!(add.len() == args.add.len(), "--add needs a name and a key, such as --add ann=age1…");
    let encryption = Encryption { add: &add, remove: &args.remove, moves_passwords: args.move_passwords };
    let directory = args.cluster.directory.path()?;
    let is_set_up = git::is_set_up(directory);
    if is_set_up && add.is_empty() && args.remove.is_empty() && !args.move_passwords {
        print(&read_secrets(directory)?.recipients, context);
        return Ok(());
    }
    // It changes only files, and always those of the named directory.
    change_at(
        &Place::real(directory),
        args.cluster.key.as_deref(),
        Signer::OwnKey,
        context,
        async |cluster| {
            print(&cluster.encrypt(&encryption)?, context);
            if !is_set_up {
                // For credentials with the operator's name.
                git::unpack(directory, &context.catalog()?)?;
            }
            if !args.remove.is_empty() {
                context
                .progress
                .note("a removed key still opens older commits, and its owner's certificates still work: replace the secrets, see docs/operate/security.md");
            }
            Ok(())
        },
    )
}

fn print(recipients: &Recipients, context: &Context) {
    match context.json {
        true => println!("{}", json!({ "recipients": recipients })),
        false => recipients.iter().for_each(|(name, key)| println!("{key}  {name}")),
    }
}

pub(super) fn unpack(args: &UnpackArgs, context: &Context) -> Result<()> {
    let directory = args.directory.path()?;
    ensure!(
        git::is_encrypted(directory),
        "{} is no encrypted cluster, so there is nothing to unpack",
        directory.display()
    );
    git::unpack(directory, &context.catalog()?)?;
    let kubeconfig = directory.join(admin::KUBECONFIG);
    match context.json {
        true => println!("{}", json!({ "directory": directory, "kubeconfig": kubeconfig })),
        false => println!("kubeconfig: {}", kubeconfig.display()),
    }
    Ok(())
}
