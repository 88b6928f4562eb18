//! `slipway audit` with an SBOM as Slipway 0.3 wrote it, and made-up advisories.

use std::fs::File;
use std::io::Write as _;

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::office::{Office, has};

fn advisory(id: &str, ecosystem: &str, name: &str, fixed: &str) -> Value {
    let ranges = json!([{ "type": "SEMVER", "events": [{ "introduced": "0" }, { "fixed": fixed }] }]);
    let affected = json!([{ "package": { "ecosystem": ecosystem, "name": name }, "ranges": ranges }]);
    json!({ "id": id, "modified": Timestamp::now(), "affected": affected })
}

fn write_feed(office: &Office, name: &str, advisories: &[Value]) {
    let mut zip = zip::ZipWriter::new(File::create(office.path(name)).unwrap());
    for (number, advisory) in advisories.iter().enumerate() {
        zip.start_file(format!("ID-{number}.json"), zip::write::SimpleFileOptions::default()).unwrap();
        zip.write_all(advisory.to_string().as_bytes()).unwrap();
    }
    zip.finish().unwrap();
}

#[test]
fn old_programs_are_found_with_their_severity() {
    let office = Office::new();
    let packages = [
        ("OperatingSystem-debian", "debian", "13"),
        ("deb-1", "linux", "6.12.1-1"),
        ("component-1", "runc", "1.3.0"),
        ("component-2", "etcd", "3.6.1"),
        ("go-1", "go.etcd.io/etcd/server/v3", "v3.6.1"),
        ("crate-1", "rustls", "0.23.0"),
    ];
    let packages = packages.map(|(id, name, version)| {
        let source = format!("built package from: {name} {version}");
        json!({ "SPDXID": format!("SPDXRef-{id}"), "name": name, "versionInfo": version, "sourceInfo": source })
    });
    office.write("sbom", &json!({ "packages": packages }).to_string());
    office.write("downloaded", &Timestamp::now().to_string());
    let releases = json!({ "trixie": { "status": "open", "urgency": "low" } });
    office.write("debian.json", &json!({ "linux": { "CVE-1": { "releases": releases } } }).to_string());
    let mut ancient = advisory("GO-3", "Go", "go.etcd.io/etcd/v3", "3.4.10");
    let affected = &mut ancient["affected"][0];
    affected["ecosystem_specific"] = json!({ "custom_ranges": affected["ranges"] });
    affected["ranges"][0]["events"] = json!([{ "introduced": "0" }]);
    let runc = advisory("GO-1", "Go", "github.com/opencontainers/runc", "1.3.3");
    write_feed(&office, "go.zip", &[runc, advisory("GO-2", "Go", "go.etcd.io/etcd/v3", "3.6.9"), ancient]);
    let mut rustls = advisory("RUSTSEC-1", "crates.io", "rustls", "0.23.5");
    rustls["severity"] =
        json!([{ "type": "CVSS_V3", "score": "CVSS:3.1/AV:N/AC:L/PR:N/UI:N/S:U/C:H/I:H/A:H" }]);
    write_feed(&office, "rust.zip", &[rustls]);

    let table = office.exits(3, "slipway audit sbom --feeds . --unfixed");
    let words = Vec::from_iter(table.split_whitespace()).join(" ");
    for row in [
        "1.3.3 unrated GO-1",
        "3.6.9 unrated GO-2",
        "low CVE-1",
        "critical RUSTSEC-1",
        "2 that a rebuild fixes",
    ] {
        has(&words, row);
    }
    assert!(!table.contains("GO-3"), "{table}");
    has(&office.exits(3, "slipway audit sbom --feeds . --json"), r#""severity":"critical""#);
}
