//! Wear, errors and temperature of disks, from smartctl.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use node_api::reply::DiskHealth;
use node_common::disk_requests::HEALTH;
use node_common::files::{self, FileError};
use node_common::{disks, process};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(60);
/// ATA's attributes for reallocated and pending sectors, and for errors that the disk could not correct.
const ATA_ERRORS: [u64; 3] = [5, 197, 187];

/// By the kernel's sequence number, which a replacement does not inherit.
pub(super) type Readings = BTreeMap<String, DiskHealth>;

/// `known` has the readings before. A disk that sleeps or does not answer keeps its last one, and so its alarm.
pub(super) fn publish(known: &mut Readings) -> Result<(), FileError> {
    let mut before = std::mem::take(known);
    let mut all = BTreeMap::new();
    for disk in fs::read_dir("/sys/block").into_iter().flatten().flatten() {
        let (name, path) = (disk.file_name().to_string_lossy().into_owned(), disk.path());
        if !(name.starts_with("sd") || name.starts_with("nvme")) || !disks::is_local(&path) {
            continue;
        }
        let number = fs::read_to_string(path.join("diskseq")).unwrap_or_else(|_| name.clone());
        if let Some(health) = read(&disks::node(&path)).or_else(|| before.remove(&number)) {
            known.insert(number, health.clone());
            all.insert(name, health);
        }
    }
    // This type always encodes.
    files::replace(Path::new(HEALTH), &serde_json::to_vec(&all).unwrap_or_default(), 0o644).map(drop)
}

fn read(disk: &Path) -> Option<DiskHealth> {
    let mut smartctl = Command::new("/usr/sbin/smartctl");
    smartctl.args(["--json=c", "--nocheck=standby", "--health", "--attributes", "--log=ssd"]);
    // Its exit status has a bit for each kind of finding.
    let output = process::output(smartctl.arg(disk), TIMEOUT);
    let output = output.inspect_err(|error| tracing::warn!(%error, ?disk, "running smartctl")).ok()?;
    parse(&serde_json::from_slice(&output.stdout).ok()?)
}

/// `None` for a disk without SMART, and for one that sleeps.
fn parse(report: &Value) -> Option<DiskHealth> {
    let number = |of: &Value, pointer| of.pointer(pointer)?.as_u64();
    let ata_errors = || {
        let rows = report.pointer("/ata_smart_attributes/table")?.as_array()?.iter();
        let rows = rows.filter(|row| number(row, "/id").is_some_and(|id| ATA_ERRORS.contains(&id)));
        // Vendors keep other counters in the upper bytes.
        rows.filter_map(|row| Some(number(row, "/raw/value")? & 0xffff)).reduce(u64::saturating_add)
    };
    let ata_wear = || {
        let pages = report.pointer("/ata_device_statistics/pages")?.as_array()?.iter();
        let mut rows = pages.filter_map(|page| page.get("table")?.as_array()).flatten();
        number(
            rows.find(|row| {
                row.get("name").is_some_and(|name| name == "Percentage Used Endurance Indicator")
            })?,
            "/value",
        )
    };
    let first =
        |pointers: [&'static str; 2]| pointers.into_iter().find_map(|pointer| number(report, pointer));
    Some(DiskHealth {
        failing: !report.pointer("/smart_status/passed")?.as_bool()?,
        wear_percent: first([
            "/nvme_smart_health_information_log/percentage_used",
            "/scsi_percentage_used_endurance_indicator",
        ])
        .or_else(ata_wear),
        errors: first(["/nvme_smart_health_information_log/media_errors", "/scsi_grown_defect_list"])
            .or_else(ata_errors),
        // Virtual SCSI disks report 0.
        celsius: number(report, "/temperature/current").filter(|degrees| *degrees > 0),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_worn_sata_disk_has_the_sum_of_its_bad_sectors() {
        let attribute = |(id, value): (u64, u64)| json!({ "id": id, "raw": { "value": value } });
        let attributes = [(5, 7 << 32 | 2), (9, 30_000), (197, 1)].map(attribute);
        let wear = json!({ "name": "Percentage Used Endurance Indicator", "value": 93 });
        let report = json!({
            "smart_status": { "passed": false },
            "ata_smart_attributes": { "table": attributes },
            "ata_device_statistics": { "pages": [{ "table": [wear] }] },
        });
        assert_eq!(
            parse(&report),
            Some(DiskHealth { failing: true, wear_percent: Some(93), errors: Some(3), celsius: None })
        );
        assert_eq!(parse(&json!({ "smartctl": { "exit_status": 2 } })), None);
    }
}
