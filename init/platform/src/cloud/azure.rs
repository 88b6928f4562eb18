//! Azure's metadata, and the report without which it counts the creation of a VM as failed.

use hyper::Method;
use serde::Deserialize;

use super::{Instance, Metadata, Server};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Compute {
    name: String,
    location: String,
    /// Empty in regions without zones.
    zone: String,
    platform_fault_domain: String,
    resource_id: String,
    vm_size: String,
    user_data: Option<String>,
}

pub(super) async fn read(server: &Server) -> Metadata {
    report_ready(&server.azure_host()).await?;
    let vm: Compute =
        server.with("metadata", "true").json("/metadata/instance/compute?api-version=2021-08-01").await?;
    let region = vm.location.to_lowercase();
    // The controller manager writes the resource group in lower case: /subscriptions/ID/resourceGroups/GROUP/…
    let parts = vm.resource_id.split('/').enumerate();
    let parts: Vec<String> =
        parts.map(|(n, part)| if n == 4 { part.to_lowercase() } else { part.to_owned() }).collect();
    let instance = Instance {
        provider_id: format!("azure://{}", parts.join("/")),
        zone: if vm.zone.is_empty() { vm.platform_fault_domain } else { format!("{region}-{}", vm.zone) },
        region,
        kind: vm.vm_size,
        host_name: vm.name,
    };
    Ok((instance, vm.user_data.unwrap_or_default().into_bytes()))
}

async fn report_ready(host: &Server) -> Result<(), String> {
    let goal = host.text("/machine?comp=goalstate").await?;
    // The values stay escaped as they are, and have no markup.
    let value = |tag: &str| {
        let rest =
            goal.split_once(&format!("<{tag}>")).ok_or_else(|| format!("Azure's goal state has no {tag}"))?.1;
        Ok::<_, String>(rest.split('<').next().unwrap_or_default())
    };
    let (incarnation, container, instance) =
        (value("Incarnation")?, value("ContainerId")?, value("InstanceId")?);
    let health = format!(
        "<Health><GoalStateIncarnation>{incarnation}</GoalStateIncarnation><Container><ContainerId>{container}\
         </ContainerId><RoleInstanceList><Role><InstanceId>{instance}</InstanceId><Health><State>Ready</State>\
         </Health></Role></RoleInstanceList></Container></Health>"
    );
    let reply = host
        .with("content-type", "text/xml; charset=utf-8")
        .send(Method::POST, "/machine?comp=health", health)
        .await?;
    reply.map(drop).ok_or_else(|| "Azure takes no report of health".to_owned())
}
