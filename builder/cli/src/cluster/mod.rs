//! `slipway cluster`: creates, changes and renews clusters and their credentials.

mod apply;
mod directory_arg;
mod encrypt;
mod enrol;
mod example;
mod kubeconfig;
mod moving;
mod rehearse;
mod renew;
mod rotate;

use std::cell::RefCell;
use std::path::{Path, PathBuf};

use ::node_api::Role;
use anyhow::{Context as _, Result, anyhow, bail};
use cluster::admin::{self, User};
use cluster::copy::Described;
use cluster::create::{certificate_path, create, write_client};
use cluster::description::PlannedMachine;
use cluster::node_api::{self, NodeApi};
use cluster::private_file::{self, Readers};
use cluster::{Plan, directory, files, git};
use fleet::changes::{Cluster, Signer, Surroundings};
use jiff::Timestamp;
use lab_cluster::place::{NoLab, Place};
use lab_cluster::running;
use machine_config::MachineName;
use serde_json::{Value, json};

use self::directory_arg::DirectoryArg;
use crate::Context;
use crate::lab::target::{announce, marked};
use crate::node::{operator, runtime};

/// Create clusters and their credentials
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    /// Write an example cluster description, or list the examples
    Example(example::Args),
    /// Create secrets, an admin kubeconfig and a signed config for each machine
    New(New),
    /// Apply an edited cluster.toml to the running machines
    Apply(apply::Args),
    /// Move machines to the new addresses in cluster.toml, keeping their Nodes, volumes and etcd members
    Move(moving::Args),
    /// Renew all configs, the administrator's certificates and the nodes' join tokens
    Renew(renew::Args),
    /// Replace a secret while the cluster keeps running
    Rotate(rotate::Args),
    /// Print a new kubeconfig for an administrator or another user
    Kubeconfig(kubeconfig::Args),
    /// Create a client certificate for the node API
    Client(Client),
    /// Encrypt the cluster's secrets with the operators' age keys, so that the directory can be committed to git
    Encrypt(encrypt::Args),
    /// Recreate the machine configs and your credentials after cloning or pulling an encrypted cluster directory
    Unpack(encrypt::UnpackArgs),
}

/// The cluster and the key of verbs that change it.
#[derive(Debug, clap::Args)]
struct ClusterArgs {
    #[command(flatten)]
    directory: DirectoryArg,
    /// Signing key. Default: ~/.config/slipway/keys/config.key
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    #[command(flatten)]
    no_lab: NoLab,
}

impl ClusterArgs {
    /// A lab's copy gets the edits of the named directory.
    fn place(&self, context: &Context) -> Result<Place> {
        let place = Place::of_directory(self.directory.path()?, self.no_lab).inspect(announce)?;
        if let Some(original) = &place.original {
            Described::read(original, &context.catalog()?)?.write(&place.directory)?;
        }
        Ok(place)
    }
}

