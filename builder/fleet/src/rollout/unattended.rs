//! The reasons to refuse an unattended upgrade.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use node_api::Verb;
use node_api::reply::Upgrade;
use semver::Version;

use super::fleet::Fleet;
use super::machine::{Machine, System};
use super::systems::{self, Systems};
use super::{failed, lock};
use crate::node::{ApiRequest, fan_out};

pub(super) async fn check(fleet: &Fleet, systems: &Systems) -> Result<()> {
    let api = fleet.api.as_ref().context("it needs the Kubernetes API")?;
    let mut failed = failed::of_lease(&api.read(lock::PATH).await?);
    let replies = fan_out::send::<Upgrade>(&fleet.target, &ApiRequest::new(Verb::Upgrade)).all().await;
    let mut found = Vec::new();
    for (machine, reply) in replies {
        match reply {
            Ok(upgrade) => failed.extend(failed::of_machine(&upgrade).map(str::to_owned)),
            Err(_) => found.push(format!("{} does not tell how its last upgrade ended", machine.name)),
        }
    }
    found.extend(objections(&fleet.observe(None).await?, systems, &failed));
    let unready = api.nodes().await?.into_iter().filter(|node| !node.is_ready());
    found.extend(unready.map(|node| format!("the Node {} is not Ready", node.metadata.name)));
    ensure!(found.is_empty(), "this upgrade needs an operator, and no --window:\n  {}", found.join("\n  "));
    Ok(())
}

fn objections(machines: &[Machine], systems: &Systems, failed: &[String]) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for machine in machines {
        match (&machine.system, systems.get(&machine.image)) {
            (Err(why), _) => drop(found.insert(format!("{} is not healthy ({why})", machine.name))),
            (Ok(from), Some(to)) if systems::is_pending(machine, systems) => {
                if failed.contains(&to.version) {
                    let hint = "slipway upgrade --status has the reason";
                    found.insert(format!(
                        "version {} has failed or was rolled back before: {hint}",
                        to.version
                    ));
                }
                found.extend(new_minors(from, to));
            }
            _ => {}
        }
    }
    found
}

fn new_minors(from: &System, to: &System) -> Vec<String> {
    let versions = |system: &System| {
        [system.version.parse::<Version>().ok(), system.kubernetes.clone(), system.etcd.clone()]
    };
    let minor = |version: Version| format!("{}.{}", version.major, version.minor);
    let change = |(name, (from, to)): (&str, (Option<Version>, Option<Version>))| {
        let (from, to) = (minor(from?), minor(to?));
        (from != to).then(|| format!("{name} would go from {from} to {to}"))
    };
    let pairs = versions(from).into_iter().zip(versions(to));
    ["Slipway", "Kubernetes", "etcd"].into_iter().zip(pairs).filter_map(change).collect()
}

#[cfg(test)]
mod tests {
    use machine_config::Part;

    use super::super::systems::tests::{machine, system};
    use super::*;

    #[test]
    fn only_patch_releases_reach_a_healthy_cluster_that_has_not_failed_with_them() {
        let mut machines =
            ["w1", "w2"].map(|name| machine(name, &[Part::Worker], system(1, "1.36.8", "3.6.17")));
        let found = |machines: &[Machine], to: System, failed: &[&str]| {
            let failed: Vec<String> = failed.iter().map(ToString::to_string).collect();
            Vec::from_iter(objections(machines, &Systems::from([("w".to_owned(), to)]), &failed)).join("; ")
        };
        let patch = system(2, "1.36.9", "3.6.18");
        assert_eq!(found(&machines, patch.clone(), &["0.1.0+1", "0.1.0+7"]), "");
        assert!(found(&machines, patch.clone(), &["0.1.0+2"]).starts_with("version 0.1.0+2 has failed"));
        let minor = System { version: "0.2.0+2".to_owned(), ..system(2, "1.37.0", "3.7.0") };
        assert_eq!(found(&machines, minor, &[]).matches("would go").count(), 3);
        machines[1].system = Err("no answer".to_owned());
        assert_eq!(found(&machines, patch, &[]), "w2 is not healthy (no answer)");
    }
}
