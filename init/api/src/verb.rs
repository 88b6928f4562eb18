//! The table of all requests. Server, client and OpenAPI document use it.

use std::time::Duration;

use crate::limits::{
    ANSWER_WITHIN, ETCD_ANSWER_WITHIN, KEXEC_WITHIN, PROBE_ANSWER_WITHIN, UPGRADE_ANSWER_WITHIN,
    WIPE_ANSWER_WITHIN,
};
use crate::role::Role;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    Get,
    Post,
}

impl Method {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Post => "POST",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    Document,
    /// One JSON document per line.
    Lines,
    Metrics,
    /// Bytes.
    File,
}

#[derive(Debug, Clone, Copy)]
pub struct Route {
    pub verb: Verb,
    pub method: Method,
    /// May contain `{service}`.
    pub path: &'static str,
    /// The lowest role with access.
    pub role: Role,
    pub shape: Shape,
    pub about: &'static str,
}

macro_rules! table {
    ($($verb:ident: $method:ident $path:literal, $role:ident, $shape:ident, $about:literal;)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Verb { $(#[doc = $about] $verb,)* }

        pub const TABLE: &[Route] = &[$(Route {
            verb: Verb::$verb,
            method: Method::$method,
            path: $path,
            role: Role::$role,
            shape: Shape::$shape,
            about: $about,
        },)*];

        impl Verb {
            pub const fn route(self) -> &'static Route {
                // The table has the order of the variants.
                &TABLE[self as usize]
            }

            /// Time limit for the start of the reply.
            pub const fn answer_within(self) -> Duration {
                match self {
                    Self::EtcdDefrag | Self::EtcdRecover | Self::EtcdRemove | Self::EtcdSnapshot | Self::EtcdUpload => ETCD_ANSWER_WITHIN,
                    Self::Reboot | Self::UpgradeBoot => KEXEC_WITHIN.saturating_add(ANSWER_WITHIN),
                    Self::Probe | Self::ShutdownState => PROBE_ANSWER_WITHIN,
                    Self::WipeDisk | Self::AdoptDisk => WIPE_ANSWER_WITHIN,
                    Self::UpgradeOffer | Self::UpgradeWrite | Self::UpgradePrevious | Self::UpgradeRollback => UPGRADE_ANSWER_WITHIN,
                    _ => ANSWER_WITHIN,
                }
            }
        }
    };
}

table! {
    Version: Get "/v1/version", Reader, Document, "Show versions of the image and kernel";
    Status: Get "/v1/status", Reader, Document, "Show an overview of the machine";
    Services: Get "/v1/services", Reader, Document, "List services";
    Service: Get "/v1/services/{service}", Reader, Document, "Show a service";
    Explain: Get "/v1/services/{service}/explain", Reader, Document, "Explain why a service is not ready";
    Start: Post "/v1/services/{service}/start", Operator, Document, "Start a service and reset its restart limit";
    Stop: Post "/v1/services/{service}/stop", Operator, Document, "Stop a service";
    Restart: Post "/v1/services/{service}/restart", Operator, Document, "Restart a service";
    Reload: Post "/v1/services/{service}/reload", Operator, Document, "Make a service reload its files";
    Reset: Post "/v1/services/{service}/reset", Operator, Document, "Reset a service's failures and restart it without a pause";
    Signal: Post "/v1/services/{service}/signal", Operator, Document, "Send a signal to a service";
    Hold: Post "/v1/services/{service}/hold", Operator, Document, "Hold a service in its state";
    Release: Post "/v1/services/{service}/release", Operator, Document, "Release a held service";
    Logs: Get "/v1/logs", Reader, Lines, "Show logs of services, the kernel and PID 1";
    Events: Get "/v1/events", Reader, Lines, "Show events since boot with their causes";
    Dmesg: Get "/v1/dmesg", Reader, Lines, "Show kernel messages";
    Processes: Get "/v1/processes", Reader, Document, "List processes with their services";
    Mounts: Get "/v1/mounts", Reader, Document, "List mounts with their free space";
    Disks: Get "/v1/disks", Reader, Document, "List disks and partitions";
    WipeDisk: Post "/v1/disks/wipe", Admin, Document, "Clear a disk that the system does not use";
    AdoptDisk: Post "/v1/disks/adopt", Admin, Document, "Take over a volume of an earlier installation, with its data";
    Network: Get "/v1/network", Reader, Document, "Show links, addresses, routes, resolvers and the DHCP lease";
    Boot: Get "/v1/boot", Reader, Document, "Show boot times";
    Config: Get "/v1/config", Reader, Document, "Show the machine config without secrets";
    Configure: Post "/v1/config", Admin, Document, "Give the machine a newer signed config";
    TryConfig: Post "/v1/config/trial", Admin, Document, "Give the machine a newer signed config, and let it try new network settings first";
    Certificates: Get "/v1/certificates", Reader, Document, "List certificates and when they expire";
    Etcd: Get "/v1/etcd", Reader, Document, "Show the etcd member and its stored snapshots";
    EtcdDefrag: Post "/v1/etcd/defrag", Operator, Document, "Release unused space of the etcd member";
    EtcdLead: Post "/v1/etcd/lead", Operator, Document, "Make the etcd member the leader";
    EtcdRemove: Post "/v1/etcd/remove", Admin, Document, "Remove another machine's member from etcd";
    EtcdSnapshot: Post "/v1/etcd/snapshot", Admin, File, "Take a snapshot of etcd, or get a stored one";
    EtcdUpload: Post "/v1/etcd/upload", Admin, Document, "Upload a snapshot to restore";
    EtcdRestore: Post "/v1/etcd/restore", Admin, Document, "Replace the data of etcd by the uploaded snapshot";
    EtcdRecover: Post "/v1/etcd/recover", Admin, Document, "Make a member without a quorum the only member";
    Upgrade: Get "/v1/upgrade", Reader, Document, "Show the running system and the last upgrade";
    UpgradeOffer: Post "/v1/upgrade/offer", Admin, Document, "Check an update, and list the blocks that the machine lacks";
    UpgradeWrite: Post "/v1/upgrade/write", Admin, Document, "Write an offered update beside the running system";
    UpgradeBoot: Post "/v1/upgrade/boot", Admin, Document, "Reboot into the written update";
    UpgradePrevious: Post "/v1/upgrade/previous", Admin, Document, "Check that the system before the last upgrade could boot";
    UpgradeRollback: Post "/v1/upgrade/rollback", Admin, Document, "Reboot into the system before the last upgrade";
    Reboot: Post "/v1/reboot", Admin, Document, "Reboot the machine";
    Shutdown: Post "/v1/shutdown", Admin, Document, "Shut the machine down";
    ShutdownState: Post "/v1/shutdown/state", Admin, Document, "Follow a shutdown. Poll from before the order: the machine then waits up to a minute at the end, or until an order with `now`";
    ResetMachine: Post "/v1/reset", Admin, Document, "Reboot into the state before the first config";
    Members: Get "/v1/members", Reader, Document, "List the members of pools. Only control planes of a cluster with pools have the list";
    Sbom: Get "/v1/sbom", Reader, Document, "Get the software bill of materials of the running system, as SPDX";
    AuditLog: Get "/v1/audit-log", Reader, Document, "Show each change with its operator and time";
    Probe: Post "/v1/inspect/probe", Operator, Document, "Check the network from the machine";
    Read: Post "/v1/inspect/read", Operator, Document, "Read a file or list a directory";
    Capture: Post "/v1/inspect/capture", Admin, Lines, "Capture packets";
    Debug: Post "/v1/inspect/debug", Admin, Lines, "Run a container on the host, if the config allows it";
    Metrics: Get "/metrics", Reader, Metrics, "Get metrics for Prometheus";
}

/// Placeholder for a service name in paths.
pub const SERVICE: &str = "{service}";
const SERVICE_BYTES_MAX: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Found<'a> {
    /// The name is empty if the path has no service.
    Verb(Verb, &'a str),
    /// The path exists with another method.
    OtherMethod(Method),
    None,
}

pub fn find<'a>(method: &str, path: &'a str) -> Found<'a> {
    let mut other = None;
    for route in TABLE {
        let Some(service) = matches(route.path, path) else { continue };
        if route.method.as_str() == method {
            return Found::Verb(route.verb, service);
        }
        other = Some(route.method);
    }
    other.map_or(Found::None, Found::OtherMethod)
}

