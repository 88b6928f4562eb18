//! `cargo xtask repro`: builds images a second time and compares the bytes.
//!
//! The second build has a copy of the sources and a new store with the downloads of the first. Path, user, host name, umask,
//! locale and time zone differ. The clock cannot, so [`dates`] searches compiled files for the current date.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, bail, ensure};
use nix::sys::stat::{Mode, umask};
use walkdir::WalkDir;

use crate::counts::Counts;
use crate::images::ROLES;
use crate::run::{loud, root, slipway, slipway_path, target_dir};
use report::Rows;
use second_build::{AT, BuildUser, Surroundings, USER};

mod compare;
mod dates;
mod report;
pub mod second_build;

/// Go components that compile fast enough to be built again without `--all`. runc contains C code.
const QUICK_GO: [&str; 2] = ["http-echo", "runc"];

/// Files of the checkout that a build reads.
const SOURCES: [&str; 9] = [
    "Cargo.lock",
    "Cargo.toml",
    "builder",
    "init",
    "kernel-config",
    "profiles",
    "qemu",
    "rust-toolchain.toml",
    "tests",
];

/// Modification time of the copied sources: September 2001.
const SOURCES_MODIFIED: Duration = Duration::from_secs(1_000_000_000);

/// `SOURCE_DATE_EPOCH` of the second build. Build steps must not use it.
const OTHER_EPOCH: &str = "86400";

#[derive(Debug, Default, clap::Args)]
pub struct Args {
    /// Also build kernels and slow components again. Takes an hour or more
    #[arg(long)]
    all: bool,
    /// Keep the files of the second build
    #[arg(long)]
    keep: bool,
    /// Build the images for arm64
    #[arg(long)]
    arm64: bool,
    /// Roles to build. Default: the four roles of a highly available cluster
    roles: Vec<String>,
}

impl Args {
    /// For every test run: the smallest role, which contains components of each kind except Go.
    pub fn one_role() -> Self {
        Self { roles: vec!["lb".to_owned()], ..Self::default() }
    }

    pub fn one_role_for_arm64() -> Self {
        Self { arm64: true, ..Self::one_role() }
    }
}

#[derive(Debug)]
pub struct FirstBuild {
    pub store: PathBuf,
    /// Directories in the store by component.
    components: BTreeMap<String, PathBuf>,
}

#[derive(Debug)]
struct Plan<'a> {
    roles: Vec<&'a str>,
    kernels: bool,
    arm64: bool,
    user: BuildUser,
    umask: u32,
}

#[derive(Debug)]
struct SecondBuild {
    root: PathBuf,
}

pub fn run(args: &Args) -> Result<Counts> {
    let roles: Vec<&str> =
        if args.roles.is_empty() { ROLES.into() } else { args.roles.iter().map(String::as_str).collect() };
    let plan = Plan {
        roles,
        kernels: args.all && !args.arm64,
        arm64: args.arm64,
        user: BuildUser::available(),
        umask: other_umask(),
    };
    loud(&mut slipway(&["keys", "new", "--if-absent", "--no-passphrase"])?)?;
    loud(slipway(&["fetch"])?.args(plan.arguments()))?;
    loud(slipway(&["build"])?.args(plan.arguments()))?;
    let started = Instant::now();
    let first = FirstBuild::find(&plan.arguments())?;
    let reused = first.reused(args.all)?;
    let second = SecondBuild { root: target_dir().join("repro") };
    remove_tree(&second.root)?;
    let surroundings = second.prepare(&first, &reused, &plan)?;
    plan.announce(&first, &reused);
    let day = dates::today();
    second_build::run(&surroundings)?;
    let counts = compare_all(&first, &second, &reused, &plan, &day)?;
    println!(
        "repro: {} of {} are identical, in {} s",
        counts.passed,
        counts.passed + counts.failed,
        started.elapsed().as_secs()
    );
    if counts.failed == 0 && !args.keep {
        remove_tree(&second.root)?;
    } else {
        println!("repro: the second build's files are in {}", second.root.display());
    }
    Ok(counts)
}

