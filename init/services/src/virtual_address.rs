//! keepalived: one of several machines has the address of the Kubernetes API.

use machine_config::{MachineConfig, Part};
use node_common::paths;

use super::Rendered;

/// Configures `service` on a machine that shares the address with all others that have `part`. `probe` succeeds while the
/// machine serves the API. Without a VIP, the service is idle.
pub(super) fn render(config: &MachineConfig, service: &str, part: Part, probe: &[&str], out: &mut Rendered) {
    let is_shared = config.cluster.sharing_part() == part;
    let Some(address) = config.cluster.endpoint.virtual_address.filter(|_| is_shared) else {
        return out.args(service, &[]);
    };
    let own = config.network.address;
    let peers = config.cluster.with_part(part).filter(|peer| peer.address != own);
    // In a file, because other arguments would restart keepalived, and clients would lose the address.
    let file = format!("{}/peers", paths::HAPROXY);
    out.text(&file, peers.map(|peer| format!("{}\n", peer.address.joined())).collect::<String>());
    let options = [
        format!("--address={}", address.joined()),
        format!("--own={}", own.joined()),
        format!("--peers={file}"),
        format!("--run=/run/{service}"),
    ];
    let probe = probe.iter().copied().map(str::to_owned);
    out.args(service, &options.into_iter().chain(probe).collect::<Vec<_>>());
}
