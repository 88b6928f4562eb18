//! Durations that people type: text with a unit such as `"250ms"`, `"2min"` or `"1d"`, in jiff's grammar.

use std::fmt;
use std::time::Duration;

use jiff::{SignedDuration, SpanRelativeTo};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A day has 24 hours. Months and years have no fixed length, and are refused.
pub fn parse(text: &str) -> Option<SignedDuration> {
    text.parse::<jiff::Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok()
}

/// A duration of 0 to 49 days in milliseconds. Binary formats store the number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Span(u32);

impl Span {
    pub const fn from_millis(millis: u32) -> Self {
        Self(millis)
    }

    pub const fn from_secs(seconds: u32) -> Self {
        Self(seconds.saturating_mul(1000))
    }

    pub fn duration(self) -> Duration {
        Duration::from_millis(u64::from(self.0))
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#}", SignedDuration::from_millis(i64::from(self.0)))
    }
}

impl Serialize for Span {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.collect_str(self)
        } else {
            serializer.serialize_u32(self.0)
        }
    }
}

impl<'de> Deserialize<'de> for Span {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if !deserializer.is_human_readable() {
            return u32::deserialize(deserializer).map(Self);
        }
        let text = String::deserialize(deserializer)?;
        let span = parse(&text).ok_or_else(|| {
            D::Error::custom(format!(
                "{text:?} is not a duration: expected a number with ms, s, m, h, d or w"
            ))
        })?;
        u32::try_from(span.as_millis())
            .map(Self)
            .map_err(|_| D::Error::custom(format!("{text:?} is out of range: 0 to 49 days")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Holder {
        wait: Span,
    }

    fn read(text: &str) -> Result<Span, toml::de::Error> {
        toml::from_str::<Holder>(&format!("wait = {text}")).map(|holder| holder.wait)
    }

    #[test]
    fn durations_are_numbers_with_a_unit() {
        assert_eq!(read("\"250ms\"").unwrap(), Span::from_millis(250));
        assert_eq!(read("\"10s\"").unwrap(), Span::from_secs(10));
        assert_eq!(read("\"2m 30s\"").unwrap(), Span::from_secs(150));
    }

    #[test]
    fn durations_without_unit_or_out_of_range_are_refused() {
        for text in ["10", "\"10\"", "\"-1s\"", "\"2000h\""] {
            assert!(read(text).is_err(), "{text}");
        }
    }

    #[test]
    fn durations_survive_a_round_trip() {
        for span in [Span::from_millis(1), Span::from_secs(90), Span::from_secs(86400), Span::from_millis(0)]
        {
            let text = toml::to_string(&Holder { wait: span }).unwrap();
            assert_eq!(toml::from_str::<Holder>(&text).unwrap().wait, span, "{text}");
        }
    }

    #[test]
    fn days_are_written_as_hours_for_older_machines() {
        assert_eq!(read("'1d 12h'").unwrap().to_string(), "36h");
    }
}
