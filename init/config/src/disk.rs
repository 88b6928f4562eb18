//! How a config names the machine's disk.

use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Selects a disk, for example `{ serial = "S4EWNX0M" }`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum DiskSelector {
    /// The device node. Its name may change when disks are added, except in `/dev/disk/by-id`.
    #[cfg_attr(feature = "schema", schemars(example = &"/dev/sda"))]
    Path(PathBuf),
    /// The serial number or World Wide Name, as `lsblk --nodeps --output NAME,SERIAL,WWN` prints them.
    #[cfg_attr(feature = "schema", schemars(example = &"S4EWNX0M"))]
    Serial(String),
    /// The model name, in which `*` is a wildcard.
    #[cfg_attr(feature = "schema", schemars(example = &"Samsung SSD 980*"))]
    Model(String),
    /// The size, as printed on the disk's label or by `lsblk`.
    #[cfg_attr(feature = "schema", schemars(example = &"480 GB"))]
    Size(DiskSize),
}

impl DiskSelector {
    /// Whether the selector names a disk, and not a place or a kind: another disk never matches, even if disks are replaced or
    /// found first.
    pub fn is_unique(&self) -> bool {
        match self {
            Self::Serial(_) => true,
            Self::Path(path) => path.starts_with("/dev/disk/by-id"),
            Self::Model(_) | Self::Size(_) => false,
        }
    }
}

impl fmt::Display for DiskSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Path(path) => write!(f, "path {}", path.display()),
            Self::Serial(serial) => write!(f, "serial {serial}"),
            Self::Model(model) => write!(f, "model {model}"),
            Self::Size(size) => write!(f, "size {}", size.text),
        }
    }
}

/// The size of a disk as its vendor gives it, such as `480 GB`, or as `lsblk` prints it, such as `447.1G`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub struct DiskSize {
    text: String,
    bytes: u64,
    /// Half of the last digit after a decimal point.
    rounding: u64,
    /// The size of a virtual disk, if its description says GB for GiB.
    binary: u64,
}

impl DiskSize {
    /// Disks have up to 1 % more or less than their label says.
    pub fn matches(&self, bytes: u64) -> bool {
        self.bytes.abs_diff(bytes) <= self.rounding.max(self.bytes / 100) || bytes == self.binary
    }
}

impl TryFrom<String> for DiskSize {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        let wrong = || format!("{text:?} is not a size such as \"480 GB\" or \"1.92 TB\"");
        let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').ok_or_else(wrong)?;
        let (digits, unit) = text.split_at(end);
        let (unit, binary): (u64, u64) = match unit.trim() {
            "MB" => (1_000_000, 1 << 20),
            "GB" => (1_000_000_000, 1 << 30),
            "TB" => (1_000_000_000_000, 1 << 40),
            "MiB" | "M" => (1 << 20, 1 << 20),
            "GiB" | "G" => (1 << 30, 1 << 30),
            "TiB" | "T" => (1 << 40, 1 << 40),
            _ => return Err(wrong()),
        };
        let number = digits.parse::<f64>().map_err(|_| wrong())?;
        let size = |unit: u64| (number * unit as f64) as u64;
        let decimals = digits.split_once('.').map_or(0, |(_, decimals)| decimals.len());
        let rounding =
            if decimals == 0 { 0 } else { (unit as f64 * 0.5 / 10_f64.powi(decimals as i32)) as u64 };
        if size(unit) == 0 {
            return Err(wrong());
        }
        // Older machines do not know the units of `lsblk`.
        let suffix = if text.ends_with(['M', 'G', 'T']) { "iB" } else { "" };
        Ok(Self { bytes: size(unit), binary: size(binary), rounding, text: format!("{text}{suffix}") })
    }
}

impl From<DiskSize> for String {
    fn from(size: DiskSize) -> Self {
        size.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_selected_by_the_size_on_its_label() {
        #[derive(Deserialize)]
        struct Entry {
            disk: DiskSelector,
        }
        let parse = |size: &str| toml::from_str::<Entry>(&format!("disk = {{ size = {size:?} }}"));
        let DiskSelector::Size(size) = parse("480 GB").unwrap().disk else { panic!() };
        assert!(size.matches(480_103_981_056) && !size.matches(500_107_862_016));
        let DiskSelector::Size(size) = parse("1.92TB").unwrap().disk else { panic!() };
        assert!(size.matches(1_920_383_410_176));
        let DiskSelector::Size(size) = parse("10 GiB").unwrap().disk else { panic!() };
        assert!(size.matches(10 << 30));
        let DiskSelector::Size(size) = parse("8 GB").unwrap().disk else { panic!() };
        assert!(size.matches(8 << 30) && size.matches(8_000_000_000) && !size.matches((8 << 30) + 512));
        // What `lsblk` prints for disks of 500 GB and 2 TB.
        let DiskSelector::Size(size) = parse("465.8G").unwrap().disk else { panic!() };
        assert!(size.matches(500_107_862_016) && !size.matches(480_103_981_056));
        let DiskSelector::Size(size) = parse("1.8T").unwrap().disk else { panic!() };
        assert!(size.matches(2_000_398_934_016));
        assert_eq!(String::from(size), "1.8TiB");
        for wrong in ["480", "GB", "0 GB", "1.2.3 GB", "480 GX", "-1 GB", ""] {
            assert!(parse(wrong).is_err(), "{wrong:?}");
        }
    }
}
