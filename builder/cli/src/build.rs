//! `slipway build`: images of roles, kernels and tools for the host.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::ensure;
use cluster::description::KubernetesVersion;
use cluster::{Plan, directory, keys};
use images::build::{BuildContext, Options};
use images::cache::Policy;
use images::emit::{Medium, RoleImage, SecureBootKey, Signatures};
use images::lock::own;
use images::make::{Made, Order, make};
use images::profile::{ComponentName, Profiles};
use images::size::{Sizes, mib};
use lab_cluster::artifacts::OUT;
use lab_cluster::{Context as _, freshness};
use machine_config::Arch;
use serde_json::json;

use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Roles to build images for. Default with --cluster: all roles that the cluster uses
    #[arg(value_name = "ROLE", required_unless_present_any = ["components", "cluster"])]
    roles: Vec<String>,
    /// Also build this component, such as `kernel` (for machines), `kernel-um` (for labs without QEMU) or `kubectl`
    #[arg(long = "component", value_name = "NAME")]
    components: Vec<ComponentName>,
    /// Also create this kind of boot image for each role, for bare metal and VMs. Can be repeated
    #[arg(long = "artifact", value_name = "KIND", value_enum)]
    media: Vec<Medium>,
    #[command(flatten)]
    kubernetes: KubernetesArgs,
    /// Use the Kubernetes version, kernel arguments, extensions and lock file of the cluster in this directory
    #[arg(long, value_name = "DIR", env = "SLIPWAY_CLUSTER")]
    cluster: Option<PathBuf>,
    /// Architecture to build for: `x86-64` or `arm64`. Images for arm64 are written to OUT/ROLE-arm64. Default:
    /// x86-64, or all of the cluster's architectures if you give --cluster and no role
    #[arg(long)]
    arch: Option<Arch>,
    /// Compile faster at the cost of larger binaries, for development
    #[arg(long)]
    dev: bool,
    /// Key that signs updates. Default: ~/.config/slipway/keys/config.key
    #[arg(long, value_name = "FILE.key")]
    update_key: Option<PathBuf>,
    /// Output directory: images in OUT/ROLE, kernels in OUT/kernel, tools in OUT/tools
    #[arg(short, long, value_name = "DIR", default_value = OUT)]
    out: PathBuf,
    /// Public key that machines trust for their configs. Default: all public keys in `~/.config/slipway/keys`. A key
    /// pair is created there if none exists
    #[arg(long = "trust-key", value_name = "FILE.pub")]
    trust_keys: Vec<PathBuf>,
    /// Build images without trusted keys. Each machine then trusts the key that signed its first config
    #[arg(long, conflicts_with = "trust_keys")]
    trust_first: bool,
    /// Compile with empty compiler caches, to test reproducibility
    #[arg(long)]
    cold: bool,
}

#[derive(Debug, Default, clap::Args)]
pub(crate) struct KubernetesArgs {
    /// Minor version of Kubernetes in the images, such as `1.37`. Default: the cluster's `kubernetes-version`, or
    /// else the version in the profiles
    #[arg(long, value_name = "VERSION")]
    kubernetes: Option<String>,
    /// Use that version only for the control plane, which then emulates the previous minor version. Such an upgrade
    /// can be rolled back without losing data
    #[arg(long, requires = "kubernetes")]
    emulate: bool,
}

impl KubernetesArgs {
    /// Refuses options whose images would behave as another version than the cluster's.
    fn check(&self, plan: &Plan) -> anyhow::Result<()> {
        let Some((wanted, option)) = plan.kubernetes_version.zip(self.kubernetes.as_deref()) else {
            return Ok(());
        };
        let found = KubernetesVersion::of(option).map(|it| if self.emulate { it.previous() } else { it });
        let emulate = if self.emulate { " --emulate" } else { "" };
        ensure!(
            found == Some(wanted),
            "--kubernetes {option}{emulate} conflicts with kubernetes-version = \"{wanted}\" in cluster.toml: \
             remove the option, or edit the file"
        );
        Ok(())
    }
}

impl Args {
    /// Whether `slipway lab up` would build the same.
    fn is_plain(&self) -> bool {
        let has_settings = self.kubernetes.kubernetes.is_some()
            || self.cluster.is_some()
            || self.dev
            || self.arch == Some(Arch::Arm64);
        let has_own_keys = self.trust_first || !self.trust_keys.is_empty();
        !has_settings && !has_own_keys && self.media.is_empty() && self.out == Path::new(OUT)
    }
}

