//! Boots and removes the machines of a pool. The lab calls them `POOL-1`, `POOL-2` and so on.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use cluster::Plan;
use cluster::description::PlannedMachine;
use fleet::node::{ApiRequest, Site, Target, fan_out};
use ipnet::IpNet;
use lab::{DriverSpec, MachineOrder, MachineSpec};
use machine_config::families::{Ip as _, slaac_address};
use node_api::Verb;
use node_api::reply::Accepted;
use node_api::request::EndRequest;
use progress::{Amount, Outcome, Progress};

use crate::record::UpRecord;
use crate::{Lab, boot_log, cables, cloud, power, running, setup};

/// Each has a port of the switch, also while it is not in use.
const MACHINES_MAX: usize = 32;
/// More boots at once take so much CPU time from the control plane that it loses its leases.
const BOOTS_PER_CPU: usize = 2;
const POLL: Duration = Duration::from_millis(500);

/// The machines that a lab can add. Each pool has one more than its `max`, to try what happens then.
pub(crate) fn spares(plan: &Plan, reserved: &[IpAddr]) -> Result<Vec<PlannedMachine>> {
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

pub fn pool_of(spare: &MachineSpec) -> &str {
    spare.name.rsplit_once('-').unwrap_or_default().0
}

/// Boots one member, and waits until commands find it.
pub(crate) fn add_first(lab: &Lab, pool: &str, timeout: u64, progress: &Progress) -> Result<()> {
    resize(lab, pool, 1, Some(Duration::from_secs(timeout)), progress)?;
    let (cluster, started) = (UpRecord::read(&lab.dir)?.cluster, Instant::now());
    loop {
        let target = Target::load(&cluster, None, &[], &running::own_site(lab))?;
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
/// `wait` limits the boot of each new machine. Without it, all start at once.
pub fn resize(
    lab: &Lab,
    pool: &str,
    count: usize,
    wait: Option<Duration>,
    progress: &Progress,
) -> Result<(Vec<String>, usize, usize)> {
    let (Lab { name, dir, .. }, mut client) = (lab, lab.open()?);
    let mut spec = dir.read_spec()?;
    let all: Vec<MachineSpec> = spec.spares.iter().filter(|it| pool_of(it) == pool).cloned().collect();
    ensure!(!all.is_empty(), "the cluster of lab {name} had no [[pool]] named {pool} at slipway lab up");
    let Some((wanted, surplus)) = all.split_at_checked(count) else {
        bail!("lab {name} has room for {} machines in pool {pool}", all.len());
    };
    let leaving: Vec<&MachineSpec> = surplus.iter().filter(|it| spec.machines.contains(it)).collect();
    let cluster = UpRecord::read(dir)?.cluster;
    if matches!(spec.driver, DriverSpec::Uml {}) && !leaving.is_empty() {
        power_off(&cluster, &running::own_site(lab), &leaving)?;
    }
    power::stop_all(&mut client, &Vec::from_iter(leaving.iter().map(|it| it.name.as_str())))?;
    spec.machines.retain(|it| !surplus.contains(it));
    dir.write_spec(&spec)?;
    let new: Vec<&MachineSpec> = wanted.iter().filter(|it| !spec.machines.contains(it)).collect();
    let mut start = |machine: &MachineSpec| {
        cloud::offer_config(dir, &spec, machine, &cluster, pool)?;
        client.replace_disks(&machine.name)?;
        client.forward(SocketAddr::new(machine.address, node_api::PORT))?;
        spec.machines.push(machine.clone());
        dir.write_spec(&spec)?;
        client.order(&machine.name, MachineOrder::Start, None)?;
        Ok(())
    };
    match wait {
        None => new.iter().try_for_each(|machine| start(machine))?,
        Some(timeout) => boot_paced(lab, &new, start, timeout, progress)?,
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
    runtime.block_on(async { fan_out::send::<Accepted>(&target, &request).all().await });
    Ok(())
}

/// Starts the next machine whenever one is up.
fn boot_paced(
    lab: &Lab,
    machines: &[&MachineSpec],
    mut start: impl FnMut(&MachineSpec) -> Result<()>,
    timeout: Duration,
    progress: &Progress,
) -> Result<()> {
    let task = progress.task("boot", "members", Amount::Steps(machines.len() as u64));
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
        for (name, log) in lab.boot_logs()? {
            let Some(started) = booting.get(&name) else { continue };
            if log.up.is_some() {
                booting.remove(&name);
                task.advance(1);
                continue;
            }
            let state =
                format!("{name}: {}", log.problem.clone().unwrap_or_else(|| boot_log::services(&log)));
            ensure!(started.elapsed() < timeout, "not up after {} s: {state}", timeout.as_secs());
            first_late.get_or_insert(state);
        }
        task.message(&first_late.unwrap_or_default());
    }
    task.finish(Outcome::Done(String::new()));
    Ok(())
}
