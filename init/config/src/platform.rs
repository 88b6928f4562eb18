//! The clouds that can pass a machine's config as user data.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The first line of user data that has only the section `api`. Such a machine gets its config on the node API.
pub const STUB: &str = "slipway-stub 1\n";
/// A machine with a stub refuses all other requests with this text.
pub const WAITS_FOR_CONFIG: &str = "waits for its config: run slipway cluster apply";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Platform {
    Aws,
    Gcp,
    Azure,
    Openstack,
    Hetzner,
    Vmware,
}

impl Platform {
    pub const ALL: [Self; 6] =
        [Self::Aws, Self::Gcp, Self::Azure, Self::Openstack, Self::Hetzner, Self::Vmware];

    /// The kernel argument of its images. Machines never guess their platform: any host could answer elsewhere.
    pub fn argument(self) -> String {
        format!("slipway.platform={self}")
    }

    pub fn from_cmdline(cmdline: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|platform| cmdline.split_ascii_whitespace().any(|word| word == platform.argument()))
    }

    /// Updates list it beside their optional components.
    pub fn component(self) -> String {
        format!("platform-{self}")
    }

    /// In bytes before base64.
    pub fn user_data_max(self) -> usize {
        match self {
            Self::Aws => 16 * 1024,
            Self::Hetzner => 32 * 1024,
            Self::Azure | Self::Openstack | Self::Vmware => 65535 / 4 * 3,
            Self::Gcp => 256 * 1024,
        }
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
