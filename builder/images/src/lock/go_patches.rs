//! The newest patch releases of Go and of the main programs. Go's own command finds them, and checks them with the user's
//! checksum database.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Component as PathPart, Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use semver::Version;

use super::LockedModule;
use crate::gomod;
use crate::profile::{Component, Profiles, Source};
use crate::store::{Area, Entry, KeyHasher, Store};

/// A program that `slipway lock --cluster` renews.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Upstream {
    /// Its directory in `profiles/components`.
    pub name: &'static str,
    pub module: &'static str,
    /// The prefix of the modules that are released with it.
    family: &'static str,
}

pub(crate) const UPSTREAMS: [Upstream; 4] = [
    Upstream { name: "kubernetes", module: "k8s.io/kubernetes", family: "k8s.io/kubernetes" },
    Upstream { name: "etcd", module: "go.etcd.io/etcd/server/v3", family: "go.etcd.io/etcd/" },
    Upstream {
        name: "containerd",
        module: "github.com/containerd/containerd/v2",
        family: "github.com/containerd/containerd/v2",
    },
    Upstream {
        name: "runc",
        module: "github.com/opencontainers/runc",
        family: "github.com/opencontainers/runc",
    },
];

/// A go.mod of an upstream, and the components that are built from it.
#[derive(Debug)]
pub(super) struct Module<'a> {
    pub upstream: Upstream,
    components: Vec<&'a Component>,
}

/// By their key in a lock.
pub(super) fn modules(profiles: &Profiles) -> BTreeMap<String, Module<'_>> {
    let mut found = BTreeMap::new();
    for component in profiles.components.values() {
        if let Some((key, upstream)) = key(component) {
            found
                .entry(key)
                .or_insert(Module { upstream, components: Vec::new() })
                .components
                .push(component);
        }
    }
    found
}

fn key(component: &Component) -> Option<(String, Upstream)> {
    let Source::Go(go) = &component.source else { return None };
    let directory = component.go_module()?;
    let name = directory.components().rfind(|part| matches!(part, PathPart::Normal(_)))?;
    let upstream = UPSTREAMS.into_iter().find(|upstream| name.as_os_str() == upstream.name)?;
    Some((format!("{}/{}", upstream.name, go.go_mod.file_name()?.display()), upstream))
}

/// Makes components use the go.mod and go.sum of a lock.
pub(super) fn apply(
    profiles: &mut Profiles,
    locked: &BTreeMap<String, LockedModule>,
    store: &Store,
) -> Result<()> {
    for component in profiles.components.values_mut() {
        let Some((key, upstream)) = key(component) else { continue };
        let Some(module) = locked.get(&key) else { continue };
        let old = Module { upstream, components: vec![component] }.pinned()?.version;
        let Source::Go(go) = &mut component.source else { continue };
        go.go_mod = unpack(module, &go.go_mod, store)?;
        // Slipway's own programs in the same module have their own versions.
        if component.version.as_ref() == Some(&old) {
            go.ldflags.iter_mut().for_each(|flag| *flag = flag.replace(&old, &module.version));
            component.version = Some(module.version.clone());
        }
    }
    Ok(())
}

/// Returns the path of the go.mod in the store. It has the name of `replaced`.
fn unpack(module: &LockedModule, replaced: &Path, store: &Store) -> Result<PathBuf> {
    let name = Path::new(replaced.file_name().unwrap_or_default());
    let key = KeyHasher::new("go.mod 1").field("name", name.as_os_str().as_encoded_bytes());
    let key = key.field("mod", &module.go_mod).field("sum", &module.go_sum).finish();
    let directory = match store.entry(Area::Trees, &key, || ())? {
        Entry::Ready(directory) => directory,
        Entry::Vacant(writer) => {
            write(module, &writer.directory().join(name))?;
            writer.commit()?
        }
    };
    Ok(std::path::absolute(directory.join(name))?)
}