impl Plan<'_> {
    /// Arguments of `slipway build` and `slipway fetch`.
    fn arguments(&self) -> Vec<&str> {
        let kernels = ["--component", "kernel", "--component", "kernel-um"];
        let kernels = kernels.into_iter().filter(|_| self.kernels);
        self.roles.iter().copied().chain(kernels).chain(self.arm64.then_some("--arch=arm64")).collect()
    }

    fn announce(&self, first: &FirstBuild, reused: &BTreeMap<&str, &Path>) {
        println!("repro: the second build");
        println!("  sources  {AT}/checkout instead of {}, modified in 2001", root().display());
        println!("  store    {AT}/store instead of {}, with the same downloads", first.store.display());
        println!("  user     {}", self.user.describe());
        println!("  umask    {:03o}", self.umask);
        println!("  others   TZ, LC_ALL, HOME, USER, host name, SOURCE_DATE_EPOCH, empty compiler caches");
        println!("  clock    unchanged; compiled files must not contain today's date");
        let reused: Vec<&str> = reused.keys().copied().collect();
        let reused = if reused.is_empty() { "nothing".to_owned() } else { reused.join(", ") };
        println!("  not built again: {reused}");
    }
}

fn compare_all(
    first: &FirstBuild,
    second: &SecondBuild,
    reused: &BTreeMap<&str, &Path>,
    plan: &Plan<'_>,
    day: &[String],
) -> Result<Counts> {
    let mut counts = Counts::default();
    for (name, directory) in &first.components {
        if reused.contains_key(name.as_str()) {
            continue;
        }
        let key = directory.file_name().unwrap_or_default();
        let again = second.root.join("store/built").join(key);
        ensure!(
            again.join("manifest.json").is_file(),
            "the second build has other inputs for component {name}: they depend on more than the sources"
        );
        let compared =
            report::directories(&format!("component {name}"), directory, &again, Rows::Differences)?;
        counts += if compared.failed == 0 { dates::check(name, &again, day)? } else { compared };
    }
    for role in &plan.roles {
        let role = &format!("{role}{}", if plan.arm64 { "-arm64" } else { "" });
        let (one, other) = (root().join("out").join(role), second.root.join("out").join(role));
        counts += report::directories(&format!("role {role}"), &one, &other, Rows::All)?;
    }
    if plan.kernels {
        let (one, other) = (root().join("out/kernel"), second.root.join("out/kernel"));
        counts += report::directories("kernels", &one, &other, Rows::All)?;
    }
    Ok(counts)
}

impl FirstBuild {
    /// Finds the results in the store. `slipway build` must have finished before.
    pub fn find(arguments: &[&str]) -> Result<Self> {
        let mut command = slipway(&["--json", "build", "--offline"])?;
        command.args(arguments).stderr(Stdio::null());
        let output = command.output().context("starting slipway")?;
        ensure!(output.status.success(), "slipway build --offline ended with {}", output.status);
        let text = String::from_utf8(output.stdout).context("reading the output of slipway build")?;
        let components = components(&text)?;
        let store = components
            .values()
            .next()
            .and_then(|directory| directory.parent()?.parent())
            .context("finding the store: slipway build printed no component")?
            .to_owned();
        Ok(Self { store, components })
    }

    /// Results of slow Go components. The second build reuses them.
    fn reused(&self, all: bool) -> Result<BTreeMap<&str, &Path>> {
        let mut reused = if all { BTreeMap::new() } else { self.with_source(&["go"])? };
        reused.retain(|name, _| !QUICK_GO.contains(name));
        Ok(reused)
    }

    /// Results of the components with one of these kinds of sources.
    pub fn with_source(&self, kinds: &[&str]) -> Result<BTreeMap<&str, &Path>> {
        let mut found = BTreeMap::new();
        for (name, directory) in &self.components {
            let path = root().join("profiles/components").join(name).join("component.toml");
            let text = fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
            let profile: toml::Table = text.parse().with_context(|| format!("reading {}", path.display()))?;
            if kinds.iter().any(|kind| profile.contains_key(*kind)) {
                found.insert(name.as_str(), directory.as_path());
            }
        }
        Ok(found)
    }
}