/// Returns the service name, or an empty string for a path without one.
fn matches<'a>(template: &str, path: &'a str) -> Option<&'a str> {
    let Some((before, after)) = template.split_once(SERVICE) else { return (template == path).then_some("") };
    let name = path.strip_prefix(before)?.strip_suffix(after)?;
    is_service_name(name).then_some(name)
}

pub fn is_service_name(text: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    !text.is_empty() && text.len() <= SERVICE_BYTES_MAX && text.bytes().all(allowed)
}

impl Route {
    pub fn path_for(&self, service: &str) -> String {
        self.path.replace(SERVICE, service)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_route_matches_its_path() {
        for route in TABLE {
            let path = route.path_for("kubelet");
            let service = if route.path.contains(SERVICE) { "kubelet" } else { "" };
            assert_eq!(find(route.method.as_str(), &path), Found::Verb(route.verb, service), "{path}");
            assert_eq!(route.verb.route().path, route.path);
        }
    }

    #[test]
    fn readers_cannot_change_a_machine() {
        for route in TABLE {
            assert_eq!(route.method == Method::Post, route.role > Role::Reader, "{}", route.path);
        }
        assert_eq!(Verb::Reboot.route().role, Role::Admin);
    }

    #[test]
    fn unknown_paths_match_no_route() {
        for path in [
            "",
            "/",
            "/v1",
            "/v1/",
            "/v2/status",
            "/v1/status/",
            "/v1/services/",
            "/v1/services//start",
            "/v1/services/../start",
            "/v1/services/a/b/start",
            "/v1/services/A/start",
            "//v1/status",
        ] {
            assert_eq!(find("GET", path), Found::None, "{path}");
        }
        assert_eq!(find("GET", "/v1/reboot"), Found::OtherMethod(Method::Post));
        assert_eq!(find("BREW", "/v1/status"), Found::OtherMethod(Method::Get));
    }
}
