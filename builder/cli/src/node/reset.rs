//! `slipway reset`: returns a machine to the state before its first config.

use anyhow::{Context as _, Result, bail};
use fleet::node::{ApiRequest, Connection, Machine, Target};
use images::profile::Roles;
use machine_config::Part;
use node_api::Verb;
use node_api::reply::Accepted;
use node_api::request::ResetRequest;
use serde_json::json;

use super::confirm::confirm;
use super::target_args::OneArgs;
use super::{print, runtime};
use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    target: OneArgs,
    /// Keep the data in /var, such as images, logs and local volumes. The data of etcd is always removed
    #[arg(long)]
    keep_data: bool,
    /// Shut down afterwards, instead of waiting for a config
    #[arg(long)]
    power_off: bool,
    /// Reset the machine even if it is an etcd member, or the last working control plane or load balancer
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    let selected = args.target.target()?;
    let target = selected.load()?;
    let machine = target.machines.first().context("no machine is selected")?;
    let name = &machine.name;
    let objection = objection(machine, &selected.load_all()?, &context.catalog()?.roles);
    if let Some(why) = objection.filter(|_| !args.force) {
        bail!("{name} was not reset: {why}");
    }
    if !args.force {
        runtime()?.block_on(selected.fleet(context)?.refuse_needed(&selected.names()))?;
    }
    confirm(&loss(name, args.keep_data), args.yes)?;
    let request = ResetRequest { keep_data: args.keep_data, power_off: args.power_off };
    runtime()?.block_on(async {
        let mut connection = Connection::open(&target, machine).await?;
        let request = ApiRequest::new(Verb::ResetMachine).with_body(&request)?;
        connection.document::<Accepted>(&request).await.with_context(|| format!("resetting {name}"))
    })?;
    if context.json {
        return print::json(json!({ "machine": name, "outcome": "reset" }));
    }
    let next = if args.power_off { "shuts down" } else { "waits for a config" };
    print::line(format_args!("{name}: reboots, removes its data and {next}"))
}

/// Why the cluster needs the machine.
fn objection(machine: &Machine, cluster: &Target, roles: &Roles) -> Option<String> {
    let has =
        |machine: &Machine, part| roles.get(&machine.role).is_some_and(|role| role.parts.contains(&part));
    let remove = "remove it from cluster.toml and run slipway cluster apply --reset, or insist with --force";
    if has(machine, Part::Etcd) {
        return Some(format!("it is a member of etcd, whose quorum could be lost: {remove}"));
    }
    let others = cluster.machines.iter().filter(|other| other.name != machine.name);
    let is_last =
        has(machine, Part::ControlPlane) && !others.into_iter().any(|other| has(other, Part::ControlPlane));
    is_last.then(|| "it is the cluster's only control plane: insist with --force".to_owned())
}

fn loss(machine: &str, keep_data: bool) -> String {
    let data = match keep_data {
        true => "the data of etcd",
        false => "all data in /var: containers, images, logs, local volumes and etcd",
    };
    format!(
        "{machine} reboots and loses its config, certificates and identities, and {data}. Other disks stay untouched."
    )
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn etcd_members_and_the_last_control_plane_are_reset_only_on_demand() {
        let machine = |name: &str, role: &str| Machine {
            name: name.to_owned(),
            role: role.to_owned(),
            address: Ok("127.0.0.1:7443".parse().unwrap()),
        };
        let roles = images::profile::role::shipped().unwrap();
        let tls =
            rustls::ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_root_certificates(rustls::RootCertStore::empty())
                .with_no_client_auth();
        let mut cluster = Target {
            contact: None,
            pools: None,
            connect_timeout: fleet::node::CONNECT_TIMEOUT,
            cluster: "demo".to_owned(),
            machines: vec![machine("e1", "etcd"), machine("cp1", "control-plane"), machine("w1", "worker")],
            tls: Arc::new(tls),
        };
        let why = |cluster: &Target, n: usize| objection(&cluster.machines[n], cluster, &roles);
        assert!(why(&cluster, 0).unwrap().contains("member of etcd"));
        assert!(why(&cluster, 1).unwrap().contains("only control plane"));
        assert_eq!(why(&cluster, 2), None);
        cluster.machines.push(machine("cp2", "control-plane"));
        assert_eq!(why(&cluster, 1), None);
    }
}
