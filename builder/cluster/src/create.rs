//! Creates a cluster's directory, and credentials for its clients.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use ::node_api::Role;
use anyhow::{Context as _, Result, bail, ensure};
use jiff::Timestamp;
use trust::pki::IssuedCert;

use super::admin::User;
use super::node_api::{self, Inventory, NodeApi};
use super::private_file::{self, Readers};
use super::{Plan, Secrets, admin, directory, git, issue, keys, passwords};

/// The serial of a new cluster's configs. Later configs have higher ones.
const FIRST_SERIAL: u64 = 1;

/// Creates a cluster in a new or empty `directory`. Returns the paths of the machine configs in the plan's order.
pub fn create(
    plan: &Plan,
    text: &str,
    directory: &Path,
    key: Option<&Path>,
    now: Timestamp,
) -> Result<Vec<PathBuf>> {
    let secrets = Secrets::generate(plan, now).context("generating the cluster's secrets")?;
    create_with(&secrets, plan, text, directory, key, now)
}

pub fn create_with(
    secrets: &Secrets,
    plan: &Plan,
    text: &str,
    directory: &Path,
    key: Option<&Path>,
    now: Timestamp,
) -> Result<Vec<PathBuf>> {
    // Refuses placeholders in a copied description.
    passwords::fill(&mut plan.clone(), &secrets.passwords)?;
    if let Some(hint) = plan.even_members() {
        bail!(hint);
    }
    check_empty(directory)?;
    let signing_key = keys::load_signing_key(key)?;
    let configs = issue::configs(plan, secrets, FIRST_SERIAL, now).context("making the machine configs")?;
    // Clusters are often created in a git checkout.
    git::ignore_directory(directory)?;
    let write = |config| directory::write_config(directory, config, &signing_key);
    let paths = configs.iter().map(write).collect::<Result<_>>()?;
    write_admin(directory, plan, secrets, now)?;
    write_description(directory, plan, text)?;
    super::copy::note_deployed(directory, plan, text)?;
    super::usage::Usage::Labs.write(directory)?;
    directory::write_secrets(directory, secrets)?;
    Ok(paths)
}

/// Writes a description with the files that it names.
pub(super) fn write_description(directory: &Path, plan: &Plan, text: &str) -> Result<()> {
    directory::write_plan(directory, text)?;
    plan.extensions.write(directory)?;
    let manifests = plan.manifests.iter().map(|file| (&file.path, &file.text));
    let mut files = manifests.chain(plan.files.texts.iter().map(|(path, text)| (path, text)));
    files.try_for_each(|(path, text)| {
        private_file::write(&directory.join(path), text.as_bytes(), Readers::Owner)
    })
}

/// Writes new credentials of the administrator, for Kubernetes and for the node API.
pub fn write_admin(directory: &Path, plan: &Plan, secrets: &Secrets, now: Timestamp) -> Result<()> {
    let days = plan.lifetimes.admin_days;
    let kubeconfig = admin::kubeconfig(plan, secrets, &User::operator(secrets), days, now);
    let kubeconfig = kubeconfig.context("making the admin kubeconfig")?;
    let path = directory.join(admin::KUBECONFIG);
    let edited = fs::read_to_string(&path).ok().and_then(|old| admin::with_edits(&kubeconfig, &old));
    if edited.is_none() && path.exists() {
        let kept = directory.join(format!("admin.before-{}.kubeconfig", now.as_second()));
        fs::rename(&path, &kept).with_context(|| format!("moving {}", path.display()))?;
        tracing::warn!("{} could not be read: the old file is now {}", path.display(), kept.display());
    }
    private_file::write(&path, edited.unwrap_or(kubeconfig).as_bytes(), Readers::Owner)?;
    // Audit logs show this name. The files keep theirs, which scripts use.
    let name = git::operators::own_name(&secrets.recipients).unwrap_or(node_api::ADMIN);
    let admin = NodeApi::load(secrets)?.client(name, Role::Admin, days, now)?;
    write_client(directory, plan, secrets, node_api::ADMIN, &admin)
}

