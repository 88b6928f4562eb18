//! The files that a program needs to run: dynamic loader, shared libraries and links to them.
//!
//! Searches like Debian's loader: first the program's own search path, then the system directories. Plugins that a
//! program opens by name must be listed in the profile.

use std::collections::{BTreeSet, VecDeque};
use std::fs;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context as _, Result, bail};

use super::elf;

/// Search paths of Debian's loaders. The packages of a component have one architecture.
const LIBRARY_DIRS: [&str; 4] =
    ["/usr/lib/x86_64-linux-gnu", "/usr/lib/aarch64-linux-gnu", "/usr/lib64", "/usr/lib"];

/// Same limit as in Linux.
const LINKS_MAX: usize = 40;

/// Returns the files below `include` and their dependencies, sorted.
pub fn of(tree: &Path, include: &[PathBuf]) -> Result<BTreeSet<PathBuf>> {
    let tree = Tree { root: tree };
    let mut chosen = BTreeSet::new();
    let mut open: VecDeque<(PathBuf, Vec<String>)> =
        include.iter().map(|path| (path.clone(), Vec::new())).collect();
    while let Some((wanted, dirs)) = open.pop_front() {
        let found = tree.follow(&wanted)?;
        let (links, end) =
            found.with_context(|| format!("the packages do not contain {}", wanted.display()))?;
        chosen.extend(links);
        if !chosen.insert(end.clone()) {
            continue;
        }
        if tree.host_path(&end).is_dir() {
            open.extend(tree.entries(&end)?.into_iter().map(|entry| (entry, Vec::new())));
        } else {
            let (needed, dirs) = tree.needed_by(&end, &dirs)?;
            open.extend(needed.into_iter().map(|library| (library, dirs.clone())));
        }
    }
    Ok(chosen)
}

struct Tree<'a> {
    root: &'a Path,
}

