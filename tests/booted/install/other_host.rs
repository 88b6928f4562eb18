//! Slipway on other people's computers: without a Debian mirror, and without any network.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context, Result, ensure};
use e2e::checkout::copy_checkout;
use e2e::{cli, shared};
use libtest_mimic::Trial;
use serde_json::Value;

const ROLES: [&str; 4] = ["lb", "etcd", "control-plane", "worker"];

const UBUNTU: &str = "Types: deb
URIs: http://ubuntu.example/ubuntu/
Suites: noble noble-updates noble-backports
Components: main restricted universe multiverse
Signed-By: /usr/share/keyrings/ubuntu-archive-keyring.gpg
";

/// Gives the user in `$HOME` Rust, cargo's registry and Ubuntu's apt sources, and runs `$SESSION` as that user.
const AS_USER: &str = r#"
mkdir -p .cargo/registry rust empty
for part in config.toml registry/cache registry/index; do
    if test -e "$CARGO_SEED/$part"; then cp -a "$CARGO_SEED/$part" ".cargo/$part"; fi
done
if test "$UID_OUTSIDE" = 0; then
    chown -R 65534:65534 .
    user="setpriv --reuid=65534 --regid=65534 --clear-groups"
else
    user="unshare --user --map-user=1000 --map-group=1000"
fi
mount --bind "$SYSROOT" rust
if test -d /etc/apt; then mount --bind apt /etc/apt; fi
exec $user env PATH="$HOME/.cargo/bin:$HOME/rust/bin:/usr/bin:/bin" bash -e -x -o pipefail -c "$SESSION"
"#;

const BEFORE_README: &str = r#"
test "$(id -u)" != 0
git -C sources init --quiet
git -C sources add .
git -C sources -c user.name=test -c user.email=test@localhost commit --quiet --message test
REPOSITORY=file://$HOME/sources
cd empty
trap 'slipway lab down demo || true' EXIT
"#;

