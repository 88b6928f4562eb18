//! The work that has passed with the present files of the checkout, for `--continue`. Each piece of work has a file.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result};
use image_format::Digest;
use serde::{Deserialize, Serialize};

use super::checkout;
use super::results::Results;
use crate::counts::Counts;

#[derive(Debug, Serialize, Deserialize)]
struct Entry {
    tree: String,
    passed: usize,
    seconds: u64,
}

#[derive(Debug)]
pub struct Journal {
    root: PathBuf,
    directory: PathBuf,
    /// The digest of the checkout at the start of the run. `None` without git.
    tree: Option<String>,
    commit: Option<String>,
    resumes: bool,
}

impl Journal {
    pub fn open(root: &Path, directory: &Path, resumes: bool) -> Result<Self> {
        fs::create_dir_all(directory).with_context(|| format!("creating {}", directory.display()))?;
        let tree = checkout::digest(root).context("--continue needs a git checkout");
        let tree = if resumes { Some(tree?) } else { tree.ok() };
        let commit = checkout::clean_commit(root);
        Ok(Self { root: root.to_owned(), directory: directory.to_owned(), tree, commit, resumes })
    }

    fn path(&self, key: &str) -> PathBuf {
        self.directory.join(Digest::of(key.as_bytes()).to_string())
    }

    fn entry(&self, key: &str) -> Option<Entry> {
        let entry: Entry = serde_json::from_slice(&fs::read(self.path(key)).ok()?).ok()?;
        (self.tree.as_ref() == Some(&entry.tree)).then_some(entry)
    }

    /// Returns an earlier pass if this run continues. Otherwise forgets it, so that it cannot hide a new failure.
    pub fn resume(&self, key: &str) -> Result<Option<Results>> {
        let Some(Entry { passed, .. }) = self.entry(key) else { return Ok(None) };
        if !self.resumes {
            return fs::remove_file(self.path(key)).map(|()| None).context("clearing the test journal");
        }
        println!("passed earlier: {key}");
        Ok(Some(Results { counts: Counts { passed, ..Counts::default() }, ..Results::default() }))
    }

    /// Does the work unless it can be resumed. It counts as passed only without skips, and if no file has changed meanwhile.
    pub fn once(&self, key: &str, work: impl FnOnce() -> Result<Results>) -> Result<Results> {
        if let Some(earlier) = self.resume(key)? {
            return Ok(earlier);
        }
        let started = Instant::now();
        let results = work()?;
        if results.failures.is_empty()
            && results.skips.is_empty()
            && let Ok(tree) = checkout::digest(&self.root)
            && self.tree.as_ref() == Some(&tree)
        {
            let entry = Entry { tree, passed: results.counts.passed, seconds: started.elapsed().as_secs() };
            fs::write(self.path(key), serde_json::to_vec(&entry)?).context("writing the test journal")?;
        }
        Ok(results)
    }

    /// The commit and the sum of seconds, if all this work has passed and the checkout has no uncommitted changes.
    pub fn clean_pass(&self, keys: impl Iterator<Item = String>) -> Option<(&str, u64)> {
        self.commit.as_deref().zip(keys.map(|key| Some(self.entry(&key)?.seconds)).sum())
    }
}

#[cfg(test)]
mod tests {
    use tempfile::{TempDir, tempdir};

    use super::*;

    struct Scene {
        root: TempDir,
        journal: TempDir,
    }

    impl Scene {
        fn new() -> Self {
            let scene = Self { root: tempdir().unwrap(), journal: tempdir().unwrap() };
            scene.edit("first");
            scene.commit();
            scene
        }

        fn edit(&self, text: &str) {
            fs::write(self.root.path().join("file"), text).unwrap();
        }

        fn commit(&self) {
            for words in
                ["init", "add .", "-c user.name=a -c user.email=a@localhost commit --no-gpg-sign -nm a"]
            {
                checkout::git(self.root.path(), &Vec::from_iter(words.split(' '))).unwrap();
            }
        }

        fn open(&self, resumes: bool) -> Journal {
            Journal::open(self.root.path(), self.journal.path(), resumes).unwrap()
        }

        fn run(&self, results: Results) {
            self.open(false).once("a", || Ok(results)).unwrap();
        }

        fn resumed(&self) -> Option<Results> {
            self.open(true).resume("a").unwrap()
        }

        fn is_clean_pass(&self, keys: &[&str]) -> bool {
            self.open(true).clean_pass(keys.iter().map(ToString::to_string)).is_some()
        }
    }

    #[test]
    fn a_pass_lasts_until_a_file_changes() {
        let scene = Scene::new();
        scene.run(Results::of("a", true));
        assert_eq!(scene.resumed(), Some(Results::of("a", true)));
        scene.edit("second");
        assert_eq!(scene.resumed(), None);
        scene.run(Results::of("a", true));
        fs::write(scene.root.path().join("untracked"), "").unwrap();
        assert_eq!(scene.resumed(), None);
    }

    #[test]
    fn a_failure_or_a_skip_replaces_an_earlier_pass() {
        let (scene, mut skipped) = (Scene::new(), Results::of("a", true));
        skipped.skip(vec!["no curl".to_owned()]);
        for later in [Results::of("a", false), skipped] {
            scene.run(Results::of("a", true));
            scene.run(later);
            assert_eq!(scene.resumed(), None);
        }
    }

    #[test]
    fn work_during_an_edit_counts_for_neither_version() {
        let scene = Scene::new();
        let journal = scene.open(false);
        scene.edit("second");
        journal.once("a", || Ok(Results::of("a", true))).unwrap();
        assert_eq!(scene.resumed(), None);
        scene.edit("first");
        assert_eq!(scene.resumed(), None);
    }

    #[test]
    fn a_clean_pass_needs_all_jobs_and_a_commit() {
        let scene = Scene::new();
        scene.edit("second");
        scene.run(Results::of("a", true));
        assert!(!scene.is_clean_pass(&["a"]));
        scene.commit();
        assert!(scene.is_clean_pass(&["a"]) && !scene.is_clean_pass(&["a", "b"]));
    }
}
