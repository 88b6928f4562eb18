//! Reads `Packages` files: the packages of a suite.

use std::io;

use anyhow::{Context as _, Result, ensure};
use debversion::Version;

use super::relation::{Relation, parse};
use crate::lock::LockedPackage;
use crate::profile::Suite;

/// The names of a package list, smallest file first.
pub const FILES: [&str; 3] = ["Packages.xz", "Packages.gz", "Packages"];

#[derive(Debug, Clone)]
pub struct Candidate {
    pub package: LockedPackage,
    pub version: Version,
    /// From 0 (`required`) to 4.
    pub priority: u8,
    pub provides: Vec<Relation>,
    /// Parsed on demand: a lock needs a few hundred of 60,000 packages.
    depends: String,
}

impl Candidate {
    /// `Pre-Depends` and `Depends`.
    pub fn depends(&self) -> Result<Vec<Vec<Relation>>> {
        parse(&self.depends)
    }
}

/// `name` is one of [`FILES`].
pub fn decompress(name: &str, file: impl io::Read) -> io::Result<String> {
    match name.rsplit('.').next() {
        Some("xz") => io::read_to_string(liblzma::read::XzDecoder::new_multi_decoder(file)),
        Some("gz") => io::read_to_string(flate2::read::MultiGzDecoder::new(file)),
        _ => io::read_to_string(file),
    }
}

pub fn read(suite: &Suite, text: &str) -> Result<Vec<Candidate>> {
    let paragraphs = deb822_fast::Deb822::iter_paragraphs_from_reader(text.as_bytes());
    paragraphs
        .map(|paragraph| {
            let paragraph = paragraph.with_context(|| format!("parsing the package list of {suite}"))?;
            let name = paragraph.get("Package").unwrap_or_default();
            candidate(suite, name, &paragraph)
                .with_context(|| format!("parsing the package {name:?} in the package list of {suite}"))
        })
        .collect()
}

fn candidate(suite: &Suite, name: &str, paragraph: &deb822_fast::Paragraph) -> Result<Candidate> {
    let field = |field: &str| paragraph.get(field).with_context(|| format!("it has no field {field}"));
    let text = field("Version")?;
    let version = text.parse().ok().with_context(|| format!("malformed version {text:?}"))?;
    let path = field("Filename")?;
    ensure!(
        !path.starts_with('/') && path.split('/').all(|part| part != ".."),
        "the path {path:?} leads out of the archive"
    );
    let provides = parse(paragraph.get("Provides").unwrap_or_default())?.into_iter().flatten().collect();
    let depends: Vec<&str> =
        ["Pre-Depends", "Depends"].iter().filter_map(|field| paragraph.get(field)).collect();
    let package = LockedPackage {
        name: name.to_owned(),
        version: text.to_owned(),
        architecture: field("Architecture")?.to_owned(),
        suite: suite.clone(),
        source: source(name, text, paragraph.get("Source")),
        path: path.to_owned(),
        size: field("Size")?.parse().context("parsing the field Size")?,
        sha256: field("SHA256")?.parse().context("parsing the field SHA256")?,
    };
    let priority = match paragraph.get("Priority").unwrap_or_default() {
        "required" => 0,
        "important" => 1,
        "standard" => 2,
        "optional" => 3,
        _ => 4,
    };
    Ok(Candidate { package, version, priority, provides, depends: depends.join(", ") })
}

/// `name version` of the source package. The field contains only differences from the binary package.
fn source(name: &str, version: &str, field: Option<&str>) -> String {
    match field.map(str::trim) {
        None => format!("{name} {version}"),
        Some(field) => match field.split_once(" (") {
            Some((source, rest)) => format!("{source} {}", rest.trim_end_matches(')')),
            None => format!("{field} {version}"),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "\
Package: mawk
Version: 1.3.4-1
Priority: required
Architecture: amd64
Provides: awk
Pre-Depends: libc6 (>= 2.38)
Description: a
 b
Filename: pool/main/m/mawk/mawk_1.3.4-1_amd64.deb
Size: 141
SHA256: 7778d3e3f303b7ddb8ce0fe7c8d57473a076c6bf2e8f241f75421d2396352498

Package: gcc
Source: gcc-defaults (1.220)
Version: 4:14.2.0-1
Architecture: amd64
Filename: pool/main/g/gcc.deb
Size: 1
SHA256: 7778d3e3f303b7ddb8ce0fe7c8d57473a076c6bf2e8f241f75421d2396352498
";

    #[test]
    fn packages_have_names_that_they_provide_and_dependencies() {
        let found = read(&Suite::default(), TEXT).unwrap();
        assert_eq!(found.len(), 2);
        assert_eq!(found[0].provides[0].name, "awk");
        assert_eq!(found[0].depends().unwrap()[0][0].to_string(), "libc6 (>= 2.38)");
        assert_eq!(found[1].package.source, "gcc-defaults 1.220");
    }

    #[test]
    fn a_path_that_leads_out_of_the_archive_is_refused() {
        let text = TEXT.replace("pool/main/m", "pool/../../etc");
        assert!(read(&Suite::default(), &text).is_err());
    }
}