const ASK_A_POD: &str = r#"
slipway lab kubectl -- apply --filename "$HOME/sources/tests/xtask/demo.yaml"
slipway lab kubectl -- rollout status deploy/echo --timeout=300s
ask() { slipway lab kubectl -- exec deploy/echo -- /http-echo get http://echo.default.svc.cluster.local/; }
for attempt in $(seq 60); do ask && break || sleep 2; done
ask
"#;

/// Runs without a network. The second export has the same bytes only if the import has brought everything.
const AT_THE_SITE: &str = r#"
export SLIPWAY_STORE="$PWD/a store, new" CARGO_HOME=$PWD/cargo
"$SLIPWAY" fetch --input sources.tar.zst
"$SLIPWAY" fetch --offline --output again.tar.zst
cmp sources.tar.zst again.tar.zst
"$SLIPWAY" build --offline --component cni-plugins --component pause --component haproxy
"$SLIPWAY" lab qemu --offline -- --version

"$SLIPWAY" fetch --offline --component cni-plugins --output small.tar.zst
mkdir unpacked && tar --extract --zstd --file small.tar.zst --directory unpacked
is_refused_when_altered() {
    cp "$1" original && echo '// altered' >> "$1"
    (cd unpacked && tar --create --zstd --file ../altered.tar.zst sources.json $(find go -type f))
    mv original "$1"
    if "$SLIPWAY" --store other fetch --input altered.tar.zst 2> error; then return 1; fi
    grep "$2" error
}
is_refused_when_altered unpacked/go/toolchain/VERSION 'the lock says'
is_refused_when_altered "$(ls unpacked/go/proxy/github.com/containernetworking/plugins/@v/*.mod)" 'checksum mismatch'
"#;

pub fn trials() -> Vec<Trial> {
    vec![
        shared::alone(
            "install::other_host::the_readme_works_for_a_user_of_ubuntu_with_only_the_snapshot_archive",
            readme,
        ),
        shared::alone(
            "install::other_host::one_file_brings_the_sources_of_a_release_to_a_site_without_network",
            site,
        ),
    ]
}

fn readme() -> Result<()> {
    let directory = tempfile::tempdir().context("creating a directory")?;
    let home = directory.path();
    copy_checkout(&home.join("sources"))?;
    fs::create_dir_all(home.join("apt/sources.list.d")).context("creating apt's directory")?;
    fs::write(home.join("apt/sources.list.d/ubuntu.sources"), UBUNTU).context("writing apt's sources")?;
    let store = seed(home)?;
    let archive = Archive::start(&store)?;

    let page = fs::read_to_string(cli::root().join("README.md")).context("reading README.md")?;
    let block = page.split("```").find_map(|block| block.strip_prefix("sh\n"));
    let (up, down) =
        block.and_then(|block| block.split_once("slipway lab down")).context("finding the README's lab")?;
    let sysroot =
        Command::new("rustc").args(["--print", "sysroot"]).output().context("running rustc")?.stdout;
    let own_cargo = || Some(std::env::home_dir()?.join(".cargo").into_os_string());
    let mut session = shell(&["--mount"], AS_USER, home);
    let is_ours = |name: &String| {
        ["CARGO", "RUSTUP", "SLIPWAY", "XDG_", "LD_"].iter().any(|start| name.starts_with(start))
    };
    for name in std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()).filter(is_ours) {
        session.env_remove(name);
    }
    session
        .env("HOME", home)
        .env("UID_OUTSIDE", nix::unistd::geteuid().to_string())
        .env("SYSROOT", String::from_utf8_lossy(&sysroot).trim())
        .env("CARGO_SEED", std::env::var_os("CARGO_HOME").or_else(own_cargo).unwrap_or_default())
        .env("SLIPWAY_DEBIAN_SNAPSHOT", &archive.url)
        .envs([("no_proxy", "127.0.0.1"), ("NO_PROXY", "127.0.0.1")])
        .env("SESSION", format!("{BEFORE_README}{up}{ASK_A_POD}slipway lab down{down}"));
    let printed = run(&mut session)?;
    ensure!(printed.contains("A mirror is faster: --debian-mirror"), "no hint at a mirror in:\n{printed}");
    let (served, stored) = (archive.served.load(Ordering::Relaxed), blobs(&home.join(".cache/slipway"))?);
    ensure!(
        served > 100 && served == stored,
        "the archive served {served} files, and the store has {stored}"
    );
    Ok(())
}

fn site() -> Result<()> {
    let directory = tempfile::tempdir().context("creating a directory")?;
    cli::run([Path::new("fetch"), Path::new("--output"), &directory.path().join("sources.tar.zst")])?;
    run(shell(&["--net"], AT_THE_SITE, directory.path()).env("SLIPWAY_ROOT", cli::root())).map(drop)
}

/// Gives the user's store the results of compilers, which take long, and returns this host's store.
fn seed(home: &Path) -> Result<PathBuf> {
    cli::run([&["fetch", "--tools=qemu"], &ROLES[..]].concat())?;
    let out = format!("--out={}", home.join("seed").display());
    let build = ["--json", "build", "--trust-first", &out, "--component=kubectl", "--component=kernel-um"];
    let printed = cli::run([&build[..], &ROLES].concat())?;
    let mut events = printed.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let event =
        events.find(|event| event["event"] == "components").context("slipway build names no components")?;
    let results: BTreeMap<String, PathBuf> = serde_json::from_value(event["directories"].clone())?;
    let built = home.join(".cache/slipway/built");
    fs::create_dir_all(&built).context("creating the user's store")?;
    for (name, result) in &results {
        let profile = read_toml(&format!("profiles/components/{name}/component.toml"))?;
        if ["go", "cargo", "kernel"].iter().any(|source| profile.contains_key(*source)) {
            run(Command::new("cp").arg("-a").arg(result).arg(&built))?;
        }
    }
    Ok(results.values().find_map(|result| result.ancestors().nth(2)).context("finding the store")?.to_owned())
}

