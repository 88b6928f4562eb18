//! Downloads the Go toolchain and the modules of Go components.
//!
//! Go's own command does that, so a user's GOPROXY applies. Debian's Go is too old to build with, but can download the
//! locked toolchain.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use image_format::Digest;
use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use walkdir::WalkDir;

use crate::lock::LockedGo;
use crate::store::{Area, Entry, EntryWriter, KeyHasher, Store};

const MODULE: &str = "golang.org/toolchain";

/// Directories with programs. Go modules have no permission bits.
const PROGRAMS: [&str; 2] = ["bin", "pkg/tool"];

const ANOTHER_PROXY: &str =
    "try another GOPROXY, or run `slipway lock` if the version in profiles/tools has changed";

fn module_version(version: &str) -> String {
    format!("v0.0.1-go{version}.linux-amd64")
}

fn key(go: &LockedGo) -> Digest {
    KeyHasher::new("go toolchain 1").field("sum", &go.sum).finish()
}

/// GOROOT of the locked toolchain.
pub fn goroot(store: &Store, go: &LockedGo) -> anyhow::Result<PathBuf> {
    let path = store.entry_path(Area::Trees, &key(go));
    ensure!(path.is_dir(), "the Go toolchain {} is not in the store: run `slipway fetch`", go.version);
    Ok(path)
}

/// Downloads a toolchain for the lock, with the Go in `bootstrap`.
pub fn resolve_toolchain(store: &Store, bootstrap: &Path, version: &str) -> anyhow::Result<LockedGo> {
    let scratch = tempfile::tempdir_in(store.root().join("tmp")).context("creating a scratch directory")?;
    let download = download(bootstrap, version, scratch.path())?;
    let sum = dir_hash(&download, &format!("{MODULE}@{}", module_version(version)))?;
    let go = LockedGo { version: version.to_owned(), sum };
    if let Entry::Vacant(writer) = store.entry(Area::Trees, &key(&go), || {})? {
        install(&go, &download, writer, ANOTHER_PROXY)?;
    }
    Ok(go)
}

/// Downloads the locked toolchain, unless the store has it.
pub fn fetch_toolchain(
    store: &Store,
    go: &LockedGo,
    bootstrap: impl FnOnce() -> anyhow::Result<PathBuf>,
    waiting: impl FnOnce(),
) -> anyhow::Result<()> {
    let Entry::Vacant(writer) = store.entry(Area::Trees, &key(go), waiting)? else { return Ok(()) };
    let scratch = tempfile::tempdir_in(store.root().join("tmp")).context("creating a scratch directory")?;
    let download = download(&bootstrap()?, &go.version, scratch.path())?;
    install(go, &download, writer, ANOTHER_PROXY)
}

/// The files of the toolchain in `goroot` that its module has, sorted.
pub(crate) fn toolchain_files(goroot: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = files(goroot)?;
    found.retain(|path| !(path.ends_with("go.mod") && path.with_file_name("_go.mod").exists()));
    found.sort();
    Ok(found)
}

/// Verifies the [`toolchain_files`] of another store in `directory`, and moves them into this one.
pub(crate) fn import_toolchain(store: &Store, go: &LockedGo, directory: &Path) -> anyhow::Result<()> {
    match store.entry(Area::Trees, &key(go), || ())? {
        Entry::Ready(_) => Ok(()),
        Entry::Vacant(writer) => {
            install(go, directory, writer, "the file was made for another lock, or was altered")
        }
    }
}

/// Output of `go mod download -json`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Download {
    dir: PathBuf,
}

/// Runs Debian's Go. It checks toolchains with the checksum database, `install` with the lock.
fn download(bootstrap: &Path, version: &str, cache: &Path) -> anyhow::Result<PathBuf> {
    let goroot = debian_goroot(bootstrap)?;
    let go = goroot.join("bin/go");
    let module = format!("{MODULE}@{}", module_version(version));
    // Otherwise Go reads a go.mod above the store, which can require a newer Go.
    fs::write(cache.join("go.mod"), "module slipway.local/toolchain\n").context("writing a go.mod")?;
    let output = command(&go, cache)
        .args(["mod", "download", "-json", &module])
        .env("GOROOT", &goroot)
        .current_dir(cache)
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("running {}", go.display()))?;
    if !output.status.success() {
        bail!(
            "downloading the Go toolchain {version}: {}{}",
            String::from_utf8_lossy(&output.stdout).trim(),
            String::from_utf8_lossy(&output.stderr).trim()
        );
    }
    let download: Download =
        serde_json::from_slice(&output.stdout).context("parsing the output of go mod download")?;
    Ok(download.dir)
}

