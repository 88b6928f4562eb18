//! The operator's own Kubernetes objects: files that the cluster's description lists.

use std::collections::BTreeMap;
use std::fmt;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use machine_config::MachineConfig;
use machine_config::machine::Manifests;
use machine_config::pem::Secret;
use serde_json::Value;

use super::text;

/// Of all files together, compressed. A signed config has room for them and for a few hundred machines.
const SIZE_MAX: usize = 700 * 1024;
/// Of all files together. Control planes unpack twice as much, because JSON can be longer.
const TEXT_MIB_MAX: u64 = 16;

#[derive(Debug, thiserror::Error)]
pub enum ManifestsError {
    #[error("encoding the objects of `manifests`")]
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
    let mut size = 0;
    for file in files {
        let path = directory.join(&file.path);
        size += path.metadata().map_or(0, |file| file.len());
        ensure!(
            size <= TEXT_MIB_MAX << 20,
            "with {}, the files of `manifests` have more than {TEXT_MIB_MAX} MiB: use kubectl apply for large ones",
            path.display()
        );
        file.text = text::read(&path).context("`manifests` of the cluster's description names it")?;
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
    one == other || unpack(one).is_some_and(|objects| Some(objects) == unpack(other))
}

fn unpack(manifests: &Manifests) -> Option<Vec<Value>> {
    let packed = STANDARD.decode(manifests.secret.expose()).ok()?;
    serde_json::from_str(&std::io::read_to_string(GzDecoder::new(packed.as_slice())).ok()?).ok()
}

pub fn of(config: &MachineConfig) -> Option<&Manifests> {
    config.parts.control_plane.as_ref()?.manifests.as_ref()
}

/// Names the objects that are created, changed and deleted.
pub(super) fn differences(old: Option<&Manifests>, new: Option<&Manifests>) -> Vec<String> {
    if old == new {
        return Vec::new();
    }
    let [old, new] = [old, new].map(|packed| {
        let objects = packed.and_then(unpack).unwrap_or_default();
        objects.into_iter().map(|object| (Name::of(&object), object)).collect::<BTreeMap<_, _>>()
    });
    let changed = new.iter().filter(|(name, object)| old.get(name) != Some(object));
    let changed = changed.map(|(name, _)| match old.contains_key(name) {
        true => format!("manifests: changes {name}"),
        false => format!("manifests: adds {name}"),
    });
    let has_data = |name: &Name| Manifests::KINDS_WITH_DATA.contains(&name.kind.as_str());
    let gone = old.keys().filter(|name| !new.contains_key(name)).map(|name| match has_data(name) {
        true => format!("manifests: leaves {name} with its data: delete it with kubectl"),
        false => format!("manifests: deletes {name}"),
    });
    changed.chain(gone).collect()
}

/// Identifies an object in all versions of its kind.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Name {
    kind: String,
    group: String,
    /// Empty for `default`.
    namespace: String,
    name: String,
}

impl Name {
    fn of(object: &Value) -> Self {
        let text = |field| object.pointer(field).and_then(Value::as_str).unwrap_or_default();
        let namespace = Some(text("/metadata/namespace")).filter(|name| *name != "default");
        Self {
            kind: text("/kind").to_owned(),
            group: text("/apiVersion").split_once('/').unwrap_or_default().0.to_owned(),
            namespace: namespace.unwrap_or_default().to_owned(),
            name: text("/metadata/name").to_owned(),
        }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.namespace.is_empty() { "" } else { "/" };
        write!(f, "{} {}{separator}{}", self.kind, self.namespace, self.name)
    }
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
        let text = format!("manifests = [\"apps/a.yaml\"]\n{}", crate::examples::DEMO);
        let mut plan = crate::description::parse_shipped(&text).unwrap();
        plan.manifests = files(OBJECT).unwrap();
        let cluster = directory.path().join("cluster");
        let now = jiff::Timestamp::now();
        crate::create::create(&plan, &text, &cluster, Some(&key), now).unwrap();
        assert_eq!(fs::read_to_string(cluster.join("apps/a.yaml")).unwrap(), OBJECT);
        let key = crate::keys::load_signing_key(Some(&key)).unwrap();
        let configs = crate::directory::read_configs(&cluster, &key).unwrap();
        let packed = |name: &str| {
            let config = &configs[&name.parse().unwrap()];
            Some(config.parts.control_plane.as_ref()?.manifests.clone()?.secret)
        };
        let packed = STANDARD.decode(packed("cp1").unwrap().expose()).unwrap();
        let objects: Value = serde_json::from_reader(GzDecoder::new(packed.as_slice())).unwrap();
        assert_eq!(objects[0]["metadata"]["name"], "a");
    }

    #[test]
    fn differences_name_the_objects_and_a_new_version_deletes_nothing() {
        let packed = |objects: &[(&str, &str, &str)]| {
            let text = |(version, kind, name): &(&str, &str, &str)| {
                format!(
                    "---\napiVersion: {version}\nkind: {kind}\nmetadata: {{name: {name}, namespace: shop}}\n"
                )
            };
            pack(&files(&objects.iter().map(text).collect::<String>()).unwrap()).unwrap()
        };
        let old = packed(&[
            ("x/v1beta1", "Database", "a"),
            ("v1", "Service", "b"),
            ("v1", "PersistentVolumeClaim", "c"),
        ]);
        let new = packed(&[("x/v1", "Database", "a"), ("v1", "Service", "d")]);
        assert_eq!(
            differences(old.as_ref(), new.as_ref()),
            [
                "manifests: changes Database shop/a",
                "manifests: adds Service shop/d",
                "manifests: leaves PersistentVolumeClaim shop/c with its data: delete it with kubectl",
                "manifests: deletes Service shop/b",
            ]
        );
    }

    #[test]
    fn a_huge_file_is_refused_before_it_is_read() {
        let directory = tempfile::tempdir().unwrap();
        fs::File::create(directory.path().join("a.yaml")).unwrap().set_len(300 << 20).unwrap();
        let error =
            read(directory.path(), &mut [ManifestFile::new("a.yaml".into())]).unwrap_err().to_string();
        assert!(error.contains("a.yaml, the files of `manifests` have more than 16 MiB"), "{error}");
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
