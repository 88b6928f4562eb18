//! A user who has never built anything: an empty home directory, a Rust toolchain, and this host's settings for registries.

use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use nix::unistd::geteuid;

use crate::cli;

/// User and group `nobody`.
pub const NOBODY: u32 = 65_534;

/// Prefixes of the variables that say how to reach registries, in any case.
const VARIABLES: [&str; 14] = [
    "ALL_PROXY",
    "CARGO_HTTP_",
    "CARGO_NET_",
    "CARGO_REGISTR",
    "GOINSECURE",
    "GONO",
    "GOPRIVATE",
    "GOPROXY",
    "GOSUMDB",
    "HTTPS_PROXY",
    "HTTP_PROXY",
    "NO_PROXY",
    "SLIPWAY_DEBIAN_",
    "SSL_CERT_",
];
/// The same in cargo's config.
const TABLES: [&str; 5] = ["http", "net", "registries", "registry", "source"];

/// Needs `slipway` and a running lab.
pub const ASK_A_POD: &str = concat!(
    "slipway lab kubectl -- apply --filename - <<'END'\n",
    include_str!("../xtask/demo.yaml"),
    r#"END
slipway lab kubectl -- rollout status deploy/echo --timeout=300s
ask() { slipway lab kubectl -- exec deploy/echo -- /http-echo get http://echo.default.svc.cluster.local/; }
for attempt in $(seq 60); do ask >/dev/null && break || sleep 2; done
ask | grep echo-
"#
);

#[derive(Debug)]
pub struct NewUser {
    directory: tempfile::TempDir,
    /// Whether commands run as [`NOBODY`].
    changes_user: bool,
}

impl NewUser {
    /// Root becomes an ordinary user, unless `stays_root` is set.
    pub fn create(stays_root: bool) -> Result<Self> {
        // /tmp is often in memory.
        let parent = env::var_os("TMPDIR").unwrap_or_else(|| "/var/tmp".into());
        let directory = tempfile::Builder::new()
            .prefix("slipway-")
            .tempdir_in(parent)
            .context("creating a user's directory")?;
        fs::set_permissions(&directory, fs::Permissions::from_mode(0o755))?;
        let user = Self { directory, changes_user: geteuid().is_root() && !stays_root };
        // A copy, because only root can enter /root.
        user.prepare(
            r#"mkdir -p "$1/.cargo/bin" "$1/../rust"; cp -a "$(rustc --print sysroot)"/{bin,lib} "$1/../rust"
            chmod -R a+rX "$1/../rust""#,
        )?;
        fs::write(user.home().join(".cargo/config.toml"), cargo_settings()?)
            .context("writing cargo's config")?;
        Ok(user)
    }

    pub fn home(&self) -> PathBuf {
        self.directory.path().join("home")
    }

    pub fn keep(&mut self) {
        self.directory.disable_cleanup(true);
    }

    /// Runs a script of the present user in the checkout. The files that it puts into the home, `$1`, become the new user's.
    pub fn prepare(&self, script: &str) -> Result<()> {
        let chown =
            if self.changes_user { format!("chown -R {NOBODY}:{NOBODY} \"$1\"") } else { String::new() };
        let mut bash = Command::new("bash");
        bash.args(["-e", "-c", &format!("{script}\n{chown}"), "bash"])
            .arg(self.home())
            .current_dir(cli::root());
        let status = bash.status().context("starting bash")?;
        ensure!(status.success(), "preparing the new user: `{script}` ended with {status}");
        Ok(())
    }

    /// A script of the new user, which ends at the first error.
    pub fn shell(&self, script: &str) -> Command {
        let mut bash = self.with_environment("bash");
        bash.args(["-e", "-o", "pipefail", "-c", script]);
        if self.changes_user {
            bash.uid(NOBODY).gid(NOBODY);
        }
        bash
    }

    /// A command with the new user's environment, and the present user's rights.
    pub fn with_environment(&self, program: &str) -> Command {
        let is_setting = |name: &str| VARIABLES.iter().any(|prefix| name.to_uppercase().starts_with(prefix));
        let go = fs::read_to_string(own_directory("XDG_CONFIG_HOME", ".config").join("go/env"))
            .unwrap_or_default();
        let top = self.directory.path().display();
        let mut command = Command::new(program);
        command
            .env_clear()
            .envs(go.lines().filter_map(|line| line.split_once('=')).filter(|(name, _)| is_setting(name)))
            .envs(env::vars_os().filter(|(name, _)| is_setting(&name.to_string_lossy())))
            .env("HOME", self.home())
            .env("PATH", format!("{top}/home/.cargo/bin:{top}/rust/bin:/usr/bin:/bin"))
            .current_dir(self.home())
            .stdin(Stdio::null());
        command
    }
}

impl Drop for NewUser {
    fn drop(&mut self) {
        // Go's module cache has read-only directories, which could not be removed.
        let _ = Command::new("chmod").args(["-R", "u+w"]).arg(self.home()).status();
    }
}

fn own_directory(variable: &str, in_home: impl AsRef<Path>) -> PathBuf {
    env::var_os(variable).map_or_else(|| env::home_dir().unwrap_or_default().join(in_home), PathBuf::from)
}

fn cargo_settings() -> Result<String> {
    let path = own_directory("CARGO_HOME", ".cargo").join("config.toml");
    if !path.exists() {
        return Ok(String::new());
    }
    let reading = || format!("reading {}", path.display());
    let mut config: toml::Table =
        fs::read_to_string(&path).with_context(reading)?.parse().with_context(reading)?;
    config.retain(|name, _| TABLES.contains(&name));
    Ok(config.to_string())
}
