//! Reads a cloud's metadata service: the user data, and the machine's place.

mod azure;
mod server;
#[cfg(test)]
mod tests;
mod vmware;

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::read::GzDecoder;
use hyper::Method;
use machine_config::platform::Platform;
use machine_config::{MachineConfig, node_label};
use node_api::limits::CONFIG_BYTES_MAX;
use node_common::{files, paths};
use serde::{Deserialize, Serialize};
pub use server::Server;

/// With the values that each cloud's controller manager expects.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    provider_id: String,
    region: String,
    zone: String,
    kind: String,
    host_name: String,
}

impl Instance {
    /// Empty outside clouds, and if the service has not answered in this boot.
    pub fn load() -> Self {
        let bytes = files::read(Path::new(paths::INSTANCE), 64 * 1024).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    /// For the kubelet's registration. Settings of the description win.
    pub fn add_to(&self, config: &mut MachineConfig) {
        if let Some(own) = config.cluster.machines.iter_mut().find(|it| it.name == config.header.machine) {
            own.labels = self.labels().into_iter().chain(own.labels.clone()).collect();
        }
        if !self.provider_id.is_empty() {
            let flags = config.programs.flags.entry("kubelet".to_owned()).or_default();
            flags.insert(0, format!("--provider-id={}", self.provider_id));
        }
    }

    /// Without values that would keep the kubelet from starting.
    fn labels(&self) -> BTreeMap<String, String> {
        let labels = [
            ("topology.kubernetes.io/region", self.region.as_str()),
            ("topology.kubernetes.io/zone", &self.zone),
            ("node.kubernetes.io/instance-type", &self.kind),
            ("slipway-host-name", self.host_name.split('.').next().unwrap_or_default()),
        ];
        let usable = labels.into_iter().filter(|(_, value)| !value.is_empty() && node_label::is_value(value));
        usable.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }
}

/// The user data is empty if the machine has none.
type Metadata = Result<(Instance, Vec<u8>), String>;

pub async fn read(platform: Platform, server: &Server) -> Metadata {
    let (instance, user_data) = match platform {
        Platform::Aws => aws(server).await?,
        Platform::Gcp => gcp(server).await?,
        Platform::Azure => azure::read(server).await?,
        Platform::Openstack => openstack(server).await?,
        Platform::Hetzner => hetzner(server).await?,
        Platform::Vmware => (Instance::default(), vmware::user_data()?),
    };
    Ok((instance, decode(user_data)))
}

async fn aws(server: &Server) -> Metadata {
    let asking = server.with("x-aws-ec2-metadata-token-ttl-seconds", "300");
    let token = asking.send(Method::PUT, "/latest/api/token", String::new()).await?;
    let server =
        server.with("x-aws-ec2-metadata-token", &String::from_utf8_lossy(&token.unwrap_or_default()));
    let value = async |key: &str| server.text(&format!("/latest/meta-data/{key}")).await;
    let zone = value("placement/availability-zone").await?;
    let instance = Instance {
        provider_id: format!("aws:///{zone}/{}", value("instance-id").await?),
        region: value("placement/region").await?,
        zone,
        kind: value("instance-type").await?,
        host_name: value("local-hostname").await?,
    };
    Ok((instance, server.bytes("/latest/user-data").await?))
}

async fn gcp(server: &Server) -> Metadata {
    let server = server.with("metadata-flavor", "Google");
    // Some values are paths, such as `projects/1/zones/us-east1-b`.
    let value = async |key: &str| {
        let text = server.text(&format!("/computeMetadata/v1/{key}")).await;
        text.map(|text| text.rsplit('/').next().unwrap_or_default().to_owned())
    };
    let (zone, host_name) = (value("instance/zone").await?, value("instance/name").await?);
    let instance = Instance {
        provider_id: format!("gce://{}/{zone}/{host_name}", value("project/project-id").await?),
        region: zone.rsplit_once('-').unwrap_or_default().0.to_owned(),
        zone,
        kind: value("instance/machine-type").await?,
        host_name,
    };
    Ok((instance, server.bytes("/computeMetadata/v1/instance/attributes/user-data").await?))
}

async fn openstack(server: &Server) -> Metadata {
    #[derive(Deserialize)]
    struct Document {
        uuid: String,
        hostname: Option<String>,
        availability_zone: Option<String>,
    }
    let Document { uuid, hostname, availability_zone } =
        server.json("/openstack/latest/meta_data.json").await?;
    let instance = Instance {
        provider_id: format!("openstack:///{uuid}"),
        zone: availability_zone.unwrap_or_default(),
        host_name: hostname.unwrap_or_default(),
        ..Instance::default()
    };
    Ok((instance, server.bytes("/openstack/latest/user_data").await?))
}

async fn hetzner(server: &Server) -> Metadata {
    let value = async |key: &str| server.text(&format!("/hetzner/v1/metadata/{key}")).await;
    // Hetzner has removed data centres from its API, so this key may go, too.
    let zone = match server.send(Method::GET, "/hetzner/v1/metadata/availability-zone", String::new()).await?
    {
        Some(zone) if zone.is_empty() => return Err("the metadata has no zone yet".to_owned()),
        zone => String::from_utf8_lossy(zone.unwrap_or_default().trim_ascii()).into_owned(),
    };
    let instance = Instance {
        provider_id: format!("hcloud://{}", value("instance-id").await?),
        region: zone.split('-').next().unwrap_or_default().to_owned(),
        zone,
        kind: String::new(),
        host_name: value("hostname").await?,
    };
    Ok((instance, server.bytes("/hetzner/v1/userdata").await?))
}

/// Undoes base64 and gzip, which platforms and tools add. Some add base64 twice.
fn decode(mut bytes: Vec<u8>) -> Vec<u8> {
    for _ in 0..2 {
        let letters: Vec<u8> = bytes.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).collect();
        bytes = STANDARD.decode(letters).unwrap_or(bytes);
    }
    let mut plain = Vec::new();
    if GzDecoder::new(&bytes[..]).take(CONFIG_BYTES_MAX as u64).read_to_end(&mut plain).is_ok() {
        bytes = plain;
    }
    // `"$(cat FILE)"` drops the last newline, which is signed.
    if bytes.last().is_some_and(|last| *last != b'\n') {
        bytes.push(b'\n');
    }
    bytes
}