fn check_empty(directory: &Path) -> Result<()> {
    match fs::read_dir(directory) {
        Ok(mut entries) => {
            ensure!(
                entries.next().is_none(),
                "{} is not empty: name a new directory with --output",
                directory.display()
            );
            Ok(())
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error).with_context(|| format!("listing {}", directory.display())),
    }
}

pub fn certificate_path(directory: &Path, identity: &str) -> PathBuf {
    directory.join(node_api::DIRECTORY).join(format!("{identity}.crt"))
}

/// Writes all files that a client of the node API needs.
pub fn write_client(
    directory: &Path,
    plan: &Plan,
    secrets: &Secrets,
    name: &str,
    issued: &IssuedCert,
) -> Result<()> {
    let files = directory.join(node_api::DIRECTORY);
    private_file::make_directory(&files)?;
    git::ignore_directory(&files)?;
    write_inventory(directory, &Inventory::of(plan))?;
    let ca = secrets.node_api_ca.trusted();
    let certificate = certificate_path(directory, name);
    for (path, text) in [
        (files.join(node_api::CA_FILE), ca.as_pem()),
        (certificate.with_extension("key"), issued.key.as_str()),
        (certificate, issued.certificate.as_str()),
    ] {
        private_file::write(&path, text.as_bytes(), Readers::Owner)?;
    }
    Ok(())
}

pub fn write_inventory(directory: &Path, inventory: &Inventory) -> Result<()> {
    let path = directory.join(node_api::DIRECTORY).join(node_api::MACHINES_FILE);
    let text = toml::to_string(inventory).context("encoding the list of machines")?;
    private_file::write(&path, text.as_bytes(), Readers::Owner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_is_created_only_in_an_empty_directory() {
        let directory = tempfile::tempdir().unwrap();
        let key = directory.path().join("config.key");
        fs::write(&key, trust::signing::new_keys(None).unwrap().secret).unwrap();
        let text = crate::examples::DEMO;
        let plan = crate::description::demo();
        let create =
            |name: &str| create(&plan, text, &directory.path().join(name), Some(&key), Timestamp::now());

        let occupied = directory.path().join("occupied");
        fs::create_dir(&occupied).unwrap();
        fs::write(occupied.join("cluster.toml"), "mine").unwrap();
        let error = create("occupied").unwrap_err().to_string();
        assert!(error.contains("is not empty"), "{error}");
        assert_eq!(fs::read_to_string(occupied.join("cluster.toml")).unwrap(), "mine");
        assert_eq!(fs::read_dir(&occupied).unwrap().count(), 1);

        fs::create_dir(directory.path().join("empty")).unwrap();
        assert_eq!(create("empty").unwrap().len(), plan.machines.len());
        assert!(create("new").is_ok() && create("new").is_err());
    }

    #[test]
    fn a_broken_kubeconfig_is_set_aside() {
        let (directory, plan) = (tempfile::tempdir().unwrap(), crate::description::demo());
        let (key, cluster) = (directory.path().join("config.key"), directory.path().join("cluster"));
        fs::write(&key, trust::signing::new_keys(None).unwrap().secret).unwrap();
        let now = Timestamp::now();
        create(&plan, crate::examples::DEMO, &cluster, Some(&key), now).unwrap();
        fs::write(cluster.join(admin::KUBECONFIG), "users: [mine").unwrap();
        write_admin(&cluster, &plan, &directory::read_secrets(&cluster).unwrap(), now).unwrap();
        let kept = cluster.join(format!("admin.before-{}.kubeconfig", now.as_second()));
        assert_eq!(fs::read_to_string(kept).unwrap(), "users: [mine");
        assert!(fs::read_to_string(cluster.join(admin::KUBECONFIG)).unwrap().contains("client-key-data"));
    }
}
