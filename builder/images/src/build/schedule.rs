//! Runs component builds in parallel, in one queue for each kind of compiler.
//!
//! Go programs are built one after another, the longest first, because later ones reuse its compiled packages. A kernel
//! compiles at a low priority beside them, and takes the cores that links leave idle. A short Rust program comes first:
//! its CPU time shows the speed of this computer early.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use progress::{Amount, Outcome};

use super::output::Built;
use super::{BuildContext, Estimate, component};
use crate::fetch;
use crate::host::memory;
use crate::profile::{Component, ComponentName, Source};
use crate::recipe::tool_set;
use crate::sandbox::cpu;

/// Available memory that parallel builds need, in bytes. Linking Kubernetes alone takes 3 GiB.
const MEMORY_FOR_PARALLEL: u64 = 6 << 30;
/// How often the remaining time is updated.
const ESTIMATE_INTERVAL: Duration = Duration::from_secs(5);

/// A component with its result and its CPU time.
type Finished = Result<(ComponentName, Built, Duration)>;

pub(super) fn run(
    context: &Arc<BuildContext>,
    names: &BTreeSet<ComponentName>,
) -> Result<BTreeMap<ComponentName, Built>> {
    let mut built = BTreeMap::new();
    let mut missing = Vec::new();
    for name in names {
        let component = context.profiles.component(name)?;
        match component::find(context, component)? {
            Some(result) => drop(built.insert(name.clone(), result)),
            None => missing.push(component),
        }
    }
    if missing.is_empty() {
        return Ok(built);
    }
    let (total, mut estimate) = (missing.len(), Estimate::of(&missing));
    let task = context.progress.task("build", "components", Amount::Steps(total as u64));
    task.set(0);
    // Queues share these tools.
    for tools in missing.iter().filter_map(|component| tool_set(component)) {
        context.tools(tools)?;
    }
    let (started, used_before) = (Instant::now(), cpu::of_descendants());
    let (results, arriving) = mpsc::channel();
    for queue in queues(&missing, memory::available()) {
        let (results, context) = (results.clone(), Arc::clone(context));
        // Not a scoped thread: after a failure the command ends and takes running builds along.
        std::thread::Builder::new()
            .name("build".to_owned())
            .spawn(move || {
                if let Err(error) = build_all(&context, &queue, &results) {
                    // Fails if another queue has failed before.
                    let _ = results.send(Err(error));
                }
            })
            .context("starting a build thread")?;
    }
    drop(results);
    loop {
        if let Some(left) =
            estimate.left(started.elapsed(), cpu::of_descendants().saturating_sub(used_before))
        {
            task.message(&left);
        }
        match arriving.recv_timeout(ESTIMATE_INTERVAL) {
            Ok(finished) => {
                let (name, result, used) = finished?;
                tracing::debug!(component = %name, cpu_seconds = used.as_secs(), "built");
                estimate.finish(context.profiles.component(&name)?, used);
                built.insert(name, result);
                task.advance(1);
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => break,
        }
    }
    if let Some(lost) = names.iter().find(|name| !built.contains_key(*name)) {
        anyhow::bail!("the build thread of {lost} panicked");
    }
    task.finish(Outcome::Done(format!("{total} built")));
    Ok(built)
}

fn build_all(context: &BuildContext, queue: &[Component], results: &Sender<Finished>) -> Result<()> {
    fetch::download_go(context, &queue.iter().collect::<Vec<_>>())?;
    for component in queue {
        let before = cpu::of_this_thread();
        let built = component::build(context, component)?;
        let used = cpu::of_this_thread().saturating_sub(before);
        results.send(Ok((component.name.clone(), built, used))).context("another build has failed")?;
    }
    Ok(())
}

/// Sorts components into queues. With less than enough `memory`, in bytes, there is one queue.
pub(super) fn queues(components: &[&Component], memory: Option<u64>) -> Vec<Vec<Component>> {
    let is_parallel = memory.is_some_and(|memory| memory >= MEMORY_FOR_PARALLEL);
    let mut sorted = components.to_vec();
    sorted.sort_by_key(|component| Reverse(component.cpu_seconds));
    // Go programs would not do: their times hold only after the longest one.
    if let Some(index) = sorted.iter().rposition(|component| matches!(component.source, Source::Cargo(_))) {
        let shortest = sorted.remove(index);
        sorted.insert(0, shortest);
    }
    let mut queues: [Vec<Component>; 3] = Default::default();
    let [go, kernels, others] = &mut queues;
    for component in sorted {
        match component.source {
            Source::Go(_) if is_parallel => go.push(component.clone()),
            Source::Kernel(_) if is_parallel => kernels.push(component.clone()),
            _ => others.push(component.clone()),
        }
    }
    queues.into_iter().filter(|queue| !queue.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::profile::Profiles;

    fn names(memory: Option<u64>) -> Vec<Vec<String>> {
        let profiles = Profiles::load(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")).unwrap();
        let names = ["skeleton", "kubectl", "init", "pause", "kubernetes-server", "kernel-um"];
        let components = names.map(|name| profiles.component(&name.parse().unwrap()).unwrap());
        let queues = queues(&components, memory).into_iter();
        queues.map(|queue| queue.iter().map(|component| component.name.to_string()).collect()).collect()
    }

    #[test]
    fn each_compiler_has_a_queue_with_long_builds_first() {
        let expected =
            [vec!["kubernetes-server", "kubectl"], vec!["kernel-um"], vec!["pause", "init", "skeleton"]];
        assert_eq!(names(Some(9 << 30)), expected);
    }

    #[test]
    fn with_little_memory_builds_run_one_after_another() {
        assert_eq!(names(Some(3 << 30)).len(), 1);
        assert_eq!(names(None).len(), 1);
    }
}
