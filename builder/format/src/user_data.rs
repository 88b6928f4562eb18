//! The volumes on which hypervisors give user data to VMs. A machine's user data is its signed config.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Volume {
    /// Also valid in capitals.
    pub label: &'static str,
    pub user_data: &'static str,
    pub meta_data: &'static str,
}

pub const NO_CLOUD: Volume = Volume { label: "cidata", user_data: "user-data", meta_data: "meta-data" };
pub const CONFIG_DRIVE: Volume = Volume {
    label: "config-2",
    user_data: "openstack/latest/user_data",
    meta_data: "openstack/latest/meta_data.json",
};