pub fn run(args: Args, context: &Context) -> anyhow::Result<()> {
    if let Some(cluster) = &args.cluster {
        args.kubernetes.check(&directory::read_plan(cluster, &context.catalog()?)?)?;
    }
    let mut images = BTreeMap::from([(args.arch.unwrap_or_default(), args.roles.clone())]);
    if let Some(cluster) =
        args.cluster.as_deref().filter(|_| args.roles.is_empty() && args.components.is_empty())
    {
        images = roles_of(&directory::read_plan(cluster, &context.catalog()?)?);
        if let Some(only) = args.arch {
            images.retain(|arch, _| *arch == only);
            ensure!(!images.is_empty(), "no machine of {} has arch = \"{only}\"", cluster.display());
        }
    }
    let has_keys = images.values().any(|roles| !roles.is_empty()) && !args.trust_first;
    if has_keys && args.trust_keys.is_empty() {
        crate::keys::create_first(context)?;
    }
    // Before the build, during which the user may edit files.
    let inputs = args.is_plain().then(|| context.inputs()).transpose()?;
    let order = Order {
        trusted: if has_keys { keys::trusted(&args.trust_keys)? } else { Vec::new() },
        // Now, because it may ask for a passphrase.
        signer: match args.media.contains(&Medium::Update) {
            true => Some(Arc::new(keys::load_signing_key(args.update_key.as_deref())?)),
            false => None,
        },
        signatures: signatures()?,
        roles: args.roles,
        components: args.components,
        media: args.media,
        out: args.out,
    };
    for (arch, roles) in images {
        let order = Order { roles, ..order.clone() };
        let mut build = prepare(args.cluster.as_deref(), &args.kubernetes, arch, context)?;
        if args.cold {
            build.options = Options { cold: true, cache: Policy::Never, ..build.options };
        }
        if args.dev {
            build.profiles.compile_for_development();
        }
        if inputs.is_none() && arch == Arch::X86_64 {
            freshness::forget(&order)?;
        }
        make(&Arc::new(build), &order, &|made| report(made, context))?;
    }
    inputs.map_or(Ok(()), |inputs| freshness::record(&order, &inputs))
}

/// Prepares a build with the version of Kubernetes, settings and lock of a cluster. `options` override its version.
pub(crate) fn prepare(
    cluster: Option<&Path>,
    options: &KubernetesArgs,
    arch: Arch,
    context: &Context,
) -> anyhow::Result<BuildContext> {
    let mut build = context.build()?;
    let plan = cluster.map(|cluster| directory::read_plan(cluster, &context.catalog()?)).transpose()?;
    match (&options.kubernetes, &plan) {
        (Some(minor), _) if options.emulate => build.profiles.emulate_before(minor)?,
        (Some(minor), _) => build.profiles.use_kubernetes(minor)?,
        (None, Some(plan @ Plan { kubernetes_version: Some(version), .. })) => {
            plan.check_buildable(&context.catalog()?)?;
            build.profiles.use_kubernetes(&version.to_string())?;
        }
        (None, _) => {}
    }
    plan.map_or(Ok(()), |plan| add_settings(&mut build.profiles, &plan))?;
    build.profiles.use_arch(arch)?;
    cluster.map_or(Ok(()), |cluster| use_lock(&mut build, cluster))?;
    Ok(build)
}

pub fn use_lock(build: &mut BuildContext, cluster: &Path) -> anyhow::Result<()> {
    own::apply(build, cluster)?;
    match unlocked(build) {
        Some(_) if build.profiles.arch == Arch::Arm64 => anyhow::bail!(
            "the lock lacks packages for arm64: give a machine arch = \"arm64\", and run slipway lock --cluster {}",
            cluster.display()
        ),
        Some(name) => {
            anyhow::bail!("{name} is new or has changed: run slipway lock --cluster {}", cluster.display())
        }
        None => Ok(()),
    }
}

/// An extension's component that the lock lacks.
pub fn unlocked(build: &BuildContext) -> Option<&ComponentName> {
    let is_unlocked = |component| build.lock.component_packages(component).is_err();
    build.profiles.optional_components().find(|name| build.profiles.component(name).is_ok_and(is_unlocked))
}

pub fn add_settings(profiles: &mut Profiles, plan: &Plan) -> anyhow::Result<()> {
    profiles.roles.values_mut().for_each(|role| role.add_system(&plan.system));
    plan.extensions.own.iter().try_for_each(|extension| profiles.define(extension))?;
    plan.extensions.all().for_each(|extension| profiles.extend_roles(extension));
    Ok(())
}

