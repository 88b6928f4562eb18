//! The sandbox of build steps: new user, mount, pid, network, uts and ipc namespaces.
//!
//! A step sees its tools and inputs read-only, a writable `/build` and `/out`, an empty `/tmp`, `/proc` and six
//! devices. It has no network. Environment, host name, umask and working directory are constant. The helper processes
//! are this program again, so `main` must call [`entry::entered`] first.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read as _, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use serde::{Deserialize, Serialize};

pub(crate) mod cpu;
#[cfg(target_os = "linux")]
pub mod entry;
#[cfg(target_os = "linux")]
mod mounts;
#[cfg(target_os = "linux")]
mod refusal;
pub mod tail;

/// First argument of a helper process.
const VERB: &str = "sandbox-exec";

/// The time that build steps see, in seconds since 1970: a constant, because builds embed it.
pub const SOURCE_DATE_EPOCH: u64 = 1_700_000_000;

/// Lines of a failed step's log in its error.
pub const TAIL_LINES: usize = 40;

/// A host directory or file at a fixed path in the sandbox.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Mount {
    pub source: PathBuf,
    pub target: PathBuf,
    pub access: Access,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Access {
    ReadOnly,
    ReadWrite,
}

#[derive(Debug, Clone)]
pub struct Sandbox {
    helper: PathBuf,
    work: PathBuf,
    tools: Option<PathBuf>,
    mounts: Vec<Mount>,
    shims: BTreeMap<String, PathBuf>,
    environment: BTreeMap<String, String>,
}

#[derive(Debug, thiserror::Error)]
pub enum SandboxError {
    /// The host does not allow sandboxes.
    #[error("entering the sandbox: {0}")]
    Refused(String),
    #[error("{doing} {path}")]
    Files { doing: &'static str, path: PathBuf, source: std::io::Error },
    /// The step itself failed.
    #[error("{program} {exit}; the end of its log, {log}:\n{tail}", log = .log.display())]
    Failed {
        program: String,
        exit: ExitReason,
        log: PathBuf,
        /// The end of the log.
        tail: String,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExitReason {
    Exited(i32),
    Killed(i32),
}

impl std::fmt::Display for ExitReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            // The helper reports signal n of the step as exit status 128 + n.
            Self::Exited(code) if *code > 128 => write!(f, "was killed by signal {}", code - 128),
            Self::Exited(code) => write!(f, "exited with status {code}"),
            Self::Killed(signal) => write!(f, "was killed by signal {signal}"),
        }
    }
}

/// The helper's settings, as JSON on its standard input.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
struct Spec {
    /// Pid of the caller.
    parent: u32,
    /// An empty directory for the root's mount.
    root: PathBuf,
    tools: Option<PathBuf>,
    mounts: Vec<Mount>,
    shims: BTreeMap<String, PathBuf>,
    environment: BTreeMap<String, String>,
    command: Vec<String>,
    directory: PathBuf,
    log: PathBuf,
}

impl Sandbox {
    /// Creates `work/build` and `work/out`, the sandbox's `/build` and `/out`.
    pub fn new(work: &Path) -> Result<Self, SandboxError> {
        for name in ["root", "build", "out"] {
            let path = work.join(name);
            fs::create_dir_all(&path).map_err(|source| SandboxError::Files {
                doing: "making",
                path,
                source,
            })?;
        }
        let environment = [
            ("PATH", "/shims:/usr/bin:/usr/sbin"),
            ("HOME", "/build"),
            ("LANG", "C.UTF-8"),
            ("LC_ALL", "C.UTF-8"),
            ("TZ", "UTC"),
            ("USER", "root"),
            ("TMPDIR", "/tmp"),
        ];
        let mut sandbox = Self {
            helper: PathBuf::from("/proc/self/exe"),
            work: work.to_owned(),
            tools: None,
            mounts: Vec::new(),
            shims: BTreeMap::new(),
            environment: environment.map(|(k, v)| (k.to_owned(), v.to_owned())).into(),
        };
        sandbox.set("SOURCE_DATE_EPOCH", &SOURCE_DATE_EPOCH.to_string());
        sandbox.writable(&work.join("build"), "/build");
        sandbox.writable(&work.join("out"), "/out");
        Ok(sandbox)
    }

    /// Sets the helper program, for tests without [`entry::entered`].
    pub fn helper(&mut self, program: &Path) -> &mut Self {
        program.clone_into(&mut self.helper);
        self
    }