#[derive(Debug, clap::Args)]
struct New {
    /// Cluster description in TOML. See docs/reference/cluster.md for all keys
    plan: PathBuf,
    /// Only check the description
    #[arg(long)]
    dry_run: bool,
    /// Directory to create. Default: the cluster's name
    #[arg(short, long, value_name = "DIR")]
    output: Option<PathBuf>,
    /// Signing key. Default: ~/.config/slipway/keys/config.key
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
struct Client {
    /// Name of the person or program; also the common name of the certificate
    name: String,
    /// Cluster directory
    #[arg(long, value_name = "DIR", env = "SLIPWAY_CLUSTER")]
    cluster: PathBuf,
    /// Permissions of the client: reader, upgrader, operator or admin
    #[arg(long)]
    role: Role,
    /// Lifetime of the certificate in days. Default: the same as for the administrator
    #[arg(long)]
    days: Option<u32>,
    /// Write `node-api/` into this directory. Default: the cluster's directory
    #[arg(short, long, value_name = "DIR")]
    output: Option<PathBuf>,
}

pub fn run(args: Args, context: &Context) -> Result<()> {
    match args.verb {
        Verb::Example(args) => example::run(&args, context),
        Verb::New(args) => new(args, context),
        Verb::Apply(args) => apply::run(&args, context),
        Verb::Move(args) => moving::run(&args, context),
        Verb::Renew(args) => renew::run(&args, context),
        Verb::Rotate(args) => rotate::run(&args, context),
        Verb::Kubeconfig(args) => kubeconfig::run(&args, context),
        Verb::Client(args) => client(&args, context),
        Verb::Encrypt(args) => encrypt::run(&args, context),
        Verb::Unpack(args) => encrypt::unpack(&args, context),
    }
}

/// Runs a change of a cluster, and prints what happens on each machine.
fn change(
    args: &ClusterArgs,
    signer: Signer,
    context: &Context,
    run: impl AsyncFnOnce(&mut Cluster<'_>) -> Result<()>,
) -> Result<()> {
    change_at(&args.place(context)?, args.key.as_deref(), signer, context, run)
}

fn change_at(
    place: &Place,
    key: Option<&Path>,
    signer: Signer,
    context: &Context,
    run: impl AsyncFnOnce(&mut Cluster<'_>) -> Result<()>,
) -> Result<()> {
    let outcomes = RefCell::new(Vec::new());
    let report = |machine: &str, outcome: Result<String>| match (
        outcome.map_err(|error| format!("{error:#}")),
        context.json,
    ) {
        (Ok(text), true) => outcomes.borrow_mut().push(json!({ "machine": machine, "outcome": text })),
        (Err(text), true) => outcomes.borrow_mut().push(json!({ "machine": machine, "error": text })),
        (Ok(text) | Err(text), false) => println!("{machine}: {text}"),
    };
    let around = Surroundings {
        site: &place.site,
        catalog: &context.catalog()?,
        operator: &operator()?,
        progress: &context.progress,
        report: &report,
    };
    let mut cluster = Cluster::load(&place.directory, key, signer, around)?;
    let before = git::digest(&place.directory).ok();
    let outcome = runtime()?.block_on(run(&mut cluster));
    if git::digest(&place.directory).ok() != before && place.original.is_none() {
        context.progress.note(&format!("commit and push {} now", place.directory.display()));
    }
    let outcomes = outcomes.take();
    if !outcomes.is_empty() {
        println!("{}", marked(Value::Array(outcomes)));
    }
    // The administrator may have new credentials, also after a failure.
    outcome.and(running::update_kubeconfig(&place.directory))
}

fn new(args: New, context: &Context) -> Result<()> {
    let text = cluster::text::read(&args.plan)?;
    let mut plan = Plan::parse(&text, &context.catalog()?)
        .map_err(|error| anyhow!("{}", error.in_file(&args.plan)))
        .context("checking the cluster's description")?;
    plan.check_buildable(&context.catalog()?)?;
    files::read(args.plan.parent().unwrap_or(Path::new("")), &mut plan)?;
    plan.hints().iter().for_each(|hint| context.progress.note(hint));
    if args.dry_run {
        return print_plan(&plan, context);
    }
    let directory = args.output.unwrap_or_else(|| PathBuf::from(plan.name.as_str()));
    let configs = create(&plan, &text, &directory, args.key.as_deref(), Timestamp::now())?;
    if context.json {
        println!("{}", json!({ "directory": directory, "machines": configs }));
        return Ok(());
    }
    let width = address_width(&plan);
    for (machine, path) in plan.recipients().zip(&configs) {
        println!(
            "{:<16} {:<14} {:<width$} {}",
            machine.name.as_str(),
            machine.role.as_str(),
            plan.place_of(&machine),
            path.display()
        );
    }
    println!("secrets:    {} (keep it: later changes need it)", directory.join("secrets.toml").display());
    println!("kubeconfig: {}", directory.join("admin.kubeconfig").display());
    println!("node API:   {}", directory.join(node_api::DIRECTORY).display());
    println!("next: slipway lab up --cluster {}", directory.display());
    Ok(())
}

/// Prints what a description means, without its secrets.
fn print_plan(plan: &Plan, context: &Context) -> Result<()> {
    let machine = |machine: PlannedMachine| {
        let disk = machine.disk.as_ref().map_or_else(String::new, |disk| format!("disk with {disk}"));
        [machine.name.to_string(), machine.role.to_string(), plan.place_of(&machine), disk]
    };
    let machines = plan.recipients().map(machine);
    if context.json {
        let machines: Vec<_> = machines
            .map(|[name, role, address, disk]| {
                json!({ "name": name, "role": role, "address": address, "disk": disk })
            })
            .collect();
        let network = &plan.network;
        let addresses = network.time_server_addresses().iter().map(ToString::to_string).collect();
        let time_servers = [addresses, network.time_server_names()].concat();
        let plan = json!({ "cluster": plan.name, "endpoint": plan.endpoint.url(), "machines": machines,
            "gateway": network.gateway, "resolvers": network.resolvers, "pods": network.pods,
            "time-servers": time_servers,
            "services": network.services, "domain": network.domain });
        println!("{plan}");
        return Ok(());
    }
    let width = address_width(plan);
    for [name, role, address, disk] in machines {
        println!("{name:<16} {role:<14} {address:<width$} {disk}");
    }
    println!("endpoint:   {}", plan.endpoint.url());
    Ok(())
}

fn client(args: &Client, context: &Context) -> Result<()> {
    // The name becomes part of a path, so it has to be a label.
    let name: MachineName = args.name.parse().context("reading the client's name")?;
    let plan = directory::read_plan(&args.cluster, &context.catalog()?)?;
    let secrets = directory::read_secrets(&args.cluster)?;
    let directory = args.output.as_ref().unwrap_or(&args.cluster);
    let files = directory.join(node_api::DIRECTORY);
    if certificate_path(directory, name.as_str()).exists() {
        bail!("{} already has a certificate for {name}", files.display());
    }
    let days = args.days.unwrap_or(plan.lifetimes.admin_days);
    let issued = NodeApi::load(&secrets)?.client(name.as_str(), args.role, days, Timestamp::now())?;
    if args.role == Role::Upgrader {
        git::ignore_directory(&files)?;
        let kubeconfig =
            admin::kubeconfig(&plan, &secrets, &User::upgrader(name.as_str()), days, Timestamp::now())?;
        private_file::write(
            &node_api::kubeconfig_path(directory, name.as_str()),
            kubeconfig.as_bytes(),
            Readers::Owner,
        )?;
    }
    write_client(directory, &plan, &secrets, name.as_str(), &issued)?;
    if context.json {
        let client = json!({ "directory": files, "identity": name, "role": args.role, "days": days });
        println!("{client}");
    } else {
        let directory = directory.display();
        println!(
            "{name} is {} for {days} days: slipway status --cluster {directory} --identity {name}",
            args.role
        );
    }
    Ok(())
}

fn address_width(plan: &Plan) -> usize {
    plan.recipients().map(|machine| plan.place_of(&machine).len()).fold("255.255.255.255".len(), usize::max)
}