fn blobs(store: &Path) -> Result<usize> {
    let directories = fs::read_dir(store.join("blobs/sha256")).context("listing the user's store")?;
    directories.map(|directory| Ok(fs::read_dir(directory?.path())?.count())).sum()
}

fn read_toml(path: &str) -> Result<toml::Table> {
    let text = fs::read_to_string(cli::root().join(path)).with_context(|| format!("reading {path}"))?;
    text.parse().with_context(|| format!("reading {path}"))
}

/// A script in new namespaces.
fn shell(namespaces: &[&str], script: &str, directory: &Path) -> Command {
    let mut command = Command::new("unshare");
    command.args((!nix::unistd::geteuid().is_root()).then_some("--map-root-user")).args(namespaces);
    command
        .args(["bash", "-e", "-x", "-o", "pipefail", "-c", &format!("exec 2>&1\n{script}")])
        .current_dir(directory);
    command
}

fn run(command: &mut Command) -> Result<String> {
    let output = command.stdin(Stdio::null()).output();
    let output = output.with_context(|| format!("starting {}", command.get_program().display()))?;
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let lines: Vec<&str> = printed.lines().collect();
    ensure!(output.status.success(), "{}", lines[lines.len().saturating_sub(60)..].join("\n"));
    Ok(printed)
}

/// Serves the locked packages on loopback as Debian's snapshot archive does: only in their own archive and at the
/// lock's time, behind a redirect, and with a rate limit.
struct Archive {
    url: String,
    /// Digests by the path of a request.
    digests: BTreeMap<String, String>,
    store: PathBuf,
    requests: AtomicUsize,
    served: AtomicUsize,
}

impl Archive {
    fn start(store: &Path) -> Result<Arc<Self>> {
        let lock = read_toml("profiles/slipway.lock")?;
        let mut digests = BTreeMap::new();
        for package in lock["package"].as_array().context("the lock has no packages")? {
            let [suite, path, digest] =
                ["suite", "path", "sha256"].map(|key| package[key].as_str().unwrap_or_default());
            let time = lock["suites"][suite]["snapshot"].as_str().unwrap_or_default().replace(['-', ':'], "");
            let archive = if suite.ends_with("-security") { "debian-security" } else { "debian" };
            digests.insert(format!("/archive/{archive}/{time}/{path}"), digest.to_owned());
        }
        let listener = TcpListener::bind("127.0.0.1:0").context("listening on loopback")?;
        let url = format!("http://{}", listener.local_addr()?);
        let archive =
            Arc::new(Self { url, digests, store: store.to_owned(), requests: 0.into(), served: 0.into() });
        let server = Arc::clone(&archive);
        // Slipway repeats a request that fails.
        std::thread::spawn(move || {
            listener.incoming().flatten().for_each(|stream| drop(server.answer(stream)))
        });
        Ok(archive)
    }

    fn answer(&self, mut stream: TcpStream) -> io::Result<()> {
        let lines = BufReader::new(&stream).lines().map_while(Result::ok);
        let request: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let path = request.first().and_then(|line| line.split(' ').nth(1)).unwrap_or_default();
        let mut head = |head: &str, length: u64| {
            write!(stream, "HTTP/1.1 {head}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n")
        };
        if self.requests.fetch_add(1, Ordering::Relaxed) % 100 == 99 {
            return head("429 Too Many Requests\r\nRetry-After: 1", 0);
        }
        if let Some(digest) = self.digests.get(path) {
            return head(&format!("302 Found\r\nLocation: /file/{digest}"), 0);
        }
        let Some(digest) = self.digests.values().find(|digest| path.strip_prefix("/file/") == Some(digest))
        else {
            return head("404 Not Found", 0);
        };
        let mut file = File::open(self.store.join("blobs/sha256").join(&digest[..2]).join(digest))?;
        head("200 OK", file.metadata()?.len())?;
        io::copy(&mut file, &mut stream)?;
        self.served.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}
