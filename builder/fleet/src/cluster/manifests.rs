//! The operator's own Kubernetes objects: files that the cluster's description lists.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use machine_config::machine::Manifests;
use machine_config::pem::Secret;
use serde_json::Value;

use super::directory::read_description;

/// Of all files together, compressed. A signed config has room for them and for a few hundred machines.
const SIZE_MAX: usize = 700 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum ManifestsError {
    #[error("encoding the objects of `manifests`: {0}")]
    Encode(#[from] std::io::Error),
    #[error(
        "the files of `manifests` have {} KiB when they are compressed, {} KiB at most: use kubectl apply for large ones",
        .0 / 1024,
        SIZE_MAX / 1024
    )]
    TooLarge(usize),
}

#[derive(Debug, Clone, PartialEq)]
pub struct ManifestFile {
    /// Relative to the description's directory.
    pub path: PathBuf,
    pub text: String,
    pub(super) objects: Vec<Value>,
}

impl ManifestFile {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, text: String::new(), objects: Vec::new() }
    }
}

/// Reads the files below `directory`.
pub fn read(directory: &Path, files: &mut [ManifestFile]) -> Result<()> {
    for file in files {
        let path = directory.join(&file.path);
        file.text = read_description(&path).context("`manifests` of the cluster's description names it")?;
        file.objects =
            images::objects::parse(&file.text).map_err(|error| anyhow!("{}: {error}", path.display()))?;
    }
    Ok(())
}

/// Packs the objects of all files for a machine config.
pub(super) fn pack(files: &[ManifestFile]) -> Result<Option<Manifests>, ManifestsError> {
    let objects: Vec<&Value> = files.iter().flat_map(|file| &file.objects).collect();
    if objects.is_empty() {
        return Ok(None);
    }
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(serde_json::to_string(&objects).map_err(std::io::Error::from)?.as_bytes())?;
    let packed = STANDARD.encode(encoder.finish()?);
    if packed.len() > SIZE_MAX {
        return Err(ManifestsError::TooLarge(packed.len()));
    }
    Ok(Some(Manifests { secret: Secret::new(packed) }))
}

/// Compressors differ between builds of `slipway`, so equal objects can have other bytes.
pub(super) fn have_same_objects(one: &Manifests, other: &Manifests) -> bool {
    let unpack = |manifests: &Manifests| {
        let packed = STANDARD.decode(manifests.secret.expose()).ok()?;
        std::io::read_to_string(GzDecoder::new(packed.as_slice())).ok()
    };
    one == other || unpack(one).is_some_and(|objects| Some(objects) == unpack(other))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const OBJECT: &str = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n";

    fn files(text: &str) -> Result<Vec<ManifestFile>> {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("apps")).unwrap();
        fs::write(directory.path().join("apps/a.yaml"), text).unwrap();
        let mut files = vec![ManifestFile::new("apps/a.yaml".into())];
        read(directory.path(), &mut files)?;
        Ok(files)
    }

    #[test]
    fn a_cluster_has_a_copy_of_the_files_and_a_config_their_objects() {
        let directory = tempfile::tempdir().unwrap();
        let key = directory.path().join("config.key");
        fs::write(&key, trust::signing::new_keys(None).unwrap().secret).unwrap();
        let text = format!("manifests = [\"apps/a.yaml\"]\n{}", crate::cluster::examples::DEMO);
        let mut plan = crate::cluster::plan::parse_shipped(&text).unwrap();
        plan.manifests = files(OBJECT).unwrap();
        let cluster = directory.path().join("cluster");
        let now = jiff::Timestamp::now();
        crate::cluster::create::create(&plan, &text, &cluster, Some(&key), now).unwrap();
        assert_eq!(fs::read_to_string(cluster.join("apps/a.yaml")).unwrap(), OBJECT);
        let key = crate::cluster::keys::load_signing_key(Some(&key)).unwrap();
        let configs = crate::cluster::directory::read_configs(&cluster, &key).unwrap();
        let packed = |name: &str| {
            let config = &configs[&name.parse().unwrap()];
            Some(config.parts.control_plane.as_ref()?.manifests.clone()?.secret)
        };
        let packed = STANDARD.decode(packed("cp1").unwrap().expose()).unwrap();
        let objects: Value = serde_json::from_reader(GzDecoder::new(packed.as_slice())).unwrap();
        assert_eq!(objects[0]["metadata"]["name"], "a");
    }

    #[test]
    fn errors_name_the_file_and_too_much_is_refused() {
        let error = files("kind: Pod\n").unwrap_err().to_string();
        assert!(error.contains("apps/a.yaml: object 1 has no `apiVersion`"), "{error}");
        let mut random = fastrand::Rng::with_seed(1);
        let noise: String = std::iter::repeat_with(|| random.alphanumeric()).take(1 << 20).collect();
        let error =
            pack(&files(&format!("{OBJECT}data: {{a: {noise}}}\n")).unwrap()).unwrap_err().to_string();
        assert!(error.contains("700 KiB at most: use kubectl apply"), "{error}");
    }
}
