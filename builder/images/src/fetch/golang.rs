//! The Go toolchain and the modules of Go components, downloaded by Go's own command.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component as PathComponent, Path, PathBuf};

use crate::build::BuildContext;
use crate::gomod;
use crate::lock::component_inputs;
use crate::profile::{Component, ToolSet};
use crate::store::Store;
use anyhow::Context as _;
use image_format::Digest;
use progress::{Amount, Outcome};

/// A go.mod with its go.sum. Components can share one.
pub(super) struct Module {
    pub(super) name: String,
    directory: PathBuf,
    files: [(&'static str, PathBuf); 2],
}

impl Module {
    /// The files that a module proxy serves for this module, by their path there.
    pub(super) fn proxy_files(&self, store: &Store, goroot: &Path) -> anyhow::Result<Vec<PathBuf>> {
        let [go_mod, go_sum] = self.files.each_ref().map(|(_, path)| {
            std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))
        });
        let mut files = gomod::graph_files(store, goroot, &self.directory, &self.files)?;
        files.extend(required_files(&go_mod?, &go_sum?).into_iter().map(PathBuf::from));
        Ok(files)
    }
}

fn required_files(go_mod: &str, go_sum: &str) -> Vec<String> {
    // go.sum also has the code for the tests of dependencies.
    let words = go_mod.split_whitespace();
    let required: BTreeSet<(&str, &str)> = words.clone().zip(words.skip(1)).collect();
    let modules = go_sum.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        let (path, version) = words.next().zip(words.next())?;
        match version.strip_suffix("/go.mod") {
            None => Some((path, version)),
            // go.sum has only this line for a required module that no package imports. `go mod download` needs its code, too.
            Some(version) => (!required.contains(&(path, "=>"))).then_some((path, version)),
        }
    });
    let modules: BTreeSet<_> = modules.filter(|module| required.contains(module)).collect();
    let files =
        |(path, version)| ["info", "mod", "zip"].map(|end| escaped(&format!("{path}/@v/{version}.{end}")));
    modules.into_iter().flat_map(files).collect()
}

/// Module proxies write `!a` for `A`.
fn escaped(path: &str) -> String {
    let letters = path.chars().map(|letter| (letter.is_ascii_uppercase().then_some('!'), letter));
    letters.flat_map(|(mark, letter)| mark.into_iter().chain([letter.to_ascii_lowercase()])).collect()
}

/// The modules of components, by the digest of go.mod and go.sum.
pub(super) fn modules(components: &[&Component]) -> anyhow::Result<BTreeMap<Digest, Module>> {
    let mut modules = BTreeMap::new();
    for component in components {
        if let (Some(directory), Some(files), Some(inputs)) =
            (component.go_module(), component.go_files(), component_inputs(component)?)
        {
            let name = directory_name(&directory);
            modules.entry(inputs).or_insert(Module { name, directory, files });
        }
    }
    Ok(modules)
}

/// `kubernetes` for `components/kubectl/../kubernetes`.
fn directory_name(directory: &Path) -> String {
    let named = directory.components().rev().find_map(|part| match part {
        PathComponent::Normal(name) => Some(name.to_string_lossy().into_owned()),
        _ => None,
    });
    named.unwrap_or_default()
}

/// The tool set with Debian's Go, if the Go toolchain still has to be downloaded.
pub(super) fn bootstrap_tools<'a>(
    build: &'a BuildContext,
    modules: &BTreeMap<Digest, Module>,
) -> anyhow::Result<Option<&'a ToolSet>> {
    let Some(go) = build.lock.go.as_ref().filter(|_| !modules.is_empty()) else { return Ok(None) };
    if gomod::goroot(&build.store, go).is_ok() {
        return Ok(None);
    }
    let tools = build.profiles.tools.values().find(|set| set.go_toolchain.is_some());
    tools.context("no tool set in profiles/tools has a go-toolchain").map(Some)
}

pub(super) fn fetch(
    build: &BuildContext,
    modules: &BTreeMap<Digest, Module>,
    bootstrap: Option<&ToolSet>,
) -> anyhow::Result<()> {
    let BuildContext { lock, store, progress, .. } = build;
    let Some(go) = lock.go.as_ref().filter(|_| !modules.is_empty()) else { return Ok(()) };
    if let Some(tools) = bootstrap {
        let name = format!("go {}", go.version);
        let task = progress.task("fetch", &name, Amount::Unknown);
        let unpack = || build.tools(tools.name.as_str());
        let waiting = || progress.note(&format!("fetch {name}: waiting for another slipway"));
        gomod::fetch_toolchain(store, go, unpack, waiting)?;
        task.finish(Outcome::Done(String::new()));
    }
    fetch_modules(build, &gomod::goroot(store, go)?, modules, None)
}

/// Whether the store has all that the module with these inputs requires.
pub(super) fn has_module(store: &Store, inputs: &Digest) -> bool {
    markers(store).join(inputs.to_string()).is_file()
}

/// Has a file for each go.mod and go.sum with all modules in the store.
fn markers(store: &Store) -> PathBuf {
    store.go_modules().join("slipway")
}

/// `from` is a directory that takes the place of the user's module proxy.
pub(super) fn fetch_modules(
    build: &BuildContext,
    goroot: &Path,
    modules: &BTreeMap<Digest, Module>,
    from: Option<&Path>,
) -> anyhow::Result<()> {
    let BuildContext { store, progress, .. } = build;
    let markers = markers(store);
    std::fs::create_dir_all(&markers).with_context(|| format!("creating {}", markers.display()))?;
    let missing: Vec<_> = modules.iter().filter(|(inputs, _)| !has_module(store, inputs)).collect();
    let steps = u64::try_from(missing.len()).unwrap_or(u64::MAX);
    let task = progress.task("fetch", "go modules", Amount::Steps(steps));
    for (inputs, module) in &missing {
        task.message(&format!("for {}", module.name));
        gomod::fetch_modules(store, goroot, &module.directory, &module.files, from)?;
        let marker = markers.join(inputs.to_string());
        std::fs::write(&marker, "").with_context(|| format!("writing {}", marker.display()))?;
        task.advance(1);
    }
    task.finish(if missing.is_empty() {
        Outcome::FromStore
    } else {
        let names: Vec<&str> = missing.iter().map(|(_, module)| module.name.as_str()).collect();
        Outcome::Done(format!("for {}", names.join(", ")))
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_required_modules_need_their_code() {
        let go_mod = "require a.example/Big v0.0.0\nreplace a.example/Big => a.example/Big v1.0.0\n";
        let go_sum = "a.example/Big v1.0.0 h1:a\na.example/Big v1.0.0/go.mod h1:b\n\
                      a.example/test v2.0.0 h1:c\na.example/test v2.0.0/go.mod h1:d\n";
        let expected = ["info", "mod", "zip"].map(|end| format!("a.example/!big/@v/v1.0.0.{end}"));
        assert_eq!(required_files(go_mod, go_sum), expected);
    }

    #[test]
    fn a_required_module_needs_its_code_even_if_no_package_imports_it() {
        let go_mod = "require a.example/unused v1.1.0 // indirect\n";
        let go_sum = "a.example/unused v1.0.0/go.mod h1:a\na.example/unused v1.1.0/go.mod h1:b\n";
        let expected = ["info", "mod", "zip"].map(|end| format!("a.example/unused/@v/v1.1.0.{end}"));
        assert_eq!(required_files(go_mod, go_sum), expected);
    }
}
