//! Lets a rollout clean up after Ctrl-C.

use std::sync::{Mutex, PoisonError};

use tokio::signal::ctrl_c;
use tokio::task::JoinHandle;

/// The exit status that shells report after SIGINT.
const INTERRUPTED: i32 = 130;

/// tokio never removes its signal handler. Without this task, later steps of a command would ignore Ctrl-C.
static DEFAULT_ACTION: Mutex<Option<JoinHandle<()>>> = Mutex::new(None);

/// Returns `None` after Ctrl-C. Afterwards, Ctrl-C ends the process again.
pub(super) async fn catch<T>(work: impl Future<Output = T>) -> Option<T> {
    set_default_action(None);
    let outcome = tokio::select! {
        outcome = work => Some(outcome),
        _ = ctrl_c() => None,
    };
    set_default_action(Some(tokio::spawn(exit_at_ctrl_c())));
    outcome
}

fn set_default_action(task: Option<JoinHandle<()>>) {
    let former = std::mem::replace(&mut *DEFAULT_ACTION.lock().unwrap_or_else(PoisonError::into_inner), task);
    former.iter().for_each(JoinHandle::abort);
}

#[expect(clippy::disallowed_methods, reason = "SIGINT runs no destructors either")]
async fn exit_at_ctrl_c() {
    if ctrl_c().await.is_ok() {
        std::process::exit(INTERRUPTED);
    }
}
