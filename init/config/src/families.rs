//! An address or subnet of a config is a list with a value for each IP family. A list of one is written as its value,
//! which all releases read.

use std::fmt::Display;
use std::str::FromStr;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected an address or subnet, or a list of them")]
enum Families {
    One(String),
    List(Vec<String>),
}

pub(crate) fn ipv4<'de, D: Deserializer<'de>, T: FromStr<Err: Display>>(from: D) -> Result<T, D::Error> {
    let [text] = match Families::deserialize(from)? {
        Families::One(text) => [text],
        Families::List(list) => {
            list.try_into().map_err(|_| D::Error::custom("this version needs exactly one value, for IPv4"))?
        }
    };
    text.parse().map_err(D::Error::custom)
}

#[cfg(test)]
mod tests {
    use crate::machine::Machine;

    #[test]
    fn a_list_means_its_only_value_and_no_family_is_dropped_silently() {
        let read = |address: &str| {
            toml::from_str::<Machine>(&format!("name = 'a'\nparts = []\naddress = {address}"))
        };
        assert_eq!(read("['10.0.0.1']").unwrap(), read("'10.0.0.1'").unwrap());
        for wrong in ["[]", "['fd00::1']", "['10.0.0.1', 'fd00::1']"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
