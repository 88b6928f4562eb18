//! A signed Debian mirror with the packages of Slipway's lock, some of them in a newer version.
//!
//! A newer package has the files of the locked one, but another digest, so it has to come from this mirror.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use anyhow::{Context as _, Result};
use e2e::cli;
use image_format::Digest;
use pgp::composed::{ArmorOptions, CleartextSignedMessage, KeyType, SecretKeyParamsBuilder, SignedPublicKey};
use pgp::types::Password;
use serde::Deserialize;

/// Makes a version higher.
pub const FIX: &str = "+fix1";
/// An empty member of an `ar` archive.
const PADDING: &str = "_fix            0           0     0     100644  0         `\n";

#[derive(Deserialize)]
struct Lock {
    components: BTreeMap<String, Set>,
    package: Vec<Package>,
}

#[derive(Deserialize)]
struct Set {
    #[serde(default)]
    packages: Vec<String>,
}

#[derive(Clone, Deserialize)]
struct Package {
    name: String,
    version: String,
    architecture: String,
    suite: String,
    source: String,
    path: String,
    size: usize,
    sha256: String,
}

pub struct FixedMirror {
    pub url: String,
    /// In ASCII armor.
    pub key: String,
    /// By package.
    pub fixed: BTreeMap<String, String>,
}

impl FixedMirror {
    /// Fixes each package with a name that begins with one of `prefixes`. The store must have these packages.
    pub fn start(prefixes: &[&str]) -> Result<Self> {
        let lock: Lock = toml::from_str(&fs::read_to_string(cli::root().join("profiles/slipway.lock"))?)?;
        let (mut files, mut fixed, depends) = (Files::new(), BTreeMap::new(), dependencies(&lock)?);
        let mut packages: Vec<Package> = lock
            .package
            .into_iter()
            .filter(|it| ["trixie", "trixie-security"].contains(&&*it.suite) && it.architecture != "arm64")
            .collect();
        for package in &mut packages {
            let Some(prefix) = prefixes.iter().find(|prefix| package.name.starts_with(**prefix)) else {
                continue;
            };
            let bytes = [blob(&package.sha256)?, PADDING.into()].concat();
            (package.size, package.sha256) = (bytes.len(), Digest::of(&bytes).to_string());
            package.version.push_str(FIX);
            package.source.push_str(FIX);
            fixed.insert((*prefix).to_owned(), package.version.clone());
            files.insert(format!("/debian/{}", package.path), bytes);
        }
        let kernel =
            packages.iter().find(|it| it.name.starts_with("linux-image-")).context("finding the kernel")?;
        packages.push(Package { name: "linux-image-amd64".to_owned(), ..kernel.clone() });
        let paragraph =
            |Package { name, version, architecture, source, path, size, sha256, .. }: &Package| {
                let depends = Vec::from_iter(depends.get(name).into_iter().flatten().cloned()).join(", ");
                let depends = if depends.is_empty() { depends } else { format!("Depends: {depends}\n") };
                format!(
                    "Package: {name}\nVersion: {version}\nArchitecture: {architecture}\nSource: {})\n{depends}\
                 Filename: {path}\nSize: {size}\nSHA256: {sha256}\n\n",
                    source.replacen(' ', " (", 1)
                )
            };
        let key = publish(&packages.iter().map(paragraph).collect::<String>(), &mut files)?;
        Ok(Self { url: serve(files)?, key, fixed })
    }
}

type Files = BTreeMap<String, Vec<u8>>;

fn blob(digest: &str) -> Result<Vec<u8>> {
    let blob = cli::store()?.join("blobs/sha256").join(&digest[..2]).join(digest);
    fs::read(&blob).with_context(|| format!("reading {}", blob.display()))
}

/// The lock has no dependencies, so the first package of a component depends on all its others.
fn dependencies(lock: &Lock) -> Result<BTreeMap<String, BTreeSet<String>>> {
    let mut found: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let is_used = |name: &str| {
        !cli::root().join("tests/components").join(name).exists()
            && !name.ends_with("-arm64")
            && !name.ends_with("-modules")
    };
    for (name, set) in lock.components.iter().filter(|(name, set)| !set.packages.is_empty() && is_used(name))
    {
        let path = match name.strip_suffix("-packages") {
            Some(extension) => format!("profiles/extensions/{extension}.toml"),
            None => format!("profiles/components/{name}/component.toml"),
        };
        let profile = fs::read_to_string(cli::root().join(&path)).context(path)?;
        let profile: serde_json::Value = toml::from_str(&profile)?;
        let first = profile["deb"]["packages"][0].as_str().or(profile["linux-image"]["package"].as_str());
        let names = set.packages.iter().filter_map(|id| id.split(' ').next()).map(str::to_owned);
        found.entry(first.unwrap_or_default().to_owned()).or_default().extend(names);
    }
    Ok(found)
}

/// Returns the key that has signed the suites.
fn publish(packages: &str, files: &mut Files) -> Result<String> {
    let mut parameters = SecretKeyParamsBuilder::default();
    parameters
        .key_type(KeyType::Ed25519Legacy)
        .can_certify(true)
        .can_sign(true)
        .primary_user_id("mirror".to_owned());
    let key = parameters.build()?.generate(rand::thread_rng())?;
    let date = jiff::Timestamp::now().strftime("%a, %d %b %Y %H:%M:%S UTC");
    for (archive, suite, packages) in
        [("debian", "trixie", packages), ("debian-security", "trixie-security", "")]
    {
        let list = liblzma::encode_all(packages.as_bytes(), 1)?;
        let (digest, size, directory) = (Digest::of(&list), list.len(), format!("/{archive}/dists/{suite}"));
        let release = format!(
            "Codename: {suite}\nDate: {date}\nSHA256:\n {digest} {size} main/binary-amd64/Packages.xz\n"
        );
        let signed =
            CleartextSignedMessage::sign(rand::thread_rng(), &release, &key.primary_key, &Password::empty())?;
        files.insert(
            format!("{directory}/InRelease"),
            signed.to_armored_string(ArmorOptions::default())?.into(),
        );
        files.insert(format!("{directory}/main/binary-amd64/by-hash/SHA256/{digest}"), list);
    }
    Ok(SignedPublicKey::from(key).to_armored_string(ArmorOptions::default())?)
}

fn serve(files: Files) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let url = format!("http://{}/debian", listener.local_addr()?);
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let head: Vec<String> = BufReader::new(&client)
                .lines()
                .map_while(Result::ok)
                .take_while(|it| !it.is_empty())
                .collect();
            let file = head.first().and_then(|line| files.get(&line.split(' ').nth(1)?.replace("%2B", "+")));
            let (status, body) = file.map_or((404, &[][..]), |bytes| (200, bytes));
            let head =
                format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", body.len());
            // The client reports a broken download.
            let _ = client.write_all(head.as_bytes()).and_then(|()| client.write_all(body));
        }
    });
    Ok(url)
}
