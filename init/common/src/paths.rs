//! Paths on a machine. /run is in memory, /state and /var are on disk.

/// Keys that may sign machine configs, one `.pub` file each.
pub const TRUSTED_KEYS: &str = "/usr/share/slipway/trusted-keys";
/// The services of the image, encoded.
pub const SERVICES: &str = "/usr/share/slipway/services.table";
/// The image's role and version as the console shows them.
pub const LABEL: &str = "/usr/share/slipway/label";
/// The image's description.
pub const IMAGE: &str = "/usr/share/slipway/image.toml";

/// Add-ons that the cluster's description can turn on, one file each. Only on control planes.
pub const ADDONS: &str = "/usr/share/slipway/addons";

/// The files of the installation medium, in memory. Only on machines that run from a medium.
pub const MEDIUM: &str = "/medium";

/// The cluster and machine that this machine is bound to, and the highest serial that it has accepted.
pub const BINDING: &str = "/state/config/binding.toml";
/// The accepted machine config, still signed.
pub const ACCEPTED: &str = "/state/config/accepted.slipway";
/// The config that the machine got over the network, still signed.
pub const ENROLLED: &str = "/run/slipway/enrol/machine.slipway";
/// The same for a machine whose disk is formatted already.
pub const REENROLLED: &str = "/run/slipway/reenrol/machine.slipway";
/// What a cloud says about this machine.
pub const INSTANCE: &str = "/run/slipway/enrol/instance.json";
/// The disk that an operator has chosen in `slipway serve`, if the machine could not choose one.
pub const ENROLLED_DISK: &str = "/run/slipway/enrol/disk.json";
/// The D-Bus socket on which the kubelet learns about a shutdown.
pub const LOGIND: &str = "/run/slipway/logind/socket";
/// During a shutdown: a line for each pod that still runs or was killed.
pub const UNFINISHED_PODS: &str = "/run/slipway/logind/unfinished-pods";
/// `apid` asks here for the next kernel to be loaded.
pub const KEXEC_SOCKET: &str = "/run/slipway/kexec/socket";
/// The kubelet's identity.
pub const KUBELET_STATE: &str = "/state/kubelet";
/// The MAC address of the NIC that the machine uses.
pub const USED_NIC: &str = "/state/network/nic";
/// Exists if this machine has been an etcd member.
pub const ETCD_MEMBER: &str = "/state/etcd/member";
/// etcd's data.
pub const ETCD_DATA: &str = "/var/lib/etcd";
/// Snapshots that the etcd agent has taken, and the one to restore.
pub const ETCD_SNAPSHOTS: &str = "/var/lib/etcd-snapshots";

/// The accepted machine config with its secrets.
pub const MACHINE: &str = "/run/slipway/config/machine.toml";
/// The accepted machine config without its secrets, and its source. Readable by all services.
pub const MACHINE_REDACTED: &str = "/run/slipway/config/redacted.toml";
/// The trial of the newest config, unless the machine has kept it. Readable by all services.
pub const CONFIG_TRIAL: &str = "/run/slipway/config/trial.json";
/// The config agent's socket for configs from the node API.
pub const CONFIG_SOCKET: &str = "/run/slipway/config/socket";
/// The present DHCP lease. Readable by all services.
pub const LEASE: &str = "/run/slipway/network/lease.toml";
/// Certificates and the key of the node API.
pub const API: &str = "/run/slipway/api";
/// The members of pools, on control planes.
pub const MEMBERS: &str = "/run/slipway/cluster/members.json";
/// The numbers of the encryption keys, once a step of their rotation has completed.
pub const APPLIED_KEYS: &str = "/run/slipway/cluster/applied-keys.json";
/// The key and certificate of a pool's member. They decide its name.
pub const MEMBER_IDENTITY: &str = "/state/config/member.pem";
/// The address that a member has leased. It stays until the next boot.
pub const MEMBER_ADDRESS: &str = "/run/slipway/network/member-address";
/// The certificate and key with which a member's kubelet requests its own.
pub const MEMBER_PAIR: &str = "/run/slipway/member/bootstrap.pem";
/// Exists if the cluster's controllers have been running.
pub const CONTROLLERS_RUN: &str = "/run/slipway/cluster/controllers-run";
/// Linked from /etc/machine-id.
pub const MACHINE_ID: &str = "/run/slipway/machine-id";
/// hosts, resolv.conf and others, linked from /etc. Written by the network agent.
pub const ETC: &str = "/run/slipway/etc";
/// SNTP servers from the machine config or the lease, one per line.
pub const TIME_SERVERS: &str = "/run/slipway/network/time-servers";
/// Arguments and environment that agents derive from the machine config, one file per service.
pub const OVERLAYS: &str = "/run/slipway/overlays";
/// Certificates and keys for services.
pub const PKI: &str = "/run/slipway/pki";
/// The store for copies of etcd's snapshots, or `null`.
pub const ETCD_SNAPSHOT_STORE: &str = "/run/slipway/pki/etcd-snapshot-store.json";
/// haproxy's configuration.
pub const HAPROXY: &str = "/run/slipway/haproxy";
/// Configuration files of Kubernetes components.
pub const KUBERNETES: &str = "/run/kubernetes";

/// Like [`CONFIG_SOCKET`], but the machine tries new network settings first.
pub const CONFIG_TRIAL_SOCKET: &str = "/run/slipway/config/trial-socket";

/// A file for each sysctl of the machine config, with its earlier value. PID 1 leaves these sysctls alone.
pub const OWN_SYSCTLS: &str = "/run/slipway/sysctls";
/// The image's software bill of materials.
pub const SBOM: &str = "/usr/share/slipway/sbom.spdx.json";
/// The node API's audit log.
pub const AUDIT_LOG: &str = "/state/audit-log";
pub const INSPECT_SOCKET: &str = "/run/slipway/inspect/socket";
pub const DEBUG_SOCKET: &str = "/run/slipway/debug/socket";
/// Describes the last debug container of this boot.
pub const DEBUG_USED: &str = "/run/slipway/debug/used";
/// What a machine with encrypted or mirrored disks needs of its stored config before it can read STATE.
pub const EARLY_CONFIG: &str = "/state/config/early.toml";
/// Exists if the machine's disks are encrypted.
pub const DISK_SECRET: &str = "/run/slipway/storage/secret";
/// The node's certificate and key for flannel and kube-proxy.
pub const NODE_PAIR: &str = "/run/slipway/pki/node.pem";
/// A file for each pod of this machine, named after its address: `NAMESPACE/NAME UID SANDBOX`.
pub const POD_ADDRESSES: &str = "/run/cni/pods";