/// Verifies a toolchain and moves it into the store.
fn install(go: &LockedGo, download: &Path, writer: EntryWriter, hint: &str) -> anyhow::Result<()> {
    let name = format!("{MODULE}@{}", module_version(&go.version));
    let found = dir_hash(download, &name)?;
    ensure!(
        found == go.sum,
        "the Go toolchain {}: the lock says {}, but its files have {found}; {hint}",
        go.version,
        go.sum
    );
    for entry in fs::read_dir(download).context("listing the Go toolchain")? {
        let entry = entry.context("listing the Go toolchain")?;
        let to = writer.directory().join(entry.file_name());
        fs::rename(entry.path(), &to).with_context(|| format!("moving {}", to.display()))?;
    }
    for programs in PROGRAMS {
        for path in files(&writer.directory().join(programs))? {
            fs::set_permissions(&path, fs::Permissions::from_mode(0o755))
                .with_context(|| format!("making {} executable", path.display()))?;
        }
    }
    // Modules cannot contain other go.mod files: toolchains have _go.mod instead.
    for path in files(&writer.directory().join("src"))? {
        if path.file_name() == Some(OsStr::new("_go.mod")) {
            fs::copy(&path, path.with_file_name("go.mod"))
                .with_context(|| format!("copying {}", path.display()))?;
        }
    }
    writer.commit()?;
    Ok(())
}

/// Downloads the modules in a go.mod.
///
/// `from` is a directory that takes the place of the user's module proxy.
pub fn fetch_modules(
    store: &Store,
    goroot: &Path,
    module: &Path,
    files: &[(&str, PathBuf); 2],
    from: Option<&Path>,
) -> anyhow::Result<()> {
    let go = command(&goroot.join("bin/go"), &store.go_modules());
    go_mod(go, "download", store, module, files, from)
}

/// The `.mod` files that Go reads for a go.mod, by their path in the store's [`downloads`].
///
/// The store may have more of those in go.sum, from other modules. Only an empty cache shows which ones Go needs.
pub(crate) fn graph_files(
    store: &Store,
    goroot: &Path,
    module: &Path,
    module_files: &[(&str, PathBuf); 2],
) -> anyhow::Result<Vec<PathBuf>> {
    let cache = tempfile::tempdir_in(store.root().join("tmp")).context("creating a scratch directory")?;
    let go = command(&goroot.join("bin/go"), cache.path());
    go_mod(go, "graph", store, module, module_files, Some(&downloads(&store.go_modules())))?;
    let downloads = downloads(cache.path());
    let read = if downloads.exists() { files(&downloads)? } else { Vec::new() };
    let read = read.iter().filter(|path| path.extension() == Some(OsStr::new("mod")));
    read.map(|path| Ok(path.strip_prefix(&downloads)?.to_owned())).collect()
}

/// The part of a module cache with the layout of a module proxy.
pub(crate) fn downloads(cache: &Path) -> PathBuf {
    cache.join("cache/download")
}

/// Runs `go mod` on copies, because Go would write to the files in the profile.
fn go_mod(
    mut go: Command,
    verb: &str,
    store: &Store,
    module: &Path,
    files: &[(&str, PathBuf); 2],
    from: Option<&Path>,
) -> anyhow::Result<()> {
    let scratch = tempfile::tempdir_in(store.root().join("tmp")).context("creating a scratch directory")?;
    for (name, from) in files {
        fs::copy(from, scratch.path().join(name)).with_context(|| format!("reading {}", from.display()))?;
    }
    if let Some(directory) = from {
        let url = reqwest::Url::from_directory_path(directory).ok();
        let url = url.with_context(|| format!("making a URL of {}", directory.display()))?;
        // GOPROXY is a list with these separators. Modules in GONOPROXY would come from the network.
        go.env("GOPROXY", url.as_str().replace(',', "%2C").replace('|', "%7C")).env("GONOPROXY", "none");
    }
    let output = go
        .args(["mod", verb, "-modfile"])
        .arg(scratch.path().join("go.mod"))
        // go.sum has all checksums.
        .env("GOSUMDB", "off")
        .current_dir(module)
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("running {}", go.get_program().display()))?;
    if !output.status.success() {
        bail!("go mod {verb} for {}: {}", module.display(), String::from_utf8_lossy(&output.stderr).trim());
    }
    let text = |path: &Path| fs::read(path).with_context(|| format!("reading {}", path.display()));
    let [(_, go_mod), (_, go_sum)] = files;
    ensure!(
        text(&scratch.path().join("go.sum"))? == text(go_sum)?,
        "{} lacks modules: run `go mod tidy -modfile={}` there",
        go_sum.display(),
        go_mod.file_name().unwrap_or_default().display()
    );
    Ok(())
}

