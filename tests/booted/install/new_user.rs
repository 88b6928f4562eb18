//! A user of Ubuntu runs `slipway` outside a checkout, with an empty home directory, cargo cache and store.

use std::fs;
use std::path::Path;
use std::sync::atomic::Ordering;

use anyhow::{Context, Result, ensure};
use e2e::checkout::copy_checkout;
use e2e::new_user::{ASK_A_POD, NOBODY, NewUser};
use e2e::{cli, shared};
use libtest_mimic::Trial;
use serde_json::Value;

use super::snapshot_archive::Archive;
use super::{in_namespace, run};

const LAB: [&str; 6] =
    ["lb", "etcd", "control-plane", "worker", "--component=kubectl", "--component=kernel-um"];
/// The smallest component from Rust, from Go and from Debian. They use each way to download.
const SMALLEST: [&str; 3] = ["--component=pause", "--component=tpm-seal", "--component=haproxy"];

const UBUNTU: &str = "Types: deb
URIs: http://ubuntu.example/ubuntu/
Suites: noble noble-updates noble-backports
Components: main restricted universe multiverse
Signed-By: /usr/share/keyrings/ubuntu-archive-keyring.gpg
";

const BEFORE_INSTALL: &str = r#"
git -C sources init --quiet
git -C sources add .
git -C sources -c user.name=test -c user.email=test@localhost commit --quiet --message test
REPOSITORY=file://$HOME/sources
export SLIPWAY_CACHE=$HOME/cache
trap 'slipway lab down demo &>/dev/null || true' EXIT
"#;

pub fn trials() -> Vec<Trial> {
    vec![
        shared::alone("install::new_user::the_command_downloads_and_compiles_without_any_cache", compiles),
        shared::alone("install::new_user::cargo_install_and_a_cache_give_a_cluster", installs),
    ]
}

fn compiles() -> Result<()> {
    let user = NewUser::create(false)?;
    user.prepare(r#"cp "$SLIPWAY" "$1/.cargo/bin/slipway""#)?;
    let archive = Archive::start(&[&SMALLEST[..], &["--tools=go"]].concat())?;
    let script = format!("slipway build {}\n.cache/slipway/built/*/files/pause -v", SMALLEST.join(" "));
    on_ubuntu(&user, &archive, &script)
}

fn installs() -> Result<()> {
    let user = NewUser::create(false)?;
    copy_checkout(&user.home().join("sources"))?;
    let archive = Archive::start(&[&LAB[..], &["--tools=qemu"]].concat())?;
    let compiled = compiled_components()?;
    let mut fill = cli::command(["--json", "cache", "fill"])?;
    let filled = run(fill
        .arg(user.home().join("cache"))
        .args(compiled.iter().flat_map(|name| ["--component", name])))?;
    let key = &event(&filled, "result")?["key"];

    let page = fs::read_to_string(cli::root().join("docs/start/install.md"))
        .context("reading docs/start/install.md")?;
    let block = page.split("```").find_map(|block| block.strip_prefix("sh\n"));
    let (up, down) =
        block.and_then(|block| block.split_once("slipway lab down")).context("finding the page's lab")?;
    let script =
        format!("export SLIPWAY_CACHE_KEY={key}{BEFORE_INSTALL}{up}{ASK_A_POD}slipway lab down{down}");
    on_ubuntu(&user, &archive, &script)?;

    let store = user.home().join(".cache/slipway");
    let cached = fs::read_dir(store.join("cached"))?.count();
    ensure!(cached == compiled.len(), "only {cached} of {compiled:?} came from the cache");
    let (served, stored) = (archive.served.load(Ordering::Relaxed), blobs(&store)?);
    ensure!(
        served > 100 && served == stored,
        "the archive served {served} files, and the store has {stored}"
    );
    Ok(())
}

/// Runs a script as an ordinary user, on a host without a Debian mirror.
fn on_ubuntu(user: &NewUser, archive: &Archive, script: &str) -> Result<()> {
    user.prepare(&format!(
        r#"mkdir -p "$1/apt/sources.list.d"; echo '{UBUNTU}' > "$1/apt/sources.list.d/ubuntu.sources""#
    ))?;
    let as_user = match nix::unistd::geteuid().is_root() {
        true => format!("setpriv --reuid={NOBODY} --regid={NOBODY} --clear-groups"),
        false => "unshare --user --map-user=1000 --map-group=1000".to_owned(),
    };
    let enter = format!(
        r#"if test -d /etc/apt; then mount --bind apt /etc/apt; fi
        export no_proxy=127.0.0.1,${{no_proxy:-$NO_PROXY}}; unset NO_PROXY SLIPWAY_DEBIAN_MIRROR
        exec {as_user} bash -e -x -o pipefail -c "$0""#
    );
    let mut session = user.with_environment("unshare");
    session
        .args(in_namespace("--mount", &format!("exec 2>&1\n{enter}")))
        .arg(format!("test $UID != 0\n{script}"));
    let printed = run(session.env("SLIPWAY_DEBIAN_SNAPSHOT", &archive.url))?;
    ensure!(printed.contains("A mirror is faster: --debian-mirror"), "no hint at a mirror in:\n{printed}");
    Ok(())
}

/// The components of a lab that need a compiler. The user makes the others from the archive's packages.
fn compiled_components() -> Result<Vec<String>> {
    let out = tempfile::tempdir().context("creating a directory")?;
    let printed = run(cli::command(["--json", "build", "--out"])?.arg(out.path()).args(LAB))?;
    let mut compiled = Vec::new();
    for name in event(&printed, "components")?["directories"].as_object().context("no components")?.keys() {
        let path = cli::root().join(format!("profiles/components/{name}/component.toml"));
        let profile: toml::Table = fs::read_to_string(path)?.parse()?;
        if ["go", "cargo", "kernel"].iter().any(|source| profile.contains_key(*source)) {
            compiled.push(name.clone());
        }
    }
    Ok(compiled)
}

fn event(printed: &str, name: &str) -> Result<Value> {
    let mut events = printed.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    events.find(|event| event["event"] == name).with_context(|| format!("no event {name} in:\n{printed}"))
}

fn blobs(store: &Path) -> Result<usize> {
    let directories = fs::read_dir(store.join("blobs/sha256")).context("listing the user's store")?;
    directories.map(|directory| Ok(fs::read_dir(directory?.path())?.count())).sum()
}
