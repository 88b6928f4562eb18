//! The cluster that several tests share. A test program has one at a time, so the next one replaces it.

use std::any::Any;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result};
use libtest_mimic::{Failed, Trial};

struct Running {
    name: &'static str,
    cluster: Result<Box<dyn Any + Send>, String>,
}

static RUNNING: Mutex<Option<Running>> = Mutex::new(None);

/// The first test boots the cluster. If that fails, all its tests fail with the same error.
pub fn run<T: Any + Send>(
    name: &'static str,
    boot: impl FnOnce() -> Result<T>,
    test: impl FnOnce(&T) -> Result<()>,
) -> Result<(), Failed> {
    let mut slot = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    let present = slot.take().filter(|running| running.name == name);
    let Running { cluster, .. } = slot.insert(present.unwrap_or_else(|| {
        let cluster = boot().map(|cluster| Box::new(cluster) as Box<dyn Any + Send>);
        Running { name, cluster: cluster.map_err(|error| format!("{error:#}")) }
    }));
    let cluster = cluster.as_ref().map_err(|error| format!("booting the cluster: {error}"))?;
    let tested = cluster.downcast_ref().context("another cluster has the same name").and_then(test);
    tested.map_err(|error| format!("{error:#}").into())
}

pub fn stop() {
    drop(RUNNING.lock().unwrap_or_else(PoisonError::into_inner).take());
}

/// A test that boots its own machines.
pub fn alone(name: &str, test: impl FnOnce() -> Result<()> + Send + 'static) -> Trial {
    Trial::test(name, move || {
        stop();
        test().map_err(|error| format!("{error:#}").into())
    })
}
