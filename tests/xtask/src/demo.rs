//! `cargo xtask demo`: builds images, boots a cluster and sends a request to a pod.

use std::fs;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};

use crate::images::{Driver, ROLES, build_images};
use crate::run::{loud, root, slipway};

/// How long the pod may take after the machines are up.
const POD_TIMEOUT: Duration = Duration::from_secs(300);
const RETRY: Duration = Duration::from_millis(300);

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Driver of the machines
    #[arg(long, value_enum, default_value_t)]
    driver: Driver,
    /// Keep the machines running
    #[arg(long)]
    keep: bool,
}

#[derive(Debug, Clone, Copy)]
pub enum Cluster {
    /// One machine of each role.
    Demo,
    /// One load balancer, three etcd members, three control planes, two workers.
    Nine,
}

pub fn run(args: &Args) -> Result<()> {
    build_images(&[args.driver], &ROLES)?;
    let lab = format!("demo-{}", args.driver.as_str());
    let outcome = boot(&lab, args.driver, Cluster::Demo);
    if let Ok(answer) = &outcome {
        println!("A pod answered {:.1} s after power-on: {}", answer.after.as_secs_f64(), answer.text);
    }
    if args.keep {
        println!("The machines are still running. To stop them: slipway lab down {lab}");
    } else {
        loud(&mut slipway(&["lab", "down", &lab])?)?;
    }
    outcome.map(|_| ())
}

/// A pod's first answer.
pub struct Answer {
    pub text: String,
    /// Time since power-on.
    pub after: Duration,
}

/// Boots a cluster, and requests a pod while the last machines are still starting.
pub fn boot(lab: &str, driver: Driver, cluster: Cluster) -> Result<Answer> {
    let mut up = slipway(&["lab", "up", lab, "--driver", driver.as_str()])?;
    if let Cluster::Nine = cluster {
        let dir = root().join("target/nine-machines");
        if dir.exists() {
            fs::remove_dir_all(&dir).with_context(|| format!("removing {}", dir.display()))?;
        }
        let dir = dir.to_string_lossy().into_owned();
        loud(&mut slipway(&["cluster", "new", "tests/xtask/nine-machines.toml", "--output", &dir])?)?;
        up.args(["--cluster", &dir]);
    }
    let came_up = OnceLock::new();
    std::thread::scope(|scope| {
        let power_on = Instant::now();
        let up = scope.spawn(|| {
            let outcome = loud(&mut up);
            came_up.get_or_init(|| outcome.is_ok());
            outcome
        });
        let text = first_answer(lab, || came_up.get().copied());
        let after = power_on.elapsed();
        up.join().map_err(|_| anyhow!("waiting for slipway lab up"))??;
        Ok(Answer { text: text?, after })
    })
}

/// Starts the echo pod and requests it by the DNS name of its Service, from inside a pod.
fn first_answer(lab: &str, came_up: impl Fn() -> Option<bool>) -> Result<String> {
    let manifest = manifest().to_string_lossy().into_owned();
    // Few and cheap requests, because each takes CPU time from the machines.
    let steps: [&[&str]; 3] = [
        &["apply", "--validate=ignore", "--filename", &manifest],
        &["rollout", "status", "deploy/echo", "--timeout=60s"],
        &["exec", "deploy/echo", "--", "/http-echo", "get", "http://echo.default.svc.cluster.local/"],
    ];
    let mut text = String::new();
    let mut deadline = None;
    for step in steps {
        loop {
            let mut command = slipway(&["lab", "kubectl", lab, "--"])?;
            let output = command.args(step).output().context("starting slipway lab kubectl")?;
            if output.status.success() {
                text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
                break;
            }
            match came_up() {
                Some(false) => bail!("the machines did not come up"),
                Some(true) if deadline.is_none() => deadline = Some(Instant::now() + POD_TIMEOUT),
                _ => {}
            }
            if deadline.is_some_and(|deadline| Instant::now() > deadline) {
                bail!("no answer from the pod: {}", String::from_utf8_lossy(&output.stderr).trim());
            }
            std::thread::sleep(RETRY);
        }
    }
    Ok(text)
}

fn manifest() -> PathBuf {
    root().join("tests/xtask/demo.yaml")
}
