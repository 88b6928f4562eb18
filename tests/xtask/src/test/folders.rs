//! The sources of a suite: its folder in `tests/booted`, and the helpers in `tests/src` that the folder imports.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use walkdir::WalkDir;

use crate::run::root;

const BOOTED: &str = "tests/booted";
const HELPERS: &str = "tests/src";

#[derive(Debug)]
pub struct Folder {
    path: PathBuf,
    /// The text of each Rust file, by its path in the checkout. Empty for a suite without a folder.
    sources: BTreeMap<PathBuf, String>,
}

impl Folder {
    pub fn of(suite: &str) -> Result<Self> {
        let path = Path::new(BOOTED).join(suite.replace('-', "_"));
        let own = WalkDir::new(root().join(&path)).into_iter().flatten().map(walkdir::DirEntry::into_path);
        let mut open = Vec::from_iter(own.filter(|file| file.extension().is_some_and(|it| it == "rs")));
        let mut sources = BTreeMap::new();
        while let Some(file) = open.pop() {
            let name = file.strip_prefix(root())?;
            if !sources.contains_key(name) {
                let text =
                    fs::read_to_string(&file).with_context(|| format!("reading {}", file.display()))?;
                open.extend(helpers(&text).map(|helper| root().join(format!("{HELPERS}/{helper}.rs"))));
                sources.insert(name.to_owned(), text);
            }
        }
        Ok(Self { path, sources })
    }

    /// A helper's data file has the name of its module.
    pub fn uses(&self, file: &Path) -> bool {
        file.starts_with(&self.path) || self.sources.contains_key(&file.with_extension("rs"))
    }
}

/// The modules of the crate `e2e` that a file imports.
fn helpers(text: &str) -> impl Iterator<Item = &str> {
    let imports = ["\nuse e2e::", "\nuse crate::"].into_iter().flat_map(|start| text.split(start).skip(1));
    let lists = imports.filter_map(|rest| match rest.strip_prefix('{') {
        Some(list) => list.split('}').next(),
        None => rest.split([':', ';']).next(),
    });
    lists.flat_map(|list| list.split(',')).filter_map(|name| name.split_whitespace().next())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test::suites::{DEFAULT, FILE, Suites};

    /// Debian's essential packages and the README's prerequisites have these.
    const EVERYWHERE: [&str; 10] =
        ["bash", "cargo", "chmod", "cmp", "cp", "grep", "rustc", "setsid", "sh", "tar"];

    /// The string that follows each `start`.
    fn literals<'a>(text: &'a str, start: &'a str) -> impl Iterator<Item = &'a str> {
        text.split(start).skip(1).filter_map(|rest| rest.strip_prefix('"')?.split('"').next())
    }

    fn modules() -> impl Iterator<Item = String> {
        let entries = fs::read_dir(root().join(BOOTED)).unwrap();
        entries
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .filter(|name| name != "main.rs")
    }

    #[test]
    fn each_folder_is_one_suite() {
        let suites = Suites::load().unwrap();
        for module in modules() {
            let (name, prefix) = (module.replace('_', "-"), format!("{module}::"));
            let place = suites.place(&prefix).map(|place| place.suite);
            assert_eq!(
                place,
                Some(&*name),
                "{BOOTED}/{module} needs a suite with the entry {prefix} in {FILE}"
            );
            for (entry, place) in suites.entries().filter(|(entry, _)| entry.starts_with(&prefix)) {
                assert!([&name, DEFAULT].contains(&place.suite), "{entry} belongs to the suite {name}");
            }
        }
    }

    #[test]
    fn no_folder_uses_the_code_or_the_test_names_of_another() {
        for module in modules() {
            for entry in WalkDir::new(root().join(BOOTED).join(&module)) {
                let path = entry.unwrap().into_path();
                let text = fs::read_to_string(&path).unwrap_or_default();
                let outside =
                    if path.ends_with(format!("{module}/mod.rs")) { "super::" } else { "super::super" };
                let others = modules().filter(|other| *other != module);
                let foreign = others
                    .flat_map(|it| [format!("\"{it}::"), format!("\"../{it}/"), format!("booted/{it}/")]);
                for word in foreign.chain(["crate::", "#[path", outside].map(str::to_owned)) {
                    assert!(
                        !text.contains(&word),
                        "{} has {word}: shared code belongs in {HELPERS}",
                        path.display()
                    );
                }
            }
        }
    }

    #[test]
    fn each_suite_lists_the_host_programs_that_it_starts() {
        for (name, suite) in Suites::load().unwrap().0 {
            for (path, text) in Folder::of(&name).unwrap().sources {
                // Only programs in `PATH` can be listed.
                for program in literals(&text, "Command::new(").filter(|it| !it.starts_with('/')) {
                    let is_known =
                        EVERYWHERE.contains(&program) || suite.programs.iter().any(|it| it == program);
                    assert!(is_known, "{} starts {program}: add it to `programs` of {name}", path.display());
                }
            }
        }
    }
}