/// A go command with the user's configuration for downloads.
pub(crate) fn command(go: &Path, cache: &Path) -> Command {
    let mut command = Command::new(go);
    command
        .env_remove("GOROOT")
        .env("GOMODCACHE", cache)
        .env("GOFLAGS", "-modcacherw")
        .env("GOTOOLCHAIN", "local")
        .env("GOWORK", "off")
        .env("GO111MODULE", "on");
    command
}

/// GOROOT in the tree of Debian's package, such as `/usr/lib/go-1.24`.
fn debian_goroot(tree: &Path) -> anyhow::Result<PathBuf> {
    let library = tree.join("usr/lib");
    let entries = fs::read_dir(&library).with_context(|| format!("listing {}", library.display()))?;
    for entry in entries {
        let path = entry.with_context(|| format!("listing {}", library.display()))?.path();
        if path.join("bin/go").is_file() {
            return Ok(path);
        }
    }
    bail!("the tool set in {} has no Go", tree.display())
}

/// Go's `h1:` hash of a directory (golang.org/x/mod/sumdb/dirhash).
fn dir_hash(root: &Path, prefix: &str) -> anyhow::Result<String> {
    let mut lines = Vec::new();
    for path in files(root)? {
        let name = path.strip_prefix(root).unwrap_or(&path);
        let name = format!("{prefix}/{}", name.to_str().context("a file name that is not UTF-8")?);
        let mut hasher = Sha256::new();
        let mut file = File::open(&path).with_context(|| format!("opening {}", path.display()))?;
        std::io::copy(&mut file, &mut hasher).with_context(|| format!("reading {}", path.display()))?;
        lines.push((name, Digest::from_bytes(hasher.finalize().into())));
    }
    lines.sort();
    let mut hasher = Sha256::new();
    for (name, digest) in lines {
        hasher.update(format!("{digest}  {name}\n"));
    }
    Ok(format!("h1:{}", STANDARD.encode(hasher.finalize())))
}

fn files(root: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in WalkDir::new(root) {
        let entry = entry.with_context(|| format!("listing {}", root.display()))?;
        if entry.file_type().is_file() {
            found.push(entry.into_path());
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_are_hashed_as_by_go() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("src")).unwrap();
        fs::write(directory.path().join("VERSION"), "go1\n").unwrap();
        fs::write(directory.path().join("src/_go.mod"), "module std\n").unwrap();
        let digest = |text: &str| Digest::of(text.as_bytes());
        let listing =
            format!("{}  m@v1/VERSION\n{}  m@v1/src/_go.mod\n", digest("go1\n"), digest("module std\n"));
        let expected = format!("h1:{}", STANDARD.encode(Digest::of(listing.as_bytes()).as_bytes()));
        assert_eq!(dir_hash(directory.path(), "m@v1").unwrap(), expected);
    }

    #[test]
    fn toolchain_downloads_do_not_read_a_go_mod_above_the_store() {
        let directory = tempfile::tempdir().unwrap();
        let bin = directory.path().join("usr/lib/go-1.24/bin");
        fs::create_dir_all(&bin).unwrap();
        std::os::unix::fs::symlink("/bin/false", bin.join("go")).unwrap();
        let cache = tempfile::tempdir().unwrap();
        assert!(download(directory.path(), "1.26.12", cache.path()).is_err());
        // Go uses the first go.mod that it finds, from the working directory upwards.
        assert!(cache.path().join("go.mod").is_file());
    }
}
