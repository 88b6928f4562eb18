//! Imports images from archives of `docker save` and from OCI layouts, as directories or tar files, also compressed ones.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Cursor, Read, Seek, SeekFrom};
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use image_format::Digest;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tempfile::NamedTempFile;

use super::{ImageStore, Manifest, compressed, full_name};

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
/// containerd detects compressed layers by their content.
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar";
/// Annotations with the image's name: containerd's and Docker's, and the one of the OCI specification.
const NAMES: [&str; 2] = ["io.containerd.image.name", "org.opencontainers.image.ref.name"];
/// Limits manifests and configs.
const DOCUMENT_MAX: u64 = 8 << 20;

/// The files of an archive.
#[derive(Debug)]
pub struct Archive {
    path: PathBuf,
    /// Offset and size of each file, unless the archive is a directory.
    tar: Option<BTreeMap<String, (u64, u64)>>,
    /// The file at `path`, if the archive was compressed.
    _unpacked: Option<NamedTempFile>,
}

/// An entry of `manifest.json` in archives of `docker save`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerImage {
    config: String,
    repo_tags: Option<Vec<String>>,
    layers: Vec<String>,
}

#[derive(Deserialize)]
struct Index {
    manifests: Vec<Descriptor>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Descriptor {
    media_type: String,
    digest: String,
    platform: Option<Platform>,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct ImageManifest {
    config: Descriptor,
    layers: Vec<Descriptor>,
}

/// Also the part of an image's config that matters here.
#[derive(Deserialize)]
struct Platform {
    architecture: String,
    os: String,
}

impl Platform {
    fn is_ours(&self) -> bool {
        self.architecture == "amd64" && self.os == "linux"
    }
}

impl Archive {
    /// A compressed archive is unpacked to a file beside the images of `store`. `advance` is called with the size of each step.
    pub fn open(path: &Path, store: &ImageStore, advance: &dyn Fn(u64)) -> Result<Self> {
        let is_directory = std::fs::metadata(path)?.is_dir();
        let unpacked = if is_directory { None } else { compressed::unpack(path, &store.directory, advance)? };
        let path = unpacked.as_ref().map_or(path, |file| file.path()).to_owned();
        let tar = if is_directory { None } else { Some(entries(&path)?) };
        let archive = Self { path, tar, _unpacked: unpacked };
        ensure!(
            archive.file("manifest.json")?.is_some() || archive.file("index.json")?.is_some(),
            UnknownFormat
        );
        Ok(archive)
    }

    /// Copies all images of the archive to `store`, and returns their full names.
    pub fn import(&self, store: &ImageStore, advance: &dyn Fn(u64)) -> Result<Vec<String>> {
        let mut names = Vec::new();
        // Newer versions of Docker write an OCI layout, too, but only this file has all names.
        let images: Vec<(Vec<String>, Manifest)> = if self.file("manifest.json")?.is_some() {
            let images: Vec<DockerImage> = self.json("manifest.json")?;
            images.iter().map(|image| self.docker_image(image, store, advance)).collect::<Result<_>>()?
        } else {
            let index: Index = self.json("index.json")?;
            index
                .manifests
                .iter()
                .map(|manifest| self.oci_image(manifest, store, advance))
                .collect::<Result<_>>()?
        };
        for (tags, manifest) in images {
            for tag in tags {
                let name = full_name(&tag)?;
                store.add_name(name.clone(), manifest.clone())?;
                names.push(name);
            }
        }
        Ok(names)
    }

    fn docker_image(
        &self,
        image: &DockerImage,
        store: &ImageStore,
        advance: &dyn Fn(u64),
    ) -> Result<(Vec<String>, Manifest)> {
        let tags = image.repo_tags.clone().unwrap_or_default();
        ensure!(!tags.is_empty(), "the image has no name: save it by its name, not by its id");
        check_platform(&self.json(&image.config)?)?;
        let add = |name: &str, media_type: &str| -> Result<serde_json::Value> {
            let (mut file, _) = self.required(name)?;
            let (digest, size) = store.add_blob(&mut file, advance)?;
            Ok(json!({ "mediaType": media_type, "digest": format!("sha256:{digest}"), "size": size }))
        };
        let layers = image.layers.iter().map(|layer| add(layer, LAYER)).collect::<Result<Vec<_>>>()?;
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": MANIFEST,
            "config": add(&image.config, CONFIG)?,
            "layers": layers,
        });
        let (digest, _) = store.add_blob(&mut Cursor::new(manifest.to_string()), |_| ())?;
        Ok((tags, Manifest { digest: format!("sha256:{digest}"), media_type: MANIFEST.to_owned() }))
    }

