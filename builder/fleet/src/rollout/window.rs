//! A weekly maintenance window, such as `Sat 02:00-05:00 UTC`. Pure.

use std::str::FromStr;

use jiff::civil::{Date, Time};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan as _};

const DAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
const FORM: &str = "expected a window such as 'Sat 02:00-05:00 UTC' or 'Mon-Fri 22:00-01:00 Europe/Berlin'";

#[derive(Debug, Clone)]
pub struct Window {
    /// On which it begins, from Monday.
    days: [bool; 7],
    start: Time,
    end: Time,
    zone: TimeZone,
}

impl FromStr for Window {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.replace(['–', '—'], "-");
        let text =
            text.split_whitespace().collect::<Vec<_>>().join(" ").replace(" - ", "-").replace(", ", ",");
        let (days, times, zone) = match text.split(' ').collect::<Vec<_>>()[..] {
            [days, times, zone] => (days, times, zone),
            [times, zone] if times.contains(':') => ("mon-sun", times, zone),
            // The zones of cron, CI and the operator often differ.
            [.., times] if times.contains(':') => return Err(format!("the time zone is missing: {FORM}")),
            _ => return Err(FORM.to_owned()),
        };
        let (start, end) =
            times.split_once('-').and_then(|(start, end)| time(start).zip(time(end))).ok_or(FORM)?;
        if start == end && !times.ends_with("24:00") {
            return Err("the window ends when it begins".to_owned());
        }
        let zone = match zone.eq_ignore_ascii_case("UTC") {
            true => TimeZone::UTC,
            false => {
                TimeZone::get(zone).map_err(|_| format!("this computer knows no time zone {zone}: {FORM}"))?
            }
        };
        Ok(Self { days: parse_days(&days.to_lowercase()).ok_or(FORM)?, start, end, zone })
    }
}

fn time(text: &str) -> Option<Time> {
    match text.split_once(':')? {
        ("24", "00") => Some(Time::midnight()),
        (hour, rest) => format!("{hour:0>2}:{rest}").parse().ok(),
    }
}

fn parse_days(text: &str) -> Option<[bool; 7]> {
    let number = |name: &str| DAYS.iter().position(|day| name.len() >= 3 && day.starts_with(name));
    let mut days = [false; 7];
    for range in text.split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let (first, last) = (number(first)?, number(last)?);
        (0..=(last + 7 - first) % 7).for_each(|offset| days[(first + offset) % 7] = true);
    }
    Some(days)
}

impl Window {
    /// Start and end of the window that is open at `now`, or else of the next one.
    pub fn around(&self, now: Timestamp) -> Option<(Timestamp, Timestamp)> {
        let yesterday = now.to_zoned(self.zone.clone()).date().yesterday().ok()?;
        let on = |day: Date| {
            let last = if self.end <= self.start { day.tomorrow().ok()? } else { day };
            let at = |day: Date, time| self.zone.to_timestamp(day.to_datetime(time)).ok();
            at(day, self.start).zip(at(last, self.end))
        };
        let is_chosen =
            |day: &Date| self.days[usize::from(day.weekday().to_monday_zero_offset().unsigned_abs())];
        // A change to summer time can swallow a whole window.
        yesterday
            .series(1.day())
            .take(16)
            .filter(is_chosen)
            .filter_map(on)
            .find(|(start, end)| start < end && now < *end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-12-26 is a Saturday.
    fn around(window: &str, now: &str) -> String {
        let (start, end) =
            window.parse::<Window>().unwrap().around(format!("2026-12-{now}Z").parse().unwrap()).unwrap();
        format!("{} to {}", start.strftime("%dT%H:%M"), end.strftime("%dT%H:%M"))
    }

    #[test]
    fn a_window_is_open_until_its_end_also_across_midnight() {
        for (window, now, expected) in [
            ("Sat 02:00-05:00 UTC", "26T04:59", "26T02:00 to 26T05:00"),
            ("Sat 02:00-05:00 UTC", "26T05:00", "02T02:00 to 02T05:00"),
            ("friday  22:00 – 1:30 utc", "26T01:00", "25T22:00 to 26T01:30"),
            ("Sun-Tue, Thu 0:00-24:00 UTC", "23T12:00", "24T00:00 to 25T00:00"),
            ("02:00-05:00 UTC", "23T12:00", "24T02:00 to 24T05:00"),
        ] {
            assert_eq!(around(window, now), expected, "{window}");
        }
        if TimeZone::get("Europe/Berlin").is_ok() {
            assert_eq!(around("Sat 00:30-02:00 Europe/Berlin", "25T23:45"), "25T23:30 to 26T01:00");
        }
    }

    #[test]
    fn unclear_windows_are_refused() {
        for text in [
            "",
            "Sat 02:00-05:00",
            "Sa 02:00-05:00 UTC",
            "Sat 2-5 UTC",
            "02:00-02:00 UTC",
            "Sat 02:00-25:00 UTC",
            "02:00-05:00 Mars",
        ] {
            assert!(text.parse::<Window>().is_err(), "{text}");
        }
    }
}