fn write(module: &LockedModule, go_mod: &Path) -> Result<()> {
    let written = fs::write(go_mod, &module.go_mod)
        .and_then(|()| fs::write(go_mod.with_extension("sum"), &module.go_sum));
    written.with_context(|| format!("writing {}", go_mod.display()))
}

fn read(upstream: Upstream, go_mod: &Path) -> Result<LockedModule> {
    let text = |path: &Path| fs::read_to_string(path).with_context(|| format!("reading {}", path.display()));
    let (go_sum, go_mod) = (text(&go_mod.with_extension("sum"))?, text(go_mod)?);
    let version =
        required(&go_mod).find(|(path, _)| *path == upstream.module).map(|(_, version)| version.to_owned());
    Ok(LockedModule {
        version: version.with_context(|| format!("finding {} in go.mod", upstream.module))?,
        go_mod,
        go_sum,
    })
}

/// Paths, and versions without their `v`.
fn required(go_mod: &str) -> impl Iterator<Item = (&str, &str)> {
    go_mod.lines().filter(|line| !line.contains("=>")).filter_map(|line| {
        let mut words = line.trim_start_matches("require").split_whitespace();
        words.next().zip(words.next()?.strip_prefix('v'))
    })
}

/// Kubernetes requires its parts at a version that does not exist, so go.mod replaces each by its release.
fn staging_modules(go_mod: &str) -> impl Iterator<Item = (&str, Version)> {
    go_mod.lines().filter_map(|line| {
        let (part, version) = line.split_once(" => ")?.1.split_once(" v")?;
        part.starts_with("k8s.io/").then_some((part, version.parse().ok()?))
    })
}

impl Module<'_> {
    pub(super) fn pinned(&self) -> Result<LockedModule> {
        let files = self.components.first().and_then(|component| component.go_files());
        let [(_, go_mod), _] = files.context("finding go.mod")?;
        read(self.upstream, &go_mod)
    }

    /// None if there is no newer patch release.
    pub(super) fn renew(&self, go: &Go<'_>) -> Result<Option<LockedModule>> {
        let (pinned, Upstream { module, family, .. }) = (self.pinned()?, self.upstream);
        let old: Version = pinned.version.parse()?;
        let new = go.version(&format!("{module}@v{}.{}", old.major, old.minor))?;
        if new <= old {
            return Ok(None);
        }
        let scratch = go.scratch()?;
        let go_mod = scratch.path().join("go.mod");
        write(&pinned, &go_mod)?;
        let directory =
            self.components.first().and_then(|it| it.go_module()).context("finding the module")?;
        let file = format!("-modfile={}", go_mod.display());
        let run = |verb: &[&str], arguments: &[String]| {
            let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
            go.run(&directory, &[verb, &[&file], &arguments].concat())
        };
        for (part, pinned) in staging_modules(&pinned.go_mod) {
            // Proxies lack some releases of the parts that no program imports.
            let found = go.version(&format!("{part}@<=v0.{}.{}", new.minor, new.patch))?.max(pinned);
            run(&["mod", "edit"], &[format!("-replace={part}={part}@v{found}")])?;
        }
        let released = required(&pinned.go_mod)
            .filter(|(path, version)| path.starts_with(family) && *version == pinned.version);
        run(&["get"], &released.map(|(path, _)| format!("{path}@v{new}")).collect::<Vec<_>>())?;
        // `go mod tidy` also needs the modules of tests, and proxies lack some of them.
        for component in &self.components {
            let Source::Go(source) = &component.source else { continue };
            let packages = source.binaries.iter().map(|binary| binary.package.clone());
            let arguments = [format!("-tags={}", source.tags.join(","))].into_iter().chain(packages);
            run(&["list", "-mod=mod", "-deps"], &arguments.collect::<Vec<_>>())?;
        }
        run(&["mod", "download"], &[])?;
        read(self.upstream, &go_mod).map(Some)
    }
}

/// The go command of a toolchain in the store.
#[derive(Debug)]
pub(super) struct Go<'a> {
    pub goroot: PathBuf,
    pub store: &'a Store,
}

