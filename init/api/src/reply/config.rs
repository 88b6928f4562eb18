//! The machine config and certificates.

use crate::wire;

wire! {
    #[derive(Eq)]
    pub struct Config {
        /// Machine name
        pub machine: String,
        pub cluster: String,
        pub role: String,
        /// Version of the config
        pub serial: u64,
        /// Device or address that the config came from
        pub source: String,
        /// Start of validity (RFC 3339)
        pub issued: String,
        pub expires: String,
        /// TOML without secrets
        pub text: String,
        /// On control planes, the numbers of the encryption keys after a step of their rotation has completed. The first
        /// key encrypts Secrets
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub applied_keys: Option<Vec<u32>>,
    }

    /// Outcome of a request to use another config
    #[derive(Eq)]
    pub struct ConfigChange {
        /// Serial of the newest config that the machine has stored, or has on trial
        pub serial: u64,
        /// False if the machine had this config already
        pub changes: bool,
        /// Why the machine uses the config only after a reboot. Absent if it uses the config already
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub reboot_because: Option<String>,
        /// The machine tries the config's network settings, and undoes them after this time. To confirm them, repeat the
        /// request on new connections until this field is absent
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub confirm_within_ms: Option<u64>,
    }

    /// A config that the machine has not kept, or not yet
    #[derive(Eq)]
    pub struct ConfigTrial {
        pub serial: u64,
        pub phase: TrialPhase,
        /// The reason to wait, or the cause of the rollback
        pub reason: String,
        /// Errors of the service that has failed
        pub log: Vec<String>,
    }

    #[derive(Copy, Eq)]
    pub enum TrialPhase {
        Trial,
        /// Services restart with the last good config
        RollingBack,
        RolledBack,
    }

    #[derive(Eq)]
    pub struct Certificates {
        pub certificates: Vec<Certificate>,
    }

    #[derive(Eq)]
    pub struct Certificate {
        /// Directory and name of the file
        pub name: String,
        /// End of validity (RFC 3339)
        pub expires: String,
        /// Whether the machine renews the certificate by itself
        pub renews_itself: bool,
    }
}
