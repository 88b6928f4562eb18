//! Alarms for the health of disks.

use node_api::reply::{Alarm, DiskHealth};

const WORN_PERCENT: u64 = 90;
const HOT_CELSIUS: u64 = 70;

pub fn alarm((name, health): (&String, &DiskHealth)) -> Option<Alarm> {
    let findings = [
        health.failing.then(|| "reports that it is failing".to_owned()),
        health.wear_percent.filter(|it| *it >= WORN_PERCENT).map(|it| format!("has used {it} % of its life")),
        health.errors.filter(|it| *it > 0).map(|it| format!("has {it} media errors")),
        health.celsius.filter(|it| *it >= HOT_CELSIUS).map(|it| format!("is at {it} °C")),
    ];
    let text = Vec::from_iter(findings.into_iter().flatten()).join(", ");
    (!text.is_empty())
        .then(|| Alarm { service: "disks".to_owned(), text: format!("{name} {text}: see slipway disks") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_findings_past_their_limits_are_named() {
        let text = |health| alarm((&"sda".to_owned(), &health)).map(|alarm| alarm.text);
        let good = DiskHealth { failing: false, wear_percent: Some(89), errors: Some(0), celsius: Some(69) };
        assert_eq!(text(good.clone()), None);
        let worn = DiskHealth { wear_percent: Some(90), errors: Some(2), ..good };
        assert_eq!(
            text(worn).unwrap(),
            "sda has used 90 % of its life, has 2 media errors: see slipway disks"
        );
    }
}
