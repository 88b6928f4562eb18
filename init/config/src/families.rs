//! Addresses and subnets with a value for each IP family.

use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use ipnet::IpNet;
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

const FORMS: &str = "one value, or a list with one for IPv4 and then one for IPv6";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    V4,
    V6,
}

/// An address or a subnet.
pub trait Ip: Copy + Display + FromStr<Err: Display> {
    fn family(&self) -> Family;
}

/// One value of any family, or one for IPv4 and one for IPv6. A single value is written without a list, as all releases
/// read it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Dual<T> {
    /// Its family carries etcd, the node API and the kubelets' connections.
    pub first: T,
    pub second: Option<T>,
}

impl Family {
    pub const BOTH: [Self; 2] = [Self::V4, Self::V6];

    pub fn unspecified(self) -> IpAddr {
        match self {
            Self::V4 => Ipv4Addr::UNSPECIFIED.into(),
            Self::V6 => Ipv6Addr::UNSPECIFIED.into(),
        }
    }
}

impl Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::V4 { "IPv4" } else { "IPv6" })
    }
}

impl Ip for IpAddr {
    fn family(&self) -> Family {
        if self.is_ipv4() { Family::V4 } else { Family::V6 }
    }
}

impl Ip for IpNet {
    fn family(&self) -> Family {
        self.addr().family()
    }
}

impl<T: Ip> Dual<T> {
    pub fn from_list(values: &[T]) -> Result<Self, String> {
        match *values {
            [first] => Ok(first.into()),
            [first, second] if first.family() < second.family() => Ok(Self { first, second: Some(second) }),
            _ => Err(format!("write {FORMS}")),
        }
    }

    pub fn iter(self) -> impl Iterator<Item = T> + Clone {
        [self.first].into_iter().chain(self.second)
    }

    pub fn of(self, family: Family) -> Option<T> {
        self.iter().find(|value| value.family() == family)
    }

    pub fn has(self, family: Family) -> bool {
        self.of(family).is_some()
    }

    pub fn map<U>(self, mut change: impl FnMut(T) -> U) -> Dual<U> {
        Dual { first: change(self.first), second: self.second.map(change) }
    }

    pub fn families(self) -> Dual<Family> {
        self.map(|value| value.family())
    }

    /// With a comma, as in the flags of Kubernetes.
    pub fn joined(self) -> String {
        self.iter().map(|value| value.to_string()).collect::<Vec<_>>().join(",")
    }
}

impl Dual<IpAddr> {
    pub fn includes(self, address: IpAddr) -> bool {
        self.of(address.family()) == Some(address)
    }

    #[must_use]
    pub fn unspecified(self) -> Self {
        self.map(|address| address.family().unspecified())
    }
}

impl Dual<IpNet> {
    pub fn containing(self, address: IpAddr) -> Option<IpNet> {
        self.iter().find(|subnet| subnet.contains(&address))
    }

    #[must_use]
    pub fn trunc(self) -> Self {
        self.map(|subnet| subnet.trunc())
    }
}

impl<T: Ip> From<T> for Dual<T> {
    fn from(first: T) -> Self {
        Self { first, second: None }
    }
}

impl<T: Ip> FromStr for Dual<T> {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let values: Result<Vec<T>, _> = text.splitn(3, ',').map(|value| value.trim().parse()).collect();
        Self::from_list(&values.map_err(|error| error.to_string())?)
    }
}

impl<T: Ip> Serialize for Dual<T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self.second {
            None => to.collect_str(&self.first),
            Some(_) => to.collect_seq(self.iter().map(|value| value.to_string())),
        }
    }
}

impl<'de, T: Ip + Deserialize<'de>> Deserialize<'de> for Dual<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(ValueOrList(PhantomData))
    }
}

/// Unlike an untagged enum, it keeps the position and text of a value's error.
struct ValueOrList<T>(PhantomData<T>);

impl<'de, T: Ip + Deserialize<'de>> Visitor<'de> for ValueOrList<T> {
    type Value = Dual<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "text in quotes: {FORMS}")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Dual<T>, E> {
        text.parse().map_err(E::custom)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Dual<T>, A::Error> {
        let mut values = Vec::new();
        while let Some(value) = list.next_element()? {
            values.push(value);
        }
        Dual::from_list(&values).map_err(A::Error::custom)
    }
}

/// The address at position `n` of a subnet. The network address has position 0.
pub fn nth_address(subnet: IpNet, n: u32) -> IpAddr {
    match subnet.network() {
        IpAddr::V4(start) => Ipv4Addr::from(start.to_bits().saturating_add(n)).into(),
        IpAddr::V6(start) => Ipv6Addr::from(start.to_bits().saturating_add(n.into())).into(),
    }
}

/// The address that SLAAC gives a NIC in the /64 of `prefix` (RFC 4291, appendix A).
pub fn slaac_address(prefix: Ipv6Addr, [a, b, c, d, e, f]: [u8; 6]) -> Ipv6Addr {
    let id = u64::from_be_bytes([a ^ 2, b, c, 0xff, 0xfe, d, e, f]);
    (prefix.to_bits() >> 64 << 64 | u128::from(id)).into()
}

pub fn is_link_local(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(address) if address.is_unicast_link_local())
}

#[cfg(test)]
mod tests {
    use crate::machine::Machine;

    #[test]
    fn one_value_is_written_as_releases_read_it_and_no_family_is_dropped() {
        let read = |address: &str| {
            toml::from_str::<Machine>(&format!("name = 'a'\nparts = []\naddress = {address}"))
        };
        let written = |address| toml::Table::try_from(read(address).unwrap()).unwrap()["address"].to_string();
        assert_eq!(written("['10.0.0.1']"), r#""10.0.0.1""#);
        assert_eq!(written("'10.0.0.1, FD00:0::01'"), r#"["10.0.0.1", "fd00::1"]"#);
        for wrong in ["[]", "['fd00::1', '10.0.0.1']", "['10.0.0.1', '10.0.0.2']", "'10.0.0.1,::1,::2'"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