    /// Sets an unpacked tool set as the sandbox's root.
    pub fn tools(&mut self, tree: &Path) -> &mut Self {
        self.tools = Some(tree.to_owned());
        self
    }

    /// Adds a read-only input.
    pub fn readable(&mut self, source: &Path, target: &str) -> &mut Self {
        self.mount(source, target, Access::ReadOnly)
    }

    /// Adds a writable directory. It replaces an earlier mount with the same target.
    pub fn writable(&mut self, source: &Path, target: &str) -> &mut Self {
        self.mount(source, target, Access::ReadWrite)
    }

    fn mount(&mut self, source: &Path, target: &str, access: Access) -> &mut Self {
        self.mounts.retain(|mount| mount.target != Path::new(target));
        self.mounts.push(Mount { source: source.to_owned(), target: PathBuf::from(target), access });
        self
    }

    /// Puts a program under another name into `PATH`, like a link that a maintainer script would create.
    pub fn shim(&mut self, name: &str, program: &str) -> &mut Self {
        self.shims.insert(name.to_owned(), PathBuf::from(program));
        self
    }

    /// Sets an environment variable.
    pub fn set(&mut self, name: &str, value: &str) -> &mut Self {
        self.environment.insert(name.to_owned(), value.to_owned());
        self
    }

    /// The host path of `/build`.
    #[must_use]
    pub fn build_dir(&self) -> &Path {
        self.host_side("/build")
    }

    /// The host path of `/out`.
    #[must_use]
    pub fn out_dir(&self) -> &Path {
        self.host_side("/out")
    }

    fn host_side(&self, target: &str) -> &Path {
        self.mounts
            .iter()
            .find(|mount| mount.target == Path::new(target))
            .map_or(self.work.as_path(), |mount| mount.source.as_path())
    }

    /// Enters and leaves the sandbox, to see whether this host allows it.
    pub fn probe(&self) -> Result<(), SandboxError> {
        self.run(&[], "/", &self.work.join("log"))
    }

    /// Runs `command` in `directory` and appends its output to `log`.
    ///
    /// The sandbox ends with the calling thread.
    pub fn run(&self, command: &[&str], directory: &str, log: &Path) -> Result<(), SandboxError> {
        let spec = Spec {
            parent: std::process::id(),
            root: self.work.join("root"),
            tools: self.tools.clone(),
            mounts: self.mounts.clone(),
            shims: self.shims.clone(),
            environment: self.environment.clone(),
            command: command.iter().map(|word| (*word).to_owned()).collect(),
            directory: PathBuf::from(directory),
            log: log.to_owned(),
        };
        let (status, message) = self.start(&spec)?;
        if !message.trim().is_empty() {
            return Err(SandboxError::Refused(message.trim().to_owned()));
        }
        if status.success() {
            return Ok(());
        }
        let exit = match (status.code(), status.signal()) {
            (Some(code), _) => ExitReason::Exited(code),
            (None, signal) => ExitReason::Killed(signal.unwrap_or_default()),
        };
        Err(SandboxError::Failed {
            program: command.first().copied().unwrap_or_default().to_owned(),
            exit,
            log: log.to_owned(),
            tail: tail::of_file(log, TAIL_LINES),
        })
    }

    /// Starts the helper and waits. Returns its status and stderr, which has errors of the sandbox but no output of
    /// the step.
    fn start(&self, spec: &Spec) -> Result<(ExitStatus, String), SandboxError> {
        let failed =
            |doing| move |source| SandboxError::Files { doing, path: PathBuf::from(&self.helper), source };
        let told = serde_json::to_vec(spec)
            .map_err(std::io::Error::from)
            .map_err(failed("describing the step to"))?;
        let mut helper = Command::new(&self.helper)
            .arg(VERB)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(failed("starting"))?;
        if let Some(mut stdin) = helper.stdin.take() {
            // A helper that died early explains it on stderr, so ignore the broken pipe.
            let _ = stdin.write_all(&told);
        }
        let mut message = String::new();
        if let Some(mut stderr) = helper.stderr.take() {
            stderr.read_to_string(&mut message).map_err(failed("reading from"))?;
        }
        cpu::account(&helper);
        let status = helper.wait().map_err(failed("waiting for"))?;
        Ok((status, message))
    }
}
