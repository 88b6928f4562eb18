//! `--changed`: the suites that cover a file.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Result;

use super::checkout;
use super::folders::Folder;
use super::suites::{FILE, Suite, Suites};
use crate::run::root;

pub fn suites_since<'a>(commit: &str, suites: &'a Suites) -> Result<BTreeSet<&'a str>> {
    let (touched, unmapped) = map(&checkout::changed_since(&root(), commit)?, suites)?;
    unmapped.iter().for_each(|file| eprintln!("xtask: no suite covers {file}: add it to `paths` in {FILE}"));
    eprintln!("xtask: suites that cover the changes since {commit}: {touched:?}");
    Ok(touched)
}

/// Returns the suites that cover any of the files, and the files without a suite.
fn map<'a>(files: &BTreeSet<String>, suites: &'a Suites) -> Result<(BTreeSet<&'a str>, BTreeSet<String>)> {
    let (mut touched, mut unmapped) = (BTreeSet::new(), files.clone());
    for (name, suite) in &suites.0 {
        let folder = Folder::of(name)?;
        for file in files.iter().filter(|file| lists(suite, file) || folder.uses(Path::new(file))) {
            touched.insert(name.as_str());
            unmapped.remove(file);
        }
    }
    Ok((touched, unmapped))
}

fn lists(suite: &Suite, file: &str) -> bool {
    suite.paths.iter().any(|path| Path::new(file).starts_with(path))
        || suite.components.iter().any(|name| file.contains(&format!("/components/{name}/")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suite_covers_its_paths_components_folder_and_helpers() {
        let suites = Suites::parse("plugins = { paths = ['init/api'], components = ['bird'] }").unwrap();
        for (file, is_covered) in [
            ("init/api/src/lib.rs", true),
            ("init/apid/src/lib.rs", false),
            ("tests/components/bird/component.toml", true),
            ("tests/booted/plugins/mod.rs", true),
            ("tests/booted/pools/mod.rs", false),
            ("tests/src/echo.yaml", true),
            // Only through other helpers.
            ("tests/src/site_tools.rs", true),
            ("tests/src/tang.rs", false),
        ] {
            let (touched, unmapped) = map(&[file.to_owned()].into(), &suites).unwrap();
            assert_eq!([touched.contains("plugins"), unmapped.is_empty()], [is_covered; 2], "{file}");
        }
    }

    #[test]
    fn each_listed_path_exists() {
        let paths = Suites::load().unwrap().0.into_values().flat_map(|suite| suite.paths);
        assert_eq!(Vec::from_iter(paths.filter(|path| !root().join(path).exists())), [""; 0], "in {FILE}");
    }

    #[test]
    fn each_tracked_file_has_a_suite() {
        // Untracked files may be a user's own, such as the directory of a cluster.
        let Ok(files) = checkout::git(&root(), &["ls-files", "-z"]) else {
            use std::io::Write;
            // The test harness hides the output of `println!`.
            return writeln!(std::io::stdout(), "\nSKIPPED: this is no git checkout").unwrap();
        };
        let files = files.split_terminator('\0').map(str::to_owned).collect();
        let unmapped = map(&files, &Suites::load().unwrap()).unwrap().1;
        assert!(unmapped.is_empty(), "add these files to `paths` in {FILE}: {unmapped:#?}");
    }
}
