//! Vulnerability feeds with made-up entries.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;

use anyhow::Result;
use jiff::Timestamp;
use serde_json::{Value, json};

/// `fixes` has a vulnerability's id, its source package and the fixed version.
pub fn write(directory: &Path, fixes: &[(&str, &str, String)]) -> Result<()> {
    let release = |state: Value| json!({ "releases": { "trixie": state } });
    let mut tracker = json!({ "linux": { "CVE-2099-9": release(json!({ "status": "open" })) } });
    for (id, source, fixed) in fixes {
        tracker[source][id] = release(json!({ "status": "resolved", "fixed_version": fixed }));
    }
    fs::create_dir_all(directory)?;
    fs::write(directory.join("debian.json"), tracker.to_string())?;
    for (file, id, ecosystem, name) in
        [("go.zip", "GO-2099-1", "Go", "golang.org/x/net"), ("rust.zip", "RUSTSEC-2099-1", "Rust", "rustls")]
    {
        let ranges = json!([{ "type": "SEMVER", "events": [{ "introduced": "0" }, { "fixed": "99.0.0" }] }]);
        let affected = json!([{ "package": { "ecosystem": ecosystem, "name": name }, "ranges": ranges }]);
        let mut zip = zip::ZipWriter::new(File::create(directory.join(file))?);
        zip.start_file(format!("ID/{id}.json"), zip::write::SimpleFileOptions::default())?;
        zip.write_all(
            json!({ "id": id, "modified": Timestamp::now(), "affected": affected }).to_string().as_bytes(),
        )?;
        zip.finish()?;
    }
    Ok(fs::write(directory.join("downloaded"), Timestamp::now().to_string())?)
}
