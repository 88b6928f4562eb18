//! Restores a snapshot on a throwaway cluster, and reads all its objects.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use cluster::Plan;
use ipnet::IpNet;
use machine_config::Part;
use machine_config::encryption::EncryptionKeys;
use machine_config::families::{Dual, Family, Ip as _, nth_address};
use node_api::Verb;
use progress::{Amount, Outcome};
use serde::{Deserialize, Serialize};

use super::{Backup, Recovery};
use crate::kubernetes::Kubernetes;

/// They would change the objects before they are read, or start pods.
const WRITERS: [&str; 4] = ["kubelet", "kube-scheduler", "kube-controller-manager", "cluster"];
/// Subnets for the machines. Those of pods and Services cover two at most.
const SUBNETS: [[u8; 3]; 3] = [[10, 77, 0], [172, 30, 77], [192, 168, 77]];

/// The objects of a snapshot.
#[derive(Debug, Default, Serialize)]
pub struct Contents {
    /// Their number by resource, such as `deployments.apps`.
    pub objects: BTreeMap<String, usize>,
    /// Custom resources that only a webhook in a pod can convert.
    pub unread: Vec<String>,
}

#[derive(Deserialize)]
struct Groups {
    groups: Vec<Group>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Group {
    name: String,
    preferred_version: Version,
}

#[derive(Deserialize)]
struct Version {
    version: String,
}

#[derive(Deserialize)]
struct Resources {
    resources: Vec<Resource>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Resource {
    name: String,
    /// Absent if etcd does not store the resource.
    storage_version_hash: Option<String>,
}

/// The description of a cluster of two machines that can serve the objects of `real`.
pub fn description(real: &Plan) -> Result<String> {
    let (pods, services, domain) = (real.network.pods, real.network.services, &real.network.domain);
    let free = |family| {
        let candidates = SUBNETS.map(|[a, b, c]| match family {
            Family::V4 => IpNet::new_assert([a, b, c, 0].into(), 24),
            Family::V6 => IpNet::new_assert([0xfd00_u16, a.into(), b.into(), 0, 0, 0, 0, 0].into(), 64),
        });
        candidates.into_iter().find(|it| {
            pods.iter().chain(services.iter()).all(|used| !used.contains(it) && !it.contains(&used))
        })
    };
    let subnets: Option<Vec<IpNet>> = pods.iter().map(|it| free(it.family())).collect();
    let subnets = subnets.and_then(|it| Dual::from_list(&it).ok()).context("finding a subnet for the lab")?;
    let [etcd, api] = [11, 12].map(|n| subnets.map(|subnet| nth_address(subnet, n)).joined());
    let gateway = nth_address(subnets.first, 1);
    let [machines, pods, services] = [subnets, pods, services].map(Dual::joined);
    let version =
        real.kubernetes_version.map(|it| format!("kubernetes-version = '{it}'")).unwrap_or_default();
    Ok(format!(
        r#"name = "etcd-verify"
{version}
etcd = {{ quota = "8 GiB" }}
machine = [
    {{ name = "verify-etcd", role = "etcd", address = "{etcd}" }},
    {{ name = "verify-api", role = "control-plane", address = "{api}" }},
]

[network]
machines = "{machines}"
gateway = "{gateway}"
resolvers = ["{gateway}"]
time-servers = ["{gateway}"]
pods = "{pods}"
services = "{services}"
domain = "{domain}"
"#
    ))
}

impl Recovery<'_> {
    /// Only for the cluster of [`description`], because it stops the controllers.
    pub async fn drill(&self, backup: Backup, keys: &EncryptionKeys) -> Result<Contents> {
        let checked = self.check(backup, Some(keys)).await?;
        let api = self.fleet.api.as_ref().context("the lab has no Kubernetes API")?;
        let planes = self.fleet.with_parts(&[Part::ControlPlane]);
        for service in WRITERS {
            self.order(&planes, Verb::Stop, service).await?;
        }
        self.upload(&checked.backup).await?;
        self.replace_data().await?;
        let task = self.fleet.progress.task("read", "all objects", Amount::Unknown);
        let hint =
            "the API server cannot read the snapshot: is it of this cluster, and not of a newer Kubernetes?";
        self.restart_api().await.context(hint)?;
        let contents = read_all(api).await?;
        ensure!(contents.objects.contains_key("namespaces"), "the snapshot has no objects of Kubernetes");
        task.finish(Outcome::Done(String::new()));
        Ok(contents)
    }
}

async fn read_all(api: &Kubernetes) -> Result<Contents> {
    let Groups { groups } = api.read("/apis").await?;
    let core = Group { name: String::new(), preferred_version: Version { version: "v1".to_owned() } };
    let mut contents = Contents::default();
    for Group { name: group, preferred_version: Version { version } } in [core].into_iter().chain(groups) {
        // A pod serves this group, as that of metrics.
        let service =
            api.get(&format!("/apis/apiregistration.k8s.io/v1/apiservices/{version}.{group}")).await;
        if service.is_ok_and(|service| service["spec"]["service"].is_object()) {
            continue;
        }
        let path =
            if group.is_empty() { format!("/api/{version}") } else { format!("/apis/{group}/{version}") };
        let Resources { resources } = api.read(&path).await?;
        for Resource { name, .. } in resources.into_iter().filter(|it| it.storage_version_hash.is_some()) {
            let full = format!("{name}.{group}").trim_end_matches('.').to_owned();
            if needs_webhook(api, &full).await {
                contents.unread.push(full);
                continue;
            }
            let count =
                api.count(&format!("{path}/{name}")).await.with_context(|| format!("reading {full}"))?;
            contents.objects.extend((count > 0).then_some((full, count)));
        }
    }
    Ok(contents)
}

async fn needs_webhook(api: &Kubernetes, resource: &str) -> bool {
    let definition =
        api.get(&format!("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{resource}")).await;
    definition.is_ok_and(|definition| definition["spec"]["conversion"]["strategy"] == "Webhook")
}

#[cfg(test)]
mod tests {
    use cluster::examples;

    use super::*;

    #[test]
    fn the_labs_machines_avoid_the_subnets_of_the_real_cluster() {
        let mut real = examples::plan(examples::DEMO).unwrap();
        real.network.pods = "10.64.0.0/10".parse().unwrap();
        real.network.services = "172.30.0.0/16".parse().unwrap();
        let lab = examples::plan(&description(&real).unwrap()).unwrap();
        assert_eq!(lab.network.machines.joined(), "192.168.77.0/24");
        assert_eq!(lab.network.services, real.network.services);
    }

    #[test]
    fn the_lab_has_the_kubernetes_version_of_the_cluster() {
        let real = examples::plan(&format!("kubernetes-version = '1.37'\n{}", examples::DEMO)).unwrap();
        let lab = examples::plan(&description(&real).unwrap()).unwrap();
        assert_eq!(lab.kubernetes_version.unwrap().to_string(), "1.37");
    }
}
