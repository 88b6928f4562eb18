//! Asks git about the files of the checkout.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use image_format::Digest;

pub fn git(root: &Path, args: &[&str]) -> Result<String> {
    let mut git = Command::new("git");
    // In a hook, these would name the caller's repository instead of `root`.
    git.env_remove("GIT_DIR").env_remove("GIT_INDEX_FILE").env_remove("GIT_WORK_TREE");
    let output = git.args(args).current_dir(root).output().context("starting git")?;
    ensure!(
        output.status.success(),
        "git {}: {}",
        args.join(" "),
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn with_untracked(root: &Path, args: &[&str]) -> Result<BTreeSet<String>> {
    let names = git(root, args)? + &git(root, &["ls-files", "-z", "--others", "--exclude-standard"])?;
    Ok(names.split_terminator('\0').map(str::to_owned).collect())
}

/// All files that git does not ignore.
fn files(root: &Path) -> Result<BTreeSet<String>> {
    with_untracked(root, &["ls-files", "-z"])
}

/// Includes uncommitted changes, and both names of a moved file.
pub fn changed_since(root: &Path, commit: &str) -> Result<BTreeSet<String>> {
    with_untracked(root, &["diff", "-z", "--name-only", "--no-renames", "--merge-base", commit, "--"])
}

/// `None` with uncommitted changes.
pub fn clean_commit(root: &Path) -> Option<String> {
    changed_since(root, "HEAD").ok().filter(BTreeSet::is_empty)?;
    Some(git(root, &["rev-parse", "--short=8", "HEAD"]).ok()?.trim().to_owned())
}

/// Changes with any file, but not with a commit.
pub fn digest(root: &Path) -> Result<String> {
    let line = |name: &String| {
        let path = root.join(name);
        // Git lists a deleted file until the commit.
        Some(format!("{} {:o} {name}\0", Digest::of(&fs::read(&path).ok()?), path.metadata().ok()?.mode()))
    };
    Ok(Digest::of(String::from_iter(files(root)?.iter().filter_map(line)).as_bytes()).to_string())
}
