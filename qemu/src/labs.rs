//! The labs of one user: their directories, which of them run, and how to start, reach and remove them.
//!
//! A lab's directory holds its description (`lab.json`), its machines' consoles and disks, and while the lab runs
//! `running.json` with its sockets. The supervisor holds a lock on `lab.lock`, so a stale file never passes for a
//! running lab.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, Command, Stdio};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::client::Client;
use crate::error::{Doing, Error, Result, chain, on};
use crate::machine::UEFI_VARIABLES;
use crate::protocol::{DETACH, READY};
use crate::spec::{LabName, LabSpec};

/// How long a supervisor may take to end.
const DOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// How long `lock` retries: other processes hold the lock for a moment to see whether a lab runs.
const LOCK_TIMEOUT: Duration = Duration::from_millis(500);

/// The lab's description, written first: a directory without this file was not made by a lab and is never removed.
const DESCRIPTION: &str = "lab.json";

/// A lab's directory.
#[derive(Debug, Clone)]
pub struct LabDir {
    path: PathBuf,
}

/// `running.json`: how to reach a running supervisor.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Running {
    pub(crate) pid: u32,
    /// The directory of its sockets.
    pub(crate) run: PathBuf,
    pub(crate) control: PathBuf,
}

impl LabDir {
    pub fn at(path: &Path) -> Self {
        LabDir { path: path.to_owned() }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The directory of a machine's disks and console. It cannot collide with the lab's own files: their names have a
    /// dot, machine names have none.
    pub fn machine(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// The log of a machine's console, over all its starts.
    pub fn console(&self, machine: &str) -> PathBuf {
        self.machine(machine).join("console.log")
    }

    /// The firmware's variables of a machine. Made from a template before the first start, if they do not exist yet.
    pub fn uefi_variables(&self, machine: &str) -> PathBuf {
        self.machine(machine).join(UEFI_VARIABLES)
    }

    pub fn supervisor_log(&self) -> PathBuf {
        self.path.join("supervisor.log")
    }

    /// The packet capture of a lab that was started with one.
    pub fn capture(&self) -> PathBuf {
        self.path.join("network.pcap")
    }

    pub fn read_spec(&self) -> Result<LabSpec> {
        read_json(&self.path.join(DESCRIPTION))
    }

    pub fn write_spec(&self, spec: &LabSpec) -> Result<()> {
        write_json(&self.path.join(DESCRIPTION), spec)
    }

    /// Whether `Labs::create` made this directory.
    pub fn is_lab(&self) -> bool {
        self.path.join(DESCRIPTION).is_file()
    }

    pub(crate) fn memory_fallback(&self) -> Result<PathBuf> {
        let path = self.path.join("machine.memory");
        fs::create_dir_all(&path).doing(on("creating", &path))?;
        Ok(path)
    }

    /// Takes the lock that a supervisor holds while it runs.
    pub(crate) fn lock(&self) -> Result<File> {
        let deadline = Instant::now() + LOCK_TIMEOUT;
        loop {
            if let Some(lock) = self.try_lock(File::try_lock)? {
                return Ok(lock);
            }
            if Instant::now() > deadline {
                return Err(Error::RunningAlready(self.name()));
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    fn lock_file(&self) -> PathBuf {
        self.path.join("lab.lock")
    }

    fn is_running(&self) -> Result<bool> {
        // Taking the lock creates its file, which would disturb a process that is removing the lab.
        Ok(self.lock_file().exists() && self.try_lock(File::try_lock_shared)?.is_none())
    }

    fn try_lock(&self, lock: fn(&File) -> Result<(), fs::TryLockError>) -> Result<Option<File>> {
        let path = self.lock_file();
        let file = File::options().create(true).append(true).open(&path).doing(on("opening", &path))?;
        match lock(&file) {
            Ok(()) => Ok(Some(file)),
            Err(fs::TryLockError::WouldBlock) => Ok(None),
            Err(fs::TryLockError::Error(error)) => Err(error).doing(on("locking", &path)),
        }
    }

    pub(crate) fn write_running(&self, running: &Running) -> Result<()> {
        write_json(&self.running(), running)
    }

    /// Best effort: the lock shows that a leftover `running.json` is stale.
    pub(crate) fn remove_running(&self) {
        if let Err(error) = fs::remove_file(self.running()) {
            tracing::debug!(%error, "running.json not removed");
        }
    }

    fn running(&self) -> PathBuf {
        self.path.join("running.json")
    }

    fn name(&self) -> String {
        self.path.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Removes the sockets of a supervisor that was killed.
    fn remove_stale_sockets(&self) -> Result<()> {
        if self.is_running()? {
            return Ok(());
        }
        let Ok(stale) = read_json::<Running>(&self.running()) else { return Ok(()) };
        match fs::remove_dir_all(&stale.run) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(error).doing(on("removing", &stale.run))?
            }
            _ => {}
        }
        self.remove_running();
        Ok(())
    }
}

/// All labs below one directory.
#[derive(Debug, Clone)]
pub struct Labs {
    root: PathBuf,
}

/// An entry of `Labs::list`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    pub name: LabName,
    pub running: bool,
}

impl Labs {
    /// The labs in `root`, which need not exist yet.
    pub fn in_directory(root: PathBuf) -> Self {
        Labs { root }
    }

    /// The directory of the lab `name`, whether it exists or not.
    pub fn dir(&self, name: &LabName) -> LabDir {
        LabDir { path: self.root.join(name.as_str()) }
    }

    /// Every lab, by name.
    pub fn list(&self) -> Result<Vec<Listed>> {
        let entries = match fs::read_dir(&self.root) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            other => other.doing(on("listing", &self.root))?,
        };
        let mut labs = Vec::new();
        for entry in entries {
            let dir = LabDir { path: entry.doing(on("listing", &self.root))?.path() };
            if let Ok(name) = dir.name().parse()
                && dir.is_lab()
            {
                labs.push(Listed { name, running: dir.is_running()? });
            }
        }
        labs.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(labs)
    }

    /// Makes a lab's directory, without starting the lab. Replaces a stopped lab of the same name.
    pub fn create(&self, spec: &LabSpec) -> Result<LabDir> {
        if let Some(problem) = spec.problems().into_iter().next() {
            return Err(Error::Other(problem));
        }
        let dir = self.dir(&spec.name);
        if dir.path.exists() {
            self.remove(&spec.name)?;
        }
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&dir.path)
            .doing(on("creating", &dir.path))?;
        dir.write_spec(spec)?;
        for machine in spec.with_spares() {
            let path = dir.machine(&machine.name);
            fs::create_dir_all(&path).doing(on("creating", &path))?;
        }
        Ok(dir)
    }

    /// Starts the supervisor of a lab that `create` made. `command` runs `supervise` on its last argument, which is
    /// added here: the lab's directory.
    pub fn launch(&self, name: &LabName, mut command: Command) -> Result<SupervisorGuard> {
        let dir = self.existing(name)?;
        if dir.is_running()? {
            return Err(Error::RunningAlready(name.to_string()));
        }
        let log = dir.supervisor_log();
        let stderr = File::create(&log).doing(on("creating", &log))?;
        command.arg(&dir.path).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(stderr);
        let mut child = command.spawn().doing(|| format!("starting the supervisor of lab {name}"))?;
        let (Some(stdin), Some(mut stdout)) = (child.stdin.take(), child.stdout.take()) else {
            return Err(Error::Other("the supervisor has no standard input and output".to_owned()));
        };
        let mut line = String::new();
        BufReader::new(&mut stdout)
            .read_line(&mut line)
            .doing(|| "reading from the supervisor".to_owned())?;
        if line.trim_end() != READY {
            let _ = child.wait();
            let last = fs::read_to_string(&log).unwrap_or_default();
            let last = last.lines().last().unwrap_or("its log is empty").to_owned();
            return Err(Error::Other(format!("lab {name} did not start: {last} (log: {})", log.display())));
        }
        Ok(SupervisorGuard { stdin })
    }

    fn existing(&self, name: &LabName) -> Result<LabDir> {
        let dir = self.dir(name);
        if dir.is_lab() {
            Ok(dir)
        } else if dir.path.exists() {
            Err(Error::Other(format!("{} is not the directory of a lab", dir.path.display())))
        } else {
            Err(Error::NoSuchLab(name.to_string()))
        }
    }

    /// Connects to a running lab.
    pub fn open(&self, name: &LabName) -> Result<Client> {
        let dir = self.existing(name)?;
        if !dir.is_running()? {
            return Err(Error::NotRunning(name.to_string()));
        }
        let running: Running = read_json(&dir.running())?;
        Client::connect(name.as_str(), &running.control)
    }

    /// Stops a lab and waits until its supervisor has ended.
    pub fn down(&self, name: &LabName) -> Result<()> {
        let dir = self.existing(name)?;
        let deadline = Instant::now() + DOWN_TIMEOUT;
        loop {
            if !dir.is_running()? {
                return dir.remove_stale_sockets();
            }
            // This fails while the supervisor starts or ends, when its socket is closed. Only the lock counts.
            let request = self.open(name).and_then(|mut client| client.down());
            if Instant::now() > deadline {
                let why = request.err().map(|error| format!(": {}", chain(&error))).unwrap_or_default();
                return Err(Error::Other(format!("the supervisor of lab {name} does not end{why}")));
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Removes the directory of a stopped lab.
    pub fn remove(&self, name: &LabName) -> Result<()> {
        let dir = self.existing(name)?;
        if dir.is_running()? {
            return Err(Error::RunningAlready(name.to_string()));
        }
        dir.remove_stale_sockets()?;
        fs::remove_dir_all(&dir.path).doing(on("removing", &dir.path))
    }

    /// Copies the description and all logs of a lab, but no disks, to `to`. Replaces what an earlier call left there.
    pub fn keep_logs(&self, name: &LabName, to: &Path) -> Result<()> {
        let dir = self.existing(name)?;
        if LabDir::at(to).is_lab() {
            fs::remove_dir_all(to).doing(on("removing", to))?;
        }
        fs::create_dir_all(to).doing(on("creating", to))?;
        let spec = dir.read_spec()?;
        let mut files = vec![
            (dir.path.join(DESCRIPTION), to.join(DESCRIPTION)),
            (dir.supervisor_log(), to.join("supervisor.log")),
            (dir.capture(), to.join("network.pcap")),
        ];
        files.extend(
            spec.machines.iter().map(|machine| {
                (dir.console(&machine.name), to.join(format!("{}.console.log", machine.name)))
            }),
        );
        for (from, to) in files {
            if from.exists() {
                fs::copy(&from, &to).doing(on("copying", &from))?;
            }
        }
        Ok(())
    }
}

/// A supervisor that this process started. Dropping the guard, or the death of this process, takes the lab down.
#[derive(Debug)]
pub struct SupervisorGuard {
    stdin: ChildStdin,
}

impl SupervisorGuard {
    /// Lets the lab outlive this process.
    pub fn detach(mut self) -> Result<()> {
        self.stdin.write_all(&[DETACH]).doing(|| "detaching from the supervisor".to_owned())
    }
}

fn read_json<T: serde::de::DeserializeOwned>(path: &Path) -> Result<T> {
    let text = fs::read(path).doing(on("reading", path))?;
    serde_json::from_slice(&text)
        .map_err(|source| Error::Json { doing: format!("reading {}", path.display()), source })
}

/// Replaces the file atomically.
fn write_json<T: Serialize>(path: &Path, value: &T) -> Result<()> {
    let doing = || format!("writing {}", path.display());
    let text = serde_json::to_vec_pretty(value).map_err(|source| Error::Json { doing: doing(), source })?;
    let temporary = path.with_extension("new");
    fs::write(&temporary, text).doing(doing)?;
    fs::rename(&temporary, path).doing(doing)
}