    fn oci_image(
        &self,
        listed: &Descriptor,
        store: &ImageStore,
        advance: &dyn Fn(u64),
    ) -> Result<(Vec<String>, Manifest)> {
        // Some tools write only a tag, which is no name.
        let is_name = |name: &&String| name.contains(['/', ':']);
        let Some(name) = NAMES.iter().filter_map(|key| listed.annotations.get(*key)).find(is_name) else {
            bail!("the image has no name: its index needs the annotation {}", NAMES[0]);
        };
        let nested: Index;
        let descriptor = if listed.media_type.contains("index") || listed.media_type.contains("list") {
            nested = self.json(&blob_path(&listed.digest)?)?;
            let ours = |manifest: &&Descriptor| manifest.platform.as_ref().is_some_and(Platform::is_ours);
            nested.manifests.iter().find(ours).context("the image is not available for linux/amd64")?
        } else {
            listed
        };
        let manifest: ImageManifest = self.json(&blob_path(&descriptor.digest)?)?;
        check_platform(&self.json(&blob_path(&manifest.config.digest)?)?)?;
        for blob in manifest.layers.iter().chain([&manifest.config, descriptor]) {
            // Several images can have the same layers.
            let digest = blob.digest.strip_prefix("sha256:").and_then(|hex| hex.parse().ok());
            if digest.is_some_and(|digest| store.blob(&digest).is_file()) {
                continue;
            }
            let (mut file, _) = self.required(&blob_path(&blob.digest)?)?;
            let (digest, _) = store.add_blob(&mut file, advance)?;
            ensure!(blob.digest == format!("sha256:{digest}"), "blob {} is corrupt", blob.digest);
        }
        let manifest =
            Manifest { digest: descriptor.digest.clone(), media_type: descriptor.media_type.clone() };
        Ok((vec![name.clone()], manifest))
    }

    fn json<T: DeserializeOwned>(&self, name: &str) -> Result<T> {
        let (file, _) = self.required(name)?;
        serde_json::from_reader(file.take(DOCUMENT_MAX)).with_context(|| format!("parsing {name}"))
    }

    fn required(&self, name: &str) -> Result<(Box<dyn Read>, u64)> {
        self.file(name)?.with_context(|| format!("the archive has no {name}"))
    }

    /// The content and size of a file in the archive.
    fn file(&self, name: &str) -> Result<Option<(Box<dyn Read>, u64)>> {
        let open = |path: &Path| File::open(path).with_context(|| format!("opening {}", path.display()));
        let Some(entries) = &self.tar else {
            let path = self.path.join(name);
            let inside = Path::new(name).components().all(|part| matches!(part, Component::Normal(_)));
            if !inside || !path.is_file() {
                return Ok(None);
            }
            let file = open(&path)?;
            let size = file.metadata().with_context(|| format!("reading {}", path.display()))?.len();
            return Ok(Some((Box::new(file), size)));
        };
        let Some((offset, size)) = entries.get(name) else { return Ok(None) };
        let mut file = open(&self.path)?;
        file.seek(SeekFrom::Start(*offset)).with_context(|| format!("reading {}", self.path.display()))?;
        Ok(Some((Box::new(file.take(*size)), *size)))
    }
}

#[derive(Debug, thiserror::Error)]
#[error("this is neither an archive of docker save nor an OCI image layout")]
struct UnknownFormat;

/// The offset and size of each file in a tar file.
fn entries(path: &Path) -> Result<BTreeMap<String, (u64, u64)>> {
    let file = File::open(path)?;
    let mut archive = tar::Archive::new(file);
    let mut entries = BTreeMap::new();
    for entry in archive.entries_with_seek()? {
        let entry = entry.map_err(|_| UnknownFormat)?;
        let name = String::from_utf8_lossy(&entry.path_bytes()).trim_start_matches("./").to_owned();
        let place = match entry.link_name_bytes() {
            // Docker before version 25 links layers that occur twice: `../ID/layer.tar`.
            Some(target) => {
                let target = String::from_utf8_lossy(&target).trim_start_matches("../").to_owned();
                entries.get(&target).copied()
            }
            None => Some((entry.raw_file_position(), entry.size())),
        };
        if let Some(place) = place {
            entries.insert(name, place);
        }
    }
    Ok(entries)
}

fn blob_path(digest: &str) -> Result<String> {
    let hex = digest.strip_prefix("sha256:").and_then(|hex| hex.parse::<Digest>().ok());
    Ok(format!("blobs/sha256/{}", hex.with_context(|| format!("{digest:?} is not a sha256 digest"))?))
}