pub fn roles_of(plan: &Plan) -> BTreeMap<Arch, Vec<String>> {
    let mut roles = BTreeMap::<_, Vec<_>>::new();
    for (arch, role) in BTreeSet::from_iter(plan.recipients().map(|it| (it.arch, it.role.to_string()))) {
        roles.entry(arch).or_default().push(role);
    }
    roles
}

/// Signs with the Secure Boot key, if there is one.
pub fn signatures() -> anyhow::Result<Signatures> {
    let key = SecureBootKey::in_directory(&keys::default_directory()?);
    Ok(if key.exists() { Signatures::Key(key) } else { Signatures::None })
}

fn report(made: Made<'_>, context: &Context) {
    match made {
        Made::Components(built) if context.json => {
            let directories: BTreeMap<_, _> =
                built.iter().map(|(name, result)| (name.as_str(), &result.directory)).collect();
            println!("{}", json!({"event": "components", "directories": directories}));
        }
        Made::Components(_) => {}
        Made::Component { name, built, files } if context.json => println!(
            "{}",
            json!({"event": "built", "name": name, "directory": built.directory, "files": files})
        ),
        Made::Component { built, files: [], .. } => println!("{}", built.directory.display()),
        Made::Component { files, .. } => list(files),
        Made::Image { directory, image, media } => {
            report_image(directory, image, context);
            if !context.json {
                list(media);
            } else if !media.is_empty() {
                println!("{}", json!({"event": "media", "role": image.artifacts.role, "files": media}));
            }
        }
    }
}

fn list(files: &[PathBuf]) {
    files.iter().for_each(|file| println!("{}", file.display()));
}

fn report_image(directory: &Path, image: &RoleImage, context: &Context) {
    let RoleImage { artifacts, sizes, from_store, .. } = image;
    if context.json {
        println!(
            "{}",
            json!({
                "event": "image", "role": artifacts.role, "version": artifacts.version,
                "root-hash": artifacts.root_hash, "directory": directory, "sizes": sizes,
                "from-store": from_store,
            })
        );
    } else if *from_store && context.verbose == 0 {
        println!("{}: version {}, unchanged", directory.display(), artifacts.version);
    } else {
        println!("{}: version {}\n{}\n", directory.display(), artifacts.version, table(sizes));
    }
}

pub fn table(sizes: &Sizes) -> String {
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    table.set_header(["component", "files", "installed", "in the slot"]);
    for share in &sizes.components {
        table.add_row([
            share.component.clone(),
            share.files.to_string(),
            mib(share.installed),
            mib(share.compressed),
        ]);
    }
    table.add_row([
        "(inodes, indexes, hash tree)".to_owned(),
        String::new(),
        String::new(),
        mib(sizes.overhead),
    ]);
    table.add_row([
        format!("slot image of {}, budget {}", sizes.role, mib(sizes.budget)),
        String::new(),
        mib(sizes.installed),
        mib(sizes.slot),
    ]);
    for column in table.column_iter_mut().skip(1) {
        column.set_cell_alignment(comfy_table::CellAlignment::Right);
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builds_for_a_cluster_get_its_version_of_kubernetes() {
        let directory = tempfile::tempdir().unwrap();
        let text = format!("kubernetes-version = '1.37'\n{}", cluster::examples::DEMO);
        std::fs::write(directory.path().join("cluster.toml"), text).unwrap();
        let mut context =
            <crate::Cli as clap::Parser>::parse_from(["slipway", "fetch", "--no-cache"]).context();
        context.store = Some(directory.path().join("store"));
        for (option, node) in [(None, "kubernetes-node-1.37"), (Some("1.36"), "kubernetes-node")] {
            let options = KubernetesArgs { kubernetes: option.map(str::to_owned), emulate: false };
            let build = prepare(Some(directory.path()), &options, Arch::X86_64, &context).unwrap();
            assert!(build.profiles.roles["worker"].components.contains(&node.parse().unwrap()));
        }
    }

    #[test]
    fn options_must_lead_to_the_version_of_the_description() {
        let text = format!("kubernetes-version = '1.36'\n{}", cluster::examples::DEMO);
        let plan = cluster::examples::plan(&text).unwrap();
        let fits = |minor: &str, emulate| {
            KubernetesArgs { kubernetes: Some(minor.into()), emulate }.check(&plan).is_ok()
        };
        assert!(fits("1.36", false) && fits("1.37", true));
        assert!(!fits("1.37", false) && !fits("1.36", true));
    }
}