impl Tree<'_> {
    /// Expects a path without links in its directories.
    fn host_path(&self, path: &Path) -> PathBuf {
        self.root.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Follows links. Returns the links and their final target, or none if it does not exist.
    fn follow(&self, path: &Path) -> Result<Option<(Vec<PathBuf>, PathBuf)>> {
        let mut links = Vec::new();
        let mut at = path.to_owned();
        for _ in 0..LINKS_MAX {
            let Some(real) = self.with_real_directory(&at)? else { return Ok(None) };
            match fs::read_link(self.host_path(&real)) {
                Ok(target) => {
                    at = real.parent().unwrap_or(Path::new("/")).join(target);
                    links.push(real);
                }
                Err(_) if self.host_path(&real).exists() => return Ok(Some((links, real))),
                Err(_) => return Ok(None),
            }
        }
        bail!("{}: more than {LINKS_MAX} links", path.display())
    }

    /// Resolves links in the directories of a path, but not in its last component.
    fn with_real_directory(&self, path: &Path) -> Result<Option<PathBuf>> {
        let mut real = PathBuf::from("/");
        let mut rest: VecDeque<_> = path.components().map(|part| part.as_os_str().to_owned()).collect();
        let mut hops = 0;
        while let Some(part) = rest.pop_front() {
            match Path::new(&part).components().next() {
                Some(Component::Normal(name)) => real.push(name),
                Some(Component::ParentDir) => {
                    real.pop();
                    continue;
                }
                Some(Component::RootDir) => {
                    real = PathBuf::from("/");
                    continue;
                }
                _ => continue,
            }
            if rest.is_empty() {
                break;
            }
            if let Ok(target) = fs::read_link(self.host_path(&real)) {
                hops += 1;
                if hops > LINKS_MAX {
                    bail!("{}: more than {LINKS_MAX} links", path.display());
                }
                real.pop();
                for part in target.components().rev() {
                    rest.push_front(part.as_os_str().to_owned());
                }
            } else if !self.host_path(&real).is_dir() {
                return Ok(None);
            }
        }
        Ok(Some(real))
    }

    fn entries(&self, directory: &Path) -> Result<Vec<PathBuf>> {
        let listing = || format!("listing {}", directory.display());
        let mut names = Vec::new();
        for entry in fs::read_dir(self.host_path(directory)).with_context(listing)? {
            names.push(directory.join(entry.with_context(listing)?.file_name()));
        }
        names.sort();
        Ok(names)
    }

    /// Finds the loader and libraries of a program, and the search path for the libraries' own dependencies: they inherit
    /// the search path of the program that loads them.
    fn needed_by(&self, program: &Path, inherited: &[String]) -> Result<(Vec<PathBuf>, Vec<String>)> {
        let reading = || format!("reading {}", program.display());
        let bytes = fs::read(self.host_path(program)).with_context(reading)?;
        let needs = elf::needs(&bytes).with_context(reading)?;
        let mut needed: Vec<PathBuf> = needs.interpreter.iter().map(PathBuf::from).collect();
        let origin = program.parent().unwrap_or(Path::new("/")).to_string_lossy().into_owned();
        let own =
            needs.search.iter().map(|dir| dir.replace("${ORIGIN}", &origin).replace("$ORIGIN", &origin));
        let private: Vec<String> = own.chain(inherited.iter().cloned()).collect();
        for library in needs.libraries {
            let mut found = None;
            for dir in private.iter().map(String::as_str).chain(LIBRARY_DIRS) {
                let candidate = Path::new(dir).join(&library);
                if self.follow(&candidate)?.is_some() {
                    found = Some(candidate);
                    break;
                }
            }
            needed.push(found.with_context(|| {
                format!("{} needs {library}, which is in none of its packages", program.display())
            })?);
        }
        Ok((needed, private))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::os::unix::fs::symlink;

    use super::*;

    fn paths(chosen: &BTreeSet<PathBuf>) -> Vec<&str> {
        chosen.iter().map(|path| path.to_str().unwrap()).collect()
    }

    #[test]
    fn a_program_needs_its_loader_libraries_and_links_to_them() {
        // Any Debian host works as a tree.
        if !Path::new("/usr/lib/x86_64-linux-gnu/libc.so.6").exists() {
            let _ = writeln!(std::io::stdout(), "\nSKIPPED: this host is no Debian");
            return;
        }
        let chosen = of(Path::new("/"), &["/usr/bin/ls".into()]).unwrap();
        let paths = paths(&chosen);
        assert!(paths.contains(&"/usr/bin/ls") && paths.contains(&"/usr/lib/x86_64-linux-gnu/libc.so.6"));
        assert!(paths.iter().any(|path| path.contains("ld-linux-x86-64.so.2")), "{paths:?}");
        assert!(paths.iter().all(|path| !path.starts_with("/lib")), "real names only: {paths:?}");
        assert!(paths.len() < 20, "{paths:?}");
    }

    #[test]
    fn libraries_are_found_in_the_program_s_search_path() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["bin", "private", "lib64"] {
            fs::create_dir(dir.path().join(name)).unwrap();
        }
        // This test program stands for any program with libraries.
        fs::copy("/proc/self/exe", dir.path().join("bin/program")).unwrap();
        for library in elf::needs(&fs::read("/proc/self/exe").unwrap()).unwrap().libraries {
            fs::write(dir.path().join("private").join(library), "").unwrap();
        }
        let tree = Tree { root: dir.path() };
        let program = Path::new("/bin/program");
        assert!(tree.needed_by(program, &[]).unwrap_err().to_string().contains("in none of its packages"));
        let (needed, _) = tree.needed_by(program, &["/private".to_owned()]).unwrap();
        assert!(needed.contains(&"/private/libc.so.6".into()), "{needed:?}");
    }

    #[test]
    fn links_stay_inside_the_tree() {
        let dir = tempfile::tempdir().unwrap();
        let lib = dir.path().join("usr/lib");
        fs::create_dir_all(&lib).unwrap();
        symlink("usr/lib", dir.path().join("lib")).unwrap();
        symlink("/lib/liba.so.1.2", lib.join("liba.so.1")).unwrap();
        fs::write(lib.join("liba.so.1.2"), "no ELF file").unwrap();
        symlink("../../../../../../etc/passwd", lib.join("out")).unwrap();
        let chosen = of(dir.path(), &["/lib/liba.so.1".into()]).unwrap();
        assert_eq!(paths(&chosen), ["/usr/lib/liba.so.1", "/usr/lib/liba.so.1.2"]);
        assert!(of(dir.path(), &["/usr/lib/out".into()]).unwrap_err().to_string().contains("do not contain"));
    }

    #[test]
    fn a_directory_is_included_with_its_files() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("etc/x/y")).unwrap();
        fs::write(dir.path().join("etc/x/y/z"), "").unwrap();
        assert_eq!(paths(&of(dir.path(), &["/etc/x".into()]).unwrap()), ["/etc/x", "/etc/x/y", "/etc/x/y/z"]);
    }

    #[test]
    fn missing_files_and_link_loops_are_errors() {
        let dir = tempfile::tempdir().unwrap();
        symlink("b", dir.path().join("a")).unwrap();
        symlink("a", dir.path().join("b")).unwrap();
        let error = |path: &str| of(dir.path(), &[path.into()]).unwrap_err().to_string();
        assert!(error("/a").contains("links"));
        assert!(error("/none").contains("do not contain"));
    }
}