/// Parses the output of `slipway --json build`.
fn components(text: &str) -> Result<BTreeMap<String, PathBuf>> {
    for line in text.lines() {
        let event: serde_json::Value =
            serde_json::from_str(line).context("parsing the output of slipway build")?;
        if event["event"] == "components" {
            return serde_json::from_value(event["directories"].clone())
                .context("parsing the components of slipway build");
        }
    }
    bail!("slipway build printed no directories of components")
}

/// Replaces a directory by an empty one.
pub fn make_empty(directory: &Path) -> Result<()> {
    remove_tree(directory)?;
    fs::create_dir_all(directory).with_context(|| format!("creating {}", directory.display()))
}

/// Removes a directory, if it exists.
pub fn remove_tree(directory: &Path) -> Result<()> {
    if !directory.exists() {
        return Ok(());
    }
    // Go's module cache has read-only directories.
    for entry in WalkDir::new(directory).into_iter().flatten().filter(|entry| entry.file_type().is_dir()) {
        let _ = fs::set_permissions(entry.path(), fs::Permissions::from_mode(0o700));
    }
    fs::remove_dir_all(directory).with_context(|| format!("removing {}", directory.display()))
}

impl SecondBuild {
    fn prepare(
        &self,
        first: &FirstBuild,
        reused: &BTreeMap<&str, &Path>,
        plan: &Plan<'_>,
    ) -> Result<Surroundings> {
        self.copy_sources()?;
        let inputs = self.inputs(first, reused)?;
        let keys = self.copy_keys()?;
        let program = self.root.join("slipway");
        fs::copy(slipway_path(), &program).context("copying slipway")?;
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).context("copying slipway")?;
        for name in ["home", "out", "tmp"] {
            make_dir(&self.root.join(name))?;
        }
        if plan.user == BuildUser::Another {
            self.change_owner()?;
        }
        let mut command: Vec<String> =
            [&format!("{AT}/slipway"), "build", "--offline", "-o", &format!("{AT}/out")]
                .map(str::to_owned)
                .into();
        command.extend(keys.iter().flat_map(|key| ["--trust-key".to_owned(), format!("{AT}/keys/{key}")]));
        command.extend(plan.arguments().into_iter().map(str::to_owned));
        Ok(Surroundings {
            root: self.root.clone(),
            is_container: false,
            inputs,
            user: plan.user,
            umask: plan.umask,
            environment: environment(),
            directory: Path::new(AT).join("checkout"),
            command,
        })
    }

    /// Creates the files in reverse order, because images must not depend on the order of a directory.
    fn copy_sources(&self) -> Result<()> {
        let from = root();
        let mut entries = Vec::new();
        for part in SOURCES {
            for entry in WalkDir::new(from.join(part)) {
                entries.push(entry.with_context(|| format!("listing {part}"))?);
            }
        }
        entries.sort_by(|one, other| other.path().cmp(one.path()));
        for entry in entries.iter().filter(|entry| entry.file_type().is_file()) {
            let relative = entry.path().strip_prefix(&from).unwrap_or(entry.path());
            let to = self.root.join("checkout").join(relative);
            make_dir(to.parent().unwrap_or(&self.root))?;
            let copying = || format!("copying {}", entry.path().display());
            fs::copy(entry.path(), &to).with_context(copying)?;
            let file = fs::File::options().write(true).open(&to).with_context(copying)?;
            file.set_modified(SystemTime::UNIX_EPOCH + SOURCES_MODIFIED).with_context(copying)?;
        }
        Ok(())
    }

    /// Directories to mount into the second build: downloads, Go modules and unpacked tools. Crates are unpacked again,
    /// because some of their files are readable only by their owner.
    fn inputs(&self, first: &FirstBuild, reused: &BTreeMap<&str, &Path>) -> Result<Vec<(PathBuf, PathBuf)>> {
        let mut inputs = vec![
            (first.store.join("blobs"), PathBuf::from("store/blobs")),
            (sysroot()?, PathBuf::from("rust")),
        ];
        let modules = first.store.join("go/mod");
        if modules.exists() {
            inputs.push((modules, PathBuf::from("store/go/mod")));
        }
        let trees = first.store.join("trees");
        for entry in fs::read_dir(&trees).with_context(|| format!("listing {}", trees.display()))? {
            let entry = entry.with_context(|| format!("listing {}", trees.display()))?;
            if !holds_crates(&entry.path()) {
                inputs.push((entry.path(), Path::new("store/trees").join(entry.file_name())));
            }
        }
        for directory in reused.values() {
            let key = directory.file_name().unwrap_or_default();
            inputs.push((directory.to_path_buf(), Path::new("store/built").join(key)));
        }
        for (_, target) in &inputs {
            make_dir(&self.root.join(target))?;
        }
        Ok(inputs)
    }

    /// Copies the public keys that images trust.
    fn copy_keys(&self) -> Result<Vec<String>> {
        let from = key_directory()?;
        let to = self.root.join("keys");
        make_dir(&to)?;
        let mut names = Vec::new();
        for entry in fs::read_dir(&from).with_context(|| format!("listing {}", from.display()))? {
            let entry = entry.with_context(|| format!("listing {}", from.display()))?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.ends_with(".pub") {
                fs::copy(entry.path(), to.join(&name)).with_context(|| format!("copying {name}"))?;
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    fn change_owner(&self) -> Result<()> {
        for entry in WalkDir::new(&self.root) {
            let entry = entry.with_context(|| format!("listing {}", self.root.display()))?;
            chown(entry.path(), Some(USER), Some(USER))
                .with_context(|| format!("changing the owner of {}", entry.path().display()))?;
        }
        Ok(())
    }
}

fn environment() -> BTreeMap<String, String> {
    [
        ("PATH", format!("{AT}/rust/bin:/usr/bin:/bin")),
        ("HOME", format!("{AT}/home")),
        ("TMPDIR", format!("{AT}/tmp")),
        ("SLIPWAY_STORE", format!("{AT}/store")),
        ("USER", "second".to_owned()),
        ("LANG", "tr_TR.UTF-8".to_owned()),
        ("LC_ALL", "tr_TR.UTF-8".to_owned()),
        ("TZ", "Pacific/Kiritimati".to_owned()),
        ("SOURCE_DATE_EPOCH", OTHER_EPOCH.to_owned()),
    ]
    .map(|(name, value)| (name.to_owned(), value))
    .into()
}

fn other_umask() -> u32 {
    let current = umask(Mode::from_bits_truncate(0o077));
    umask(current);
    if current.bits() == 0o077 { 0o022 } else { 0o077 }
}

fn sysroot() -> Result<PathBuf> {
    let output = Command::new("rustc")
        .args(["--print", "sysroot"])
        .current_dir(root())
        .output()
        .context("running rustc")?;
    ensure!(output.status.success(), "rustc --print sysroot ended with {}", output.status);
    Ok(PathBuf::from(String::from_utf8_lossy(&output.stdout).trim()))
}

fn holds_crates(tree: &Path) -> bool {
    let Ok(entries) = fs::read_dir(tree) else { return false };
    entries.flatten().any(|entry| entry.path().join(".cargo-checksum.json").is_file())
}

/// The directory of the keys that `slipway keys` creates.
pub fn key_directory() -> Result<PathBuf> {
    let set = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    set("XDG_CONFIG_HOME")
        .or_else(|| set("HOME").map(|home| home.join(".config")))
        .map(|config| config.join("slipway/keys"))
        .context("finding the key directory: neither XDG_CONFIG_HOME nor HOME is set")
}

fn make_dir(path: &Path) -> Result<()> {
    fs::create_dir_all(path).with_context(|| format!("making {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn component_directories_are_parsed_from_the_build_output() {
        let text =
            "{\"event\":\"components\",\"directories\":{\"init\":\"/s/built/k\"}}\n{\"event\":\"image\"}\n";
        assert_eq!(components(text).unwrap()["init"], Path::new("/s/built/k"));
        assert!(components("{\"event\":\"image\"}\n").is_err());
    }
}
