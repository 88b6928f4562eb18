//! Boots a cluster in a lab and stops it at the end of the tests.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::{cli, wait};

#[derive(Debug)]
pub struct Cluster {
    lab: String,
    directory: tempfile::TempDir,
}

impl Cluster {
    pub fn boot(description: &str) -> Result<Self> {
        Self::boot_with(description, &["--driver", &cli::driver()])
    }

    /// `options` are for `slipway lab up`.
    pub fn boot_with(description: &str, options: &[&str]) -> Result<Self> {
        Self::boot_made(description, options, |description, files| {
            cli::run(["cluster", "new", description, "--output", files]).map(drop)
        })
    }

    /// `make` creates the cluster's files from the path of its description.
    ///
    /// The name of the lab depends on the path of the checkout, so that tests of two checkouts can run at once.
    pub fn boot_made(
        description: &str,
        options: &[&str],
        make: impl FnOnce(&str, &str) -> Result<()>,
    ) -> Result<Self> {
        let mut hasher = DefaultHasher::new();
        env!("CARGO_MANIFEST_DIR").hash(&mut hasher);
        let lab = format!("e2e-{:08x}", hasher.finish() >> 32);
        let directory = tempfile::tempdir().context("creating a directory for the cluster")?;
        let file = directory.path().join("cluster.toml");
        std::fs::write(&file, description).with_context(|| format!("writing {}", file.display()))?;
        let cluster = Self { lab, directory };
        // An interrupted run leaves its lab running.
        let _ = cli::attempt(["lab", "down", &cluster.lab]);
        let files = cluster.files();
        let files = files.to_string_lossy();
        make(&file.to_string_lossy(), &files)?;
        let started = Instant::now();
        cli::run([&["lab", "up", &cluster.lab, "--cluster", &files], options].concat())?;
        println!("boot of the cluster: {} s", started.elapsed().as_secs());
        Ok(cluster)
    }

    pub fn lab(&self) -> &str {
        &self.lab
    }

    /// The output of `slipway cluster new`.
    pub fn files(&self) -> PathBuf {
        self.directory.path().join("files")
    }

    pub fn kubectl(&self, args: &[&str]) -> Result<String> {
        let mut all = vec!["lab", "kubectl", &self.lab, "--"];
        all.extend(args);
        cli::run(all)
    }

    /// `kubectl get` with JSON output.
    pub fn get(&self, args: &[&str]) -> Result<Value> {
        let mut all = vec!["get", "--output", "json"];
        all.extend(args);
        let text = self.kubectl(&all)?;
        serde_json::from_str(&text).with_context(|| format!("parsing kubectl get {}", args.join(" ")))
    }

    pub fn apply(&self, manifest: &str) -> Result<()> {
        let file = self.directory.path().join("manifest.yaml");
        std::fs::write(&file, manifest).with_context(|| format!("writing {}", file.display()))?;
        self.kubectl(&["apply", "--filename", &file.to_string_lossy()]).map(|_| ())
    }

    /// Runs `slipway lab machine`, for example to `kill` or `start` a machine.
    pub fn power(&self, order: &str, machine: &str) -> Result<()> {
        cli::run(["lab", "machine", order, &format!("{}/{machine}", self.lab)]).map(drop)
    }

    pub fn wait_until_off(&self, machine: &str, timeout: Duration) -> Result<()> {
        crate::lab_files::wait_until_off(&self.lab, machine, timeout)
    }

    /// Runs `slipway lab fault`, for example to `cut` a machine's link or to `--clear` its faults.
    pub fn fault(&self, machine: &str, fault: &[&str]) -> Result<()> {
        let machine = format!("{}/{machine}", self.lab);
        cli::run([&["lab", "fault", &machine], fault].concat()).map(drop)
    }

    /// The output of all boots.
    pub fn console(&self, machine: &str) -> Result<String> {
        cli::run(["lab", "console", &format!("{}/{machine}", self.lab)])
    }

    /// Waits for a console line with all `words`. `skip` ignores earlier lines with the same words.
    pub fn wait_for_line(
        &self,
        machine: &str,
        words: &[&str],
        skip: usize,
        timeout: Duration,
    ) -> Result<String> {
        wait::until(&format!("the console of {machine} shows {words:?}"), timeout, || {
            let console = self.console(machine)?;
            let line = console.lines().filter(|line| words.iter().all(|word| line.contains(word))).nth(skip);
            line.map(str::to_owned).with_context(|| {
                let tail: Vec<&str> = console.lines().rev().take(10).collect();
                format!("its last lines are {:#?}", tail.into_iter().rev().collect::<Vec<_>>())
            })
        })
    }

    pub fn node_ready(&self, node: &str, timeout: Duration) -> Result<Value> {
        self.ready("node", node, timeout)
    }

    pub fn pod_ready(&self, pod: &str, timeout: Duration) -> Result<Value> {
        self.ready("pod", pod, timeout)
    }

    fn ready(&self, kind: &str, name: &str, timeout: Duration) -> Result<Value> {
        wait::until(&format!("{kind} {name} is Ready"), timeout, || {
            let object = self.get(&[kind, name])?;
            let conditions = object["status"]["conditions"].as_array().into_iter().flatten();
            if conditions.into_iter().any(|c| c["type"] == "Ready" && c["status"] == "True") {
                return Ok(object);
            }
            bail!("its conditions are {}", object["status"]["conditions"])
        })
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if let Err(error) = cli::run(["lab", "down", &self.lab]) {
            eprintln!("stopping lab {}: {error:#}", self.lab);
        }
    }
}