fn check_platform(platform: &Platform) -> Result<()> {
    ensure!(
        platform.is_ours(),
        "the image is for {}/{}, and the machines are linux/amd64",
        platform.os,
        platform.architecture
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG_JSON: &str = r#"{"architecture":"amd64","os":"linux","rootfs":{}}"#;

    fn tar(path: &Path, files: &[(&str, &str)]) {
        let mut tar = tar::Builder::new(File::create(path).unwrap());
        for (name, content) in files {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            header.set_mode(0o644);
            tar.append_data(&mut header, name, content.as_bytes()).unwrap();
        }
        tar.finish().unwrap();
    }

    /// Imports an archive, and returns the names and the manifest of the last one.
    fn import(path: &Path) -> Result<(Vec<String>, serde_json::Value)> {
        let directory = tempfile::tempdir()?;
        let store = ImageStore::of(directory.path());
        let names = Archive::open(path, &store, &|_| ())?.import(&store, &|_| ())?;
        let (_, manifest) = store.names()?.pop_last().context("no image")?;
        let digest = manifest.digest.strip_prefix("sha256:").context("no digest")?.parse()?;
        Ok((names, serde_json::from_slice(&std::fs::read(store.blob(&digest))?)?))
    }

    #[test]
    fn an_archive_of_docker_save_is_imported_with_all_its_names() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("app.tar");
        let index = r#"[{"Config":"c.json","RepoTags":["app:1","me/app:2"],"Layers":["l/layer.tar"]}]"#;
        tar(&path, &[("l/layer.tar", "layer"), ("c.json", CONFIG_JSON), ("manifest.json", index)]);
        let (names, manifest) = import(&path).unwrap();
        assert_eq!(names, ["docker.io/library/app:1", "docker.io/me/app:2"]);
        assert_eq!(manifest["layers"][0]["digest"], format!("sha256:{}", Digest::of(b"layer")));
    }

    #[test]
    fn compressed_archives_are_recognised_by_their_contents() {
        use std::io::Write;
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("app.tar");
        let index = r#"[{"Config":"c.json","RepoTags":["app:1"],"Layers":["layer.tar"]}]"#;
        tar(&path, &[("layer.tar", "layer"), ("c.json", CONFIG_JSON), ("manifest.json", index)]);
        let archive = std::fs::read(&path).unwrap();
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(&archive).unwrap();
        let mut xz = liblzma::write::XzEncoder::new(Vec::new(), 0);
        xz.write_all(&archive).unwrap();
        let zstd = zstd::encode_all(&archive[..], 1).unwrap();
        for compressed in [gzip.finish().unwrap(), xz.finish().unwrap(), zstd] {
            std::fs::write(&path, &compressed).unwrap();
            assert_eq!(import(&path).unwrap().0, ["docker.io/library/app:1"]);
            std::fs::write(&path, &compressed[..compressed.len() / 2]).unwrap();
            let error = format!("{:#}", import(&path).unwrap_err());
            assert!(error.contains("unpacking the archive"), "{error}");
        }
    }

    /// An OCI layout with an image for `architecture`.
    fn layout(directory: &Path, architecture: &str) {
        let blobs = directory.join("blobs/sha256");
        std::fs::create_dir_all(&blobs).unwrap();
        let blob = |content: String| {
            let digest = Digest::of(content.as_bytes()).to_string();
            std::fs::write(blobs.join(&digest), content).unwrap();
            format!("sha256:{digest}")
        };
        let config = blob(CONFIG_JSON.replace("amd64", architecture));
        let layer = blob("layer".to_owned());
        let manifest = blob(
            json!({ "config": { "mediaType": CONFIG, "digest": config },
                "layers": [{ "mediaType": LAYER, "digest": layer }] })
            .to_string(),
        );
        let index = json!({ "manifests": [{ "mediaType": MANIFEST, "digest": manifest,
            "annotations": { NAMES[1]: "app:3" } }] });
        std::fs::write(directory.join("index.json"), index.to_string()).unwrap();
    }

    #[test]
    fn an_oci_layout_is_imported_unchanged() {
        let directory = tempfile::tempdir().unwrap();
        layout(directory.path(), "amd64");
        let (names, manifest) = import(directory.path()).unwrap();
        assert_eq!(names, ["docker.io/library/app:3"]);
        assert_eq!(manifest["layers"][0]["digest"], format!("sha256:{}", Digest::of(b"layer")));
    }

    #[test]
    fn the_error_says_why_an_image_cannot_be_loaded() {
        let directory = tempfile::tempdir().unwrap();
        let error = |path: &Path| format!("{:#}", import(path).unwrap_err());
        assert!(error(&directory.path().join("missing.tar")).contains("No such file"));
        let text = directory.path().join("text");
        std::fs::write(&text, "x".repeat(2000)).unwrap();
        assert!(error(&text).contains("neither an archive of docker save nor an OCI image layout"));
        layout(directory.path(), "arm64");
        assert!(error(directory.path()).contains("the image is for linux/arm64"));
        let blob = directory.path().join("blobs/sha256").join(Digest::of(b"layer").to_string());
        layout(directory.path(), "amd64");
        std::fs::write(blob, "other").unwrap();
        assert!(error(directory.path()).contains("is corrupt"));
    }
}
