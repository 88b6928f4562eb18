//! A port or a range of ports that the firewall opens.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Ports {
    pub first: u16,
    pub last: u16,
    is_udp: bool,
}

impl Ports {
    pub fn protocol(self) -> &'static str {
        if self.is_udp { "udp" } else { "tcp" }
    }

    pub fn range(self) -> String {
        if self.first == self.last { self.first.to_string() } else { format!("{}-{}", self.first, self.last) }
    }
}

impl TryFrom<String> for Ports {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let lower = text.to_ascii_lowercase();
        let (range, protocol) = lower.split_once('/').unwrap_or((&lower, "tcp"));
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        match (first.parse(), last.parse(), protocol) {
            (Ok(first @ 1..), Ok(last), "tcp" | "udp") if first <= last => {
                Ok(Self { first, last, is_udp: protocol == "udp" })
            }
            _ => Err(format!("{text:?} is not a port such as \"443/tcp\" or \"5000-5010/udp\"")),
        }
    }
}

impl From<Ports> for String {
    fn from(ports: Ports) -> Self {
        format!("{}/{}", ports.range(), ports.protocol())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_numbers_and_a_protocol_reach_the_rules() {
        let read = |text: &str| Ports::try_from(text.to_owned()).map(String::from);
        assert_eq!(["80", "5-7/UDP"].map(|text| read(text).unwrap()), ["80/tcp", "5-7/udp"]);
        for wrong in ["", "0", "65536", "9-8", "80/sctp", "80 accept", "http"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
