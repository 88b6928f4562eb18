//! Figures of the last 15 minutes.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Serialize, Serializer};

pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
pub const SAMPLES: usize = 180;

/// The latest samples, the oldest first. None while a figure is unknown.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Series(VecDeque<Option<f32>>);

impl Series {
    pub fn push(&mut self, value: Option<f64>) {
        if self.0.len() >= SAMPLES {
            self.0.pop_front();
        }
        #[allow(clippy::cast_possible_truncation, reason = "a chart shows three digits")]
        self.0.push_back(value.map(|value| value as f32));
    }

    pub fn last(&self) -> Option<f64> {
        self.0.back().copied().flatten().map(f64::from)
    }

    pub fn last_known(&self) -> Option<f64> {
        self.0.iter().rev().find_map(|value| value.map(f64::from))
    }
}

impl Serialize for Series {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // Fewer digits make the document smaller.
        let rounded = |value: &Option<f32>| value.map(|value| (f64::from(value) * 1000.0).round() / 1000.0);
        serializer.collect_seq(self.0.iter().map(rounded))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_keeps_fifteen_minutes() {
        let mut series = Series::default();
        (0..1000).for_each(|n| series.push(Some(f64::from(n) / 3.0)));
        series.push(None);
        let values = serde_json::to_value(&series).unwrap();
        let values = values.as_array().unwrap();
        assert_eq!(SAMPLE_INTERVAL * u32::try_from(values.len()).unwrap(), Duration::from_secs(15 * 60));
        assert_eq!((&values[SAMPLES - 2], &values[SAMPLES - 1]), (&333.0.into(), &serde_json::Value::Null));
        assert_eq!((series.last(), series.last_known()), (None, Some(333.0)));
    }
}
