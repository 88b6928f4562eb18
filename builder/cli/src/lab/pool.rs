//! `slipway lab pool`: boots and removes the machines of a pool. The lab calls them `POOL-1`, `POOL-2` and so on.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use cluster::Plan;
use cluster::description::PlannedMachine;
use fleet::node::{ApiRequest, CONNECT_TIMEOUT, Site, Target, fan_out};
use ipnet::IpNet;
use lab::{DriverSpec, LabDir, LabName, MachineOrder, MachineSpec};
use machine_config::families::{Ip as _, slaac_address};
use node_api::Verb;
use node_api::reply::Accepted;
use node_api::request::EndRequest;
use progress::{Amount, Outcome};
use serde_json::json;

use super::record::UpRecord;
use super::{MachineName, cables, cloud, find_lab, labs, machine, running, setup, status};
use crate::Context;

/// Each has a port of the switch, also while it is not in use.
const MACHINES_MAX: usize = 32;
/// More boots at once take so much CPU time from the control plane that it loses its leases.
const BOOTS_PER_CPU: usize = 2;
const POLL: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Pool name, with its lab if several run
    #[arg(value_name = "[LAB/]POOL")]
    pool: MachineName,
    /// Number of machines. Those above it shut down, and new ones get blank disks
    count: usize,
    /// Start all new machines at once and return, for example if they need approval. Default: boot two per CPU at a time
    #[arg(long)]
    no_wait: bool,
    /// Fail if a new machine is not up this long after its start
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    timeout: u64,
}

/// The machines that a lab can add. Each pool has one more than its `max`, to try what happens then.
pub(super) fn spares(plan: &Plan, reserved: &[IpAddr]) -> Result<Vec<PlannedMachine>> {
    let mut taken: BTreeSet<IpAddr> = plan.machines.iter().map(|machine| machine.address.first).collect();
    taken.extend(
        plan.network.machine_subnets().filter_map(|subnet| subnet.gateway).chain(reserved.iter().copied()),
    );
    let mut spares = Vec::new();
    for pool in &plan.pools {
        let first = plan.machines.len() + spares.len();
        let free = |(subnet, index): (&IpNet, usize)| match subnet {
            IpNet::V4(_) => subnet.hosts().find(|address| taken.insert(*address)),
            IpNet::V6(subnet) => Some(slaac_address(subnet.addr(), cables::default_mac(index, 0).0).into()),
        };
        let subnets = pool.subnets.iter().filter(|it| it.family() == plan.network.machines.first.family());
        let addresses = subnets.cycle().take(MACHINES_MAX.min(pool.max + 1)).zip(first..).filter_map(free);
        for (number, address) in (1..).zip(addresses) {
            spares.push(pool.machine(format!("{}-{number}", pool.name).parse()?, address.into()));
        }
    }
    Ok(spares)
}

pub(super) fn pool_of(spare: &MachineSpec) -> &str {
    spare.name.rsplit_once('-').unwrap_or_default().0
}

pub fn run(args: &Args, context: &Context) -> Result<()> {
    let (pool, (names, added, removed)) = (&args.pool.machine, resize(args, context)?);
    match context.json {
        true => println!("{}", json!({ "pool": pool, "machines": names })),
        false => println!("pool {pool}: {added} added, {removed} removed, {} in all", names.len()),
    }
    Ok(())
}

/// Boots one member, and waits until commands find it.
pub(super) fn add_first(lab: &LabName, pool: &str, timeout: u64, context: &Context) -> Result<()> {
    let name = MachineName { lab: Some(lab.clone()), machine: pool.to_owned() };
    resize(&Args { pool: name, count: 1, no_wait: false, timeout }, context)?;
    let (cluster, started) = (UpRecord::read(&labs()?.dir(lab))?.cluster, Instant::now());
    loop {
        let target = Target::load(&cluster, None, &[], &running::own_site(lab)?)?;
        if target
            .machines
            .iter()
            .any(|it| target.signed_for(&it.name).is_some_and(|own| own.as_str() == pool))
        {
            return Ok(());
        }
        ensure!(started.elapsed().as_secs() < timeout, "no control plane lists a member of the pool {pool}");
        thread::sleep(POLL);
    }
}

