//! Two operators and a CI job follow docs/operate/git.md, each with a home and a clone of their own.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use e2e::cli;
use e2e::cluster::Cluster;

const SINGLE: &str = include_str!("../../../profiles/examples/single.toml");
const PAGE: &str = include_str!("../../../docs/operate/git.md");
const REGISTRY: &str =
    "[[registry]]\nhost = 'registry.example'\ncredentials = { username = 'a', password = 'hunter2' }\n";

struct Team {
    cluster: Cluster,
    homes: tempfile::TempDir,
}

impl Team {
    fn home(&self, person: &str) -> PathBuf {
        self.homes.path().join(person)
    }

    /// Returns the output. The error has it, too.
    fn run(&self, person: &str, script: &str) -> Result<String> {
        // A lab knows its cluster by the path. With another one, commands would dial the addresses of the description.
        fs::remove_file(self.cluster.files())?;
        symlink(self.home(person).join("prod"), self.cluster.files())?;
        let program = cli::path()?;
        let path = program.parent().unwrap_or(Path::new(".")).display();
        let bobs_key = "$(age-keygen -y ../Bob/.config/slipway/keys/age.key 2>/dev/null || true)";
        let output = Command::new("bash")
            .args([
                "-e",
                "-o",
                "pipefail",
                "-c",
                &format!("exec 2>&1\nPATH={path}:$PATH\nBOBS_KEY={bobs_key}\n{script}"),
            ])
            .current_dir(self.home(person))
            .env_remove("XDG_CONFIG_HOME")
            .envs([("HOME", self.home(person)), ("REPOSITORY", self.home("repository"))])
            .env("XDG_STATE_HOME", own("XDG_STATE_HOME", ".local/state"))
            .env("USER", person)
            .stdin(Stdio::null())
            .output()?;
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        ensure!(output.status.success(), "{person} runs:\n{script}\n{printed}");
        Ok(printed)
    }

    fn refusal(&self, person: &str, script: &str) -> Result<String> {
        Ok(self.run(person, script).err().with_context(|| format!("{script} has succeeded"))?.to_string())
    }

    fn start() -> Result<Self> {
        let team = Self {
            cluster: Cluster::boot_with(
                &format!("{SINGLE}{REGISTRY}"),
                &["--driver", &cli::driver(), "--lab-only"],
            )?,
            homes: tempfile::tempdir()?,
        };
        for person in ["Ann", "Bob", "CI"] {
            fs::create_dir(team.home(person))?;
            fs::write(
                team.home(person).join(".gitconfig"),
                format!("[user]\nname = {person}\nemail = {person}@localhost\n"),
            )?;
        }
        for person in ["Ann", "Bob"] {
            let keys = team.home(person).join(".config/slipway/keys");
            fs::create_dir_all(&keys)?;
            fs::copy(
                own("XDG_CONFIG_HOME", ".config").join("slipway/keys/config.key"),
                keys.join("config.key"),
            )?;
        }
        fs::rename(team.cluster.files(), team.home("Ann").join("prod"))?;
        symlink(team.home("Ann").join("prod"), team.cluster.files())?;
        team.run("Ann", r#"git init --bare --initial-branch=main "$REPOSITORY""#)?;
        Ok(team)
    }
}

/// `XDG_CONFIG_HOME` or `XDG_STATE_HOME` of the real user.
fn own(variable: &str, default: &str) -> PathBuf {
    let default = || std::env::home_dir().unwrap_or_default().join(default);
    std::env::var_os(variable).map_or_else(default, PathBuf::from)
}

pub fn test() -> Result<()> {
    let team = Team::start()?;
    let mut printed = String::new();
    // The first line of each block names its users.
    for block in PAGE.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next()) {
        let first = block.lines().next().unwrap_or_default();
        for person in ["Bob", "Ann", "CI"].into_iter().filter(|person| first.contains(person)) {
            printed += &team.run(person, block)?;
        }
    }
    for expected in
        ["without an age key", "s1: config.kubelet.maxPods: 90", "s1: uses config 2", "commit and push"]
    {
        ensure!(printed.contains(expected), "{expected:?} is missing in {printed}");
    }
    let leaked = team
        .run("Bob", "git -C prod log --all --patch --text | grep -c -e hunter2 -e 'PRIVATE KEY' || true")?;
    ensure!(leaked.trim() == "0", "git has secrets");
    let secrets = team.run("Bob", "age -d -i ~/.config/slipway/keys/age.key prod/secrets.toml.age")?;
    ensure!(secrets.contains("hunter2") && secrets.contains("encryption-key"), "age shows no secrets");

    let log = team.run("Bob", "slipway audit-log --cluster prod")?;
    ensure!(log.contains("bob (admin)"), "{log}");

    let printed = team.refusal("Ann", "slipway cluster rotate bootstrap prod")?;
    ensure!(printed.contains("is behind the cluster") && printed.contains("Bob@"), "{printed}");
    let printed =
        team.run("Ann", "git -C prod pull; slipway cluster apply prod; git -C prod status --short")?;
    ensure!(printed.contains("no changes") && !printed.contains("\n M "), "{printed}");

    let printed = team.run(
        "Ann",
        "sed -i 's/(in the secrets)/hunter3/' prod/cluster.toml
         slipway cluster apply prod
         sed -i 's/hunter3/hunter4/' prod/cluster.toml
         slipway cluster encrypt prod --move-passwords
         git -C prod add .
         if git -C prod grep --cached --files-with-matches hunter; then exit 1; fi",
    )?;
    ensure!(printed.contains("has the password of the registry registry.example"), "{printed}");

    // As after an interrupted first run, but the plain file is of another cluster.
    let printed = team.refusal(
        "Ann",
        "slipway cluster apply prod
         mv prod/.applied .
         sed '/^credentials/d' prod/cluster.toml > other.toml
         slipway cluster new other.toml --output other
         cp other/secrets.toml prod
         slipway cluster encrypt prod",
    )?;
    ensure!(printed.contains("has other secrets than secrets.toml.age"), "{printed}");
    team.run("Ann", "rm prod/secrets.toml; mv .applied prod")?;

    team.run(
        "Ann",
        "slipway cluster encrypt prod --remove bob; git -C prod commit -am leave; git -C prod push",
    )?;
    let printed = team.refusal("Bob", "git -C prod pull; slipway cluster apply prod")?;
    ensure!(printed.contains("is not encrypted to your key"), "{printed}");
    Ok(())
}
