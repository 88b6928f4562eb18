//! Images of test pods, as an OCI layout for `slipway lab load`. All have the same layer, so nodes pull only one.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use image_format::contents::Contents;
use image_format::manifest::{Kind, Manifest, Merged, Node};
use image_format::oci::{self, Image, Layer, Process};
use image_format::{Digest, tar};
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};
use trust::pki::{Authority, Validity};

use crate::run::component;

/// The components with the layer's files.
pub const COMPONENTS: [&str; 4] = ["e2e-agnhost", "e2e-files", "e2e-userland", "etcd"];
/// Prints its effective user, to test that pods can forbid setuid programs.
const SETUID: &str = "/usr/local/bin/nnp";
/// Of the certificate with which pods serve HTTPS.
const LIFETIME: Duration = Duration::from_hours(30 * 24);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImageSpec {
    /// Name without a tag. The suite knows the tags that it uses.
    repository: String,
    /// In the terms of OCI: `Entrypoint`, `Cmd`, `User`.
    process: Process,
}

impl ImageSpec {
    fn is_for(&self, name: &str) -> bool {
        name.rsplit_once(':').is_some_and(|(repository, _)| repository == self.repository)
    }
}

/// The host files of a layer.
struct Files(BTreeMap<Digest, PathBuf>);

impl Contents for Files {
    fn open(&self, digest: &Digest) -> io::Result<Box<dyn Read + '_>> {
        let path = self.0.get(digest).ok_or(io::ErrorKind::NotFound)?;
        Ok(Box::new(File::open(path)?))
    }
}

/// Writes a layout to `directory`, with an image for each of `names` that has a spec.
pub fn write(specs: &[ImageSpec], names: &[String], directory: &Path) -> Result<()> {
    let blobs = directory.join("blobs/sha256");
    fs::create_dir_all(&blobs).with_context(|| format!("creating {}", blobs.display()))?;
    let (manifest, files) = root_file_system(directory)?;
    let layer = Layer::of(&manifest, &files).context("reading the files of test images")?;
    let path = blobs.join(layer.digest.to_string());
    let file = File::create(&path).with_context(|| format!("creating {}", path.display()))?;
    tar::write(&manifest, &files, 0, BufWriter::new(file))
        .with_context(|| format!("writing {}", path.display()))?;
    let mut listed = Vec::new();
    for spec in specs {
        let mut names = names.iter().filter(|name| spec.is_for(name)).peekable();
        ensure!(names.peek().is_some(), "the suite uses no image {}", spec.repository);
        for name in names {
            let image = Image { name: name.clone(), process: spec.process.clone(), layer };
            for (path, bytes) in oci::write(&image, "amd64")? {
                if path == "index.json" {
                    let index: Value = serde_json::from_slice(&bytes).context("reading an image's index")?;
                    listed.extend(index["manifests"].as_array().cloned().unwrap_or_default());
                } else {
                    fs::write(directory.join(&path), bytes).with_context(|| format!("writing {path}"))?;
                }
            }
        }
    }
    let index = json!({ "schemaVersion": 2, "manifests": listed });
    fs::write(directory.join("index.json"), index.to_string()).context("writing index.json")
}

/// Merges the components, and adds a certificate. The certificate's files are stored in `directory`.
fn root_file_system(directory: &Path) -> Result<(Manifest, Files)> {
    let mut tree = Merged::new();
    let mut files = BTreeMap::new();
    for name in COMPONENTS {
        let directory = component(name)?;
        let path = directory.with_file_name("manifest.json");
        let text = fs::read(&path).with_context(|| format!("reading {}", path.display()))?;
        let manifest = Manifest::from_json(&text).with_context(|| format!("reading {}", path.display()))?;
        for (path, node) in manifest.iter() {
            let mut node = Node::clone(node);
            if path.as_str() == SETUID {
                node.mode = 0o4755;
            }
            if let Kind::File { sha256, .. } = node.kind {
                files.insert(sha256, directory.join(path.relative()));
            }
            tree.add_node(name, path, &node).context("merging the components of test images")?;
        }
    }
    let validity = Validity::starting(Timestamp::now(), LIFETIME)?;
    let issued = Authority::generate("localhost", validity).context("making a certificate for test pods")?;
    for (name, text) in [("localhost.crt", issued.certificate), ("localhost.key", issued.key)] {
        let (digest, path) = (Digest::of(text.as_bytes()), directory.join(name));
        fs::write(&path, &text).with_context(|| format!("writing {}", path.display()))?;
        let node = Node::file(digest, text.len() as u64, 0o644);
        tree.add_node(name, &format!("/{name}").parse()?, &node).context("adding a certificate")?;
        files.insert(digest, path);
    }
    Ok((tree.manifest().clone(), Files(files)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_is_for_all_tags_of_its_repository() {
        let spec = ImageSpec { repository: "host:5000/agnhost".to_owned(), process: Process::default() };
        assert!(spec.is_for("host:5000/agnhost:2.55") && spec.is_for("host:5000/agnhost:2.66.1"));
        assert!(!spec.is_for("host:5000/agnhost-2:1") && !spec.is_for("other/agnhost:2.55"));
    }
}