impl Go<'_> {
    /// The newest patch release of the toolchain `version`.
    pub(super) fn newest_toolchain(&self, version: &str) -> Result<String> {
        Ok(newest_toolchain(&self.query(&["-versions", "golang.org/toolchain"])?, &version.parse()?)
            .to_string())
    }

    fn version(&self, query: &str) -> Result<Version> {
        Ok(self.query(&["-f", "{{.Version}}", query])?.trim().trim_start_matches('v').parse()?)
    }

    /// Runs `go list -m` in an empty module.
    fn query(&self, arguments: &[&str]) -> Result<String> {
        let scratch = self.scratch()?;
        fs::write(scratch.path().join("go.mod"), "module slipway.local/query\n")
            .context("writing a go.mod")?;
        self.run(scratch.path(), &[&["list", "-m"], arguments].concat())
    }

    fn scratch(&self) -> Result<tempfile::TempDir> {
        tempfile::tempdir_in(std::path::absolute(self.store.root().join("tmp"))?)
            .context("creating a scratch directory")
    }

    fn run(&self, directory: &Path, arguments: &[&str]) -> Result<String> {
        let mut go = gomod::command(&self.goroot.join("bin/go"), &self.store.go_modules());
        go.args(arguments).envs([("GOOS", "linux"), ("CGO_ENABLED", "1")]).current_dir(directory);
        let output = go.stdin(Stdio::null()).output().context("running go")?;
        let errors = String::from_utf8_lossy(&output.stderr);
        let errors: Vec<&str> =
            errors.lines().filter(|line| !line.starts_with("go: downloading")).take(5).collect();
        ensure!(output.status.success(), "{}", errors.join(" "));
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

fn newest_toolchain(list: &str, pinned: &Version) -> Version {
    let parse =
        |word: &str| word.strip_prefix("v0.0.1-go")?.strip_suffix(".linux-amd64")?.parse::<Version>().ok();
    let patches = list
        .split_whitespace()
        .filter_map(parse)
        .filter(|it| (it.major, it.minor) == (pinned.major, pinned.minor));
    patches.fold(pinned.clone(), Version::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_patch_release_replaces_the_toolchain() {
        let list = ["1.26.9", "1.26.14", "1.27.5", "1.26rc1"]
            .map(|go| format!("v0.0.1-go{go}.linux-amd64 "))
            .concat();
        assert_eq!(newest_toolchain(&list, &Version::new(1, 26, 12)), Version::new(1, 26, 14));
        assert_eq!(newest_toolchain("", &Version::new(1, 26, 12)), Version::new(1, 26, 12));
    }

    #[test]
    fn a_locked_module_gives_all_its_programs_the_new_version() {
        let mut profiles = Profiles::load(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")).unwrap();
        let all = modules(&profiles);
        assert!(
            all.values().all(|module| module.pinned().is_ok()) && all.contains_key("kubernetes/go-1.37.mod")
        );
        let pinned = all["kubernetes/go.mod"].pinned().unwrap();
        assert!(staging_modules(&pinned.go_mod).any(|(part, _)| part == "k8s.io/api"));
        let new = LockedModule { version: "1.36.99".to_owned(), go_sum: "new".to_owned(), ..pinned };
        let store = tempfile::tempdir().unwrap();
        let locked = BTreeMap::from([("kubernetes/go.mod".to_owned(), new)]);
        apply(&mut profiles, &locked, &Store::open(store.path()).unwrap()).unwrap();
        let component = |name: &str| profiles.component(&name.parse().unwrap()).unwrap();
        for name in ["kubernetes-node", "kubernetes-server", "kubectl"] {
            let Source::Go(go) = &component(name).source else { panic!("{name}") };
            assert!(go.ldflags.iter().any(|flag| flag.ends_with("gitVersion=v1.36.99")), "{name}");
            assert_eq!(fs::read_to_string(&component(name).go_files().unwrap()[1].1).unwrap(), "new");
        }
        assert!(component("kubectl-1.37").version.as_ref().unwrap().starts_with("1.37."));
    }
}