/// Returns the machines of the pool, and how many were added and removed.
fn resize(args: &Args, context: &Context) -> Result<(Vec<String>, usize, usize)> {
    let (labs, pool) = (labs()?, &args.pool.machine);
    let lab = find_lab(&labs, args.pool.lab.as_ref())?;
    let (dir, mut client) = (labs.dir(&lab), labs.open(&lab)?);
    let mut spec = dir.read_spec()?;
    let all: Vec<MachineSpec> = spec.spares.iter().filter(|it| pool_of(it) == pool).cloned().collect();
    ensure!(!all.is_empty(), "the cluster of lab {lab} had no [[pool]] named {pool} at slipway lab up");
    let Some((wanted, surplus)) = all.split_at_checked(args.count) else {
        bail!("lab {lab} has room for {} machines in pool {pool}", all.len());
    };
    let leaving: Vec<&MachineSpec> = surplus.iter().filter(|it| spec.machines.contains(it)).collect();
    let cluster = UpRecord::read(&dir)?.cluster;
    if matches!(spec.driver, DriverSpec::Uml {}) && !leaving.is_empty() {
        power_off(&cluster, &running::own_site(&lab)?, &leaving)?;
    }
    machine::stop_all(&mut client, &Vec::from_iter(leaving.iter().map(|it| it.name.as_str())))?;
    spec.machines.retain(|it| !surplus.contains(it));
    dir.write_spec(&spec)?;
    let new: Vec<&MachineSpec> = wanted.iter().filter(|it| !spec.machines.contains(it)).collect();
    let mut start = |machine: &MachineSpec| {
        cloud::offer_config(&dir, &spec, machine, &cluster, pool)?;
        client.replace_disks(&machine.name)?;
        client.forward(SocketAddr::new(machine.address, node_api::PORT))?;
        spec.machines.push(machine.clone());
        dir.write_spec(&spec)?;
        client.order(&machine.name, MachineOrder::Start, None)?;
        Ok(())
    };
    match args.no_wait {
        true => new.iter().try_for_each(|machine| start(machine))?,
        false => boot_paced(&dir, &new, start, Duration::from_secs(args.timeout), context)?,
    }
    Ok((wanted.iter().map(|machine| machine.name.clone()).collect(), new.len(), leaving.len()))
}

/// The power button of User-mode Linux is ctrl-alt-del, and a member that reboots does not sign off.
fn power_off(cluster: &Path, site: &Site, machines: &[&MachineSpec]) -> Result<()> {
    let mut target = Target::load(cluster, None, &[], site)?;
    target.machines.retain(|member| {
        machines.iter().any(|it| site.member_api((it.address, node_api::PORT).into()) == member.address)
    });
    let request = ApiRequest::new(Verb::Shutdown).with_body(&EndRequest::default())?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    // The button stops those that do not answer.
    runtime.block_on(async { fan_out::send::<Accepted>(&target, &request, CONNECT_TIMEOUT).all().await });
    Ok(())
}

/// Starts the next machine whenever one is up.
fn boot_paced(
    dir: &LabDir,
    machines: &[&MachineSpec],
    mut start: impl FnMut(&MachineSpec) -> Result<()>,
    timeout: Duration,
    context: &Context,
) -> Result<()> {
    let task = context.progress.task("boot", "members", Amount::Steps(machines.len() as u64));
    let at_once = BOOTS_PER_CPU * setup::host_cpus();
    let (mut waiting, mut booting) = (machines.iter(), BTreeMap::new());
    while waiting.len() + booting.len() > 0 {
        for machine in waiting.by_ref().take(at_once - booting.len()) {
            start(machine)?;
            booting.insert(&machine.name, Instant::now());
        }
        // Before, the console ends with the boot of the last machine with this name.
        thread::sleep(POLL);
        let mut first_late = None;
        for (name, log) in status::boot_logs(dir)? {
            let Some(started) = booting.get(&name) else { continue };
            if log.up.is_some() {
                booting.remove(&name);
                task.advance(1);
                continue;
            }
            let state = format!("{name}: {}", log.problem.clone().unwrap_or_else(|| status::services(&log)));
            ensure!(started.elapsed() < timeout, "not up after {} s: {state}", timeout.as_secs());
            first_late.get_or_insert(state);
        }
        task.message(&first_late.unwrap_or_default());
    }
    task.finish(Outcome::Done(String::new()));
    Ok(())
}
