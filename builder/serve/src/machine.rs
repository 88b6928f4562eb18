//! The machines of a cluster, and how a client on the network is recognised as one of them.
//!
//! MAC address, UUID and serial number select a machine. They prove nothing: any client can send them.

use std::borrow::Cow;
use std::fmt;
use std::net::Ipv4Addr;

use machine_config::link::Link;
use machine_config::mac::Mac;
use uuid::Uuid;

/// What a client says about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Identity {
    pub macs: Vec<Mac>,
    pub uuid: Option<Uuid>,
    pub serial: Option<String>,
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let macs = self.macs.iter().map(|mac| format!("MAC {mac}"));
        let uuid = self.uuid.iter().map(|uuid| format!("UUID {uuid}"));
        let serial = self.serial.iter().map(|serial| format!("serial number {serial:?}"));
        f.write_str(&macs.chain(uuid).chain(serial).collect::<Vec<_>>().join(", "))
    }
}

/// A machine from the cluster's description.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Machine {
    pub name: String,
    /// The directory of its images: `worker` or `worker-arm64`.
    pub role: String,
    /// Unspecified for a pool, which stands for all clients that are no other machine.
    pub address: Ipv4Addr,
    pub mac: Option<Mac>,
    /// The bond or VLAN over which the machine asks for its config.
    pub link: Link,
    pub uuid: Option<Uuid>,
    pub serial: Option<String>,
}

impl Machine {
    pub fn is_pool(&self) -> bool {
        self.address.is_unspecified()
    }

    /// The name of its config: its own, or that of its pool.
    pub fn signed_for(&self) -> &str {
        self.name.split('.').next().unwrap_or_default()
    }

    /// A member makes its real name only when it has a disk.
    fn member(&self, mac: Mac) -> Self {
        Self { name: format!("{}.{mac}", self.name).replace(':', ""), mac: Some(mac), ..self.clone() }
    }

    /// At least one of the configured identifiers is equal, and none differs.
    fn is(&self, client: &Identity) -> bool {
        let mac = self.mac.filter(|_| !client.macs.is_empty()).map(|mac| client.macs.contains(&mac));
        let uuid = self.uuid.zip(client.uuid).map(|(own, other)| is_same_uuid(own, other));
        let serial = self.serial.as_ref().zip(client.serial.as_ref()).map(|(own, other)| own == other);
        let known: Vec<bool> = [mac, uuid, serial].into_iter().flatten().collect();
        !known.is_empty() && known.into_iter().all(|same| same)
    }
}

/// Firmware disagrees about the byte order of the first three fields.
fn is_same_uuid(one: Uuid, other: Uuid) -> bool {
    one == other || one == Uuid::from_bytes_le(*other.as_bytes())
}

#[derive(Debug, Clone, Default)]
pub struct Machines(pub Vec<Machine>);

impl Machines {
    pub fn find(&self, client: &Identity) -> Option<Cow<'_, Machine>> {
        let member = || Some(Cow::Owned(self.pool()?.member(*client.macs.first()?)));
        self.listed(client).map(Cow::Borrowed).or_else(member)
    }

    pub fn listed(&self, client: &Identity) -> Option<&Machine> {
        self.0.iter().find(|machine| machine.is(client))
    }

    pub fn pool(&self) -> Option<&Machine> {
        self.0.iter().find(|machine| machine.is_pool())
    }

    pub fn named(&self, name: &str) -> Option<Cow<'_, Machine>> {
        let Some((_, mac)) = name.split_once('.') else {
            return self.0.iter().find(|machine| machine.name == name).map(Cow::Borrowed);
        };
        let [_, _, mac @ ..] = u64::from_str_radix(mac, 16).ok()?.to_be_bytes();
        Some(self.pool()?.member(Mac(mac))).filter(|member| member.name == name).map(Cow::Owned)
    }

    /// DHCP requests have no serial number, so a client may be one of these machines.
    pub fn some_have_only_a_serial(&self) -> bool {
        self.0
            .iter()
            .any(|machine| machine.serial.is_some() && machine.mac.is_none() && machine.uuid.is_none())
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) const LB1: Mac = Mac([0x52, 0x54, 0, 0x4d, 0, 0x10]);

    pub(crate) fn machine(name: &str, address: u8) -> Machine {
        Machine {
            name: name.to_owned(),
            role: "lb".to_owned(),
            address: Ipv4Addr::new(10, 77, 0, address),
            mac: None,
            link: Link::default(),
            uuid: None,
            serial: None,
        }
    }

    pub(crate) fn machines() -> Machines {
        Machines(vec![
            Machine { mac: Some(LB1), ..machine("lb1", 10) },
            Machine {
                uuid: Some(Uuid::from_u128(0x0011_2233_4455_6677_8899_aabb_ccdd_eeff)),
                serial: Some("S2".to_owned()),
                ..machine("lb2", 11)
            },
        ])
    }

    fn found(client: &Identity) -> Option<String> {
        machines().find(client).map(|machine| machine.name.clone())
    }

    #[test]
    fn a_machine_is_found_by_each_identifier() {
        let by_mac = Identity { macs: vec![Mac([2; 6]), LB1], ..Identity::default() };
        assert_eq!(found(&by_mac).as_deref(), Some("lb1"));
        let by_serial = Identity { serial: Some("S2".to_owned()), ..Identity::default() };
        assert_eq!(found(&by_serial).as_deref(), Some("lb2"));
        for text in ["00112233-4455-6677-8899-aabbccddeeff", "33221100-5544-7766-8899-aabbccddeeff"] {
            let by_uuid = Identity { uuid: Some(text.parse().unwrap()), ..Identity::default() };
            assert_eq!(found(&by_uuid).as_deref(), Some("lb2"), "{text}");
        }
    }

    #[test]
    fn unknown_and_contradictory_clients_are_no_machine() {
        assert_eq!(found(&Identity::default()), None);
        assert_eq!(found(&Identity { macs: vec![Mac([2; 6])], ..Identity::default() }), None);
        let other_uuid =
            Identity { uuid: Some(Uuid::from_u128(1)), serial: Some("S2".to_owned()), macs: vec![] };
        assert_eq!(found(&other_uuid), None);
    }

    #[test]
    fn with_a_pool_each_other_client_is_a_member_of_its_own() {
        let mut machines = machines();
        machines.0.push(Machine { address: Ipv4Addr::UNSPECIFIED, ..machine("web", 0) });
        let find = |mac| machines.find(&Identity { macs: vec![mac], ..Identity::default() }).unwrap();
        let member = find(Mac([2; 6]));
        assert_eq!(
            (&*find(LB1).name, &*member.name, member.signed_for()),
            ("lb1", "web.020202020202", "web")
        );
        assert_eq!(machines.named("web.020202020202"), Some(member));
        assert_eq!(machines.named("lb1.020202020202"), None);
    }
}
