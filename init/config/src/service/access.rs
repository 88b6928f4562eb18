//! File access: groups that share files and sockets, and directories that belong to one service.
//!
//! PID 1 creates directories on /run, the storage agent those on /state and /var.

use serde::{Deserialize, Serialize};

macro_rules! groups {
    ($($(#[$doc:meta])* $name:ident = $number:literal $word:literal),* $(,)?) => {
        /// A group in /etc/group.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum Group { $($(#[$doc])* #[serde(rename = $word)] $name),* }

        impl Group {
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The group id. Ids of users are lower.
            #[must_use]
            pub fn number(self) -> u32 {
                match self { $(Self::$name => $number),* }
            }

            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $(Self::$name => $word),* }
            }
        }
    };
}

groups!(
    /// May connect to PID 1's control socket.
    Control = 950 "control",
    /// Reads the logs of services.
    Logs = 951 "logs",
    /// Reads the machine config, including its secrets.
    Config = 952 "config",
    /// Writes to the console.
    Console = 953 "console",
    /// Reads the key of the node API.
    ApiKeys = 960 "api-keys",
    /// Reads etcd's keys.
    EtcdKeys = 961 "etcd-keys",
    /// Reads the client key of control planes for etcd.
    EtcdClientKeys = 962 "etcd-client-keys",
    /// Reads the API server's keys.
    ApiserverKeys = 963 "apiserver-keys",
    /// Reads the controller manager's keys, including the cluster CA.
    ControllerKeys = 964 "controller-keys",
    /// Reads the scheduler's keys.
    SchedulerKeys = 965 "scheduler-keys",
    /// Reads the signing key for service account tokens.
    ServiceAccountKeys = 966 "service-account-keys",
    /// Reads the cluster agent's key.
    ClusterKeys = 967 "cluster-keys",
    /// Reads the node's bootstrap token.
    NodeKeys = 968 "node-keys",
    /// Reads the node's client certificate and its key.
    NodeIdentity = 969 "node-identity",
    /// May connect to the etcd agent's socket.
    EtcdControl = 975 "etcd-control",
    /// May connect to the sockets of the agents inspect and debug.
    Inspect = 976 "inspect",
);

/// Who may read a service's directory. Only the service writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DirectoryMode {
    /// The service only.
    Private,
    /// All users.
    Readable,
}

impl DirectoryMode {
    /// The mode for chmod(2).
    #[must_use]
    pub fn bits(self) -> u32 {
        match self {
            Self::Private => 0o700,
            Self::Readable => 0o755,
        }
    }
}

const DIRECTORY_ROOTS: [&str; 4] = ["/run/", "/state/", "/var/", "/sys/"];

/// Whether `path` is below one of [`DIRECTORY_ROOTS`], without empty components, `.` and `..`.
pub(super) fn is_directory_path(path: &str) -> bool {
    let words = path.strip_prefix('/').unwrap_or("");
    DIRECTORY_ROOTS.iter().any(|root| path.starts_with(root))
        && words.split('/').all(|word| !matches!(word, "" | "." | "..") && !word.contains('\0'))
}
