//! Gets the secret at boot: from the TPM, from a Tang server, or from an operator.

use std::thread;
use std::time::{Duration, Instant};

use trust::disk_secret::{Challenge, DiskSecret};

use super::{Keys, tpm};
use crate::StorageError;
use crate::early::{Early, OPENING};
use crate::record::Record;
use crate::system_disks::{SystemDisks, Task};
use crate::unlock::{Request, ask};

/// A network needs this long, so Tang's errors are no problem before.
const QUIET: Duration = Duration::from_secs(5);
const QUICK_POLL: Duration = Duration::from_millis(100);
const POLL: Duration = Duration::from_secs(2);

/// Returns when the machine has its secret, or needs none. The TPM gives nothing out afterwards.
pub(crate) fn unlock(record: Option<&Record>, early: &mut Early) -> Result<(), StorageError> {
    let encrypted = record.and_then(|record| Some((record, record.keys.as_ref()?)));
    if encrypted.is_none() {
        // An earlier start of this agent may have failed before it stored the keys.
        super::forget()?;
    }
    let is_known = super::secret()?.is_some();
    let locked = encrypted.filter(|_| !is_known);
    let uses_tpm = |(record, keys): &(&Record, &Keys)| {
        !keys.tpm.is_empty()
            || record.config().and_then(|it| it.system.disk_encryption).is_some_and(|ways| ways.tpm)
    };
    let by_tpm = locked.filter(uses_tpm).map(|(_, keys)| tpm::unseal(&keys.tpm));
    if let Err(error) = tpm::latch() {
        // A defective TPM must not stop the boot.
        tracing::warn!(error, "closing the TPM");
        if encrypted.as_ref().is_some_and(uses_tpm) {
            let problem = format!(
                "the TPM is still open, so a privileged pod could read the key of the disks: {error}; reboot"
            );
            SystemDisks::change(|disks| disks.problems.insert(Task::Tpm, problem))?;
        }
    }
    let Some((record, keys)) = locked else { return Ok(()) };
    let (secret, way) = match by_tpm.transpose() {
        Ok(Some(secret)) => {
            SystemDisks::change(|disks| disks.was_unlocked_by_tpm = true)?;
            (secret, "the TPM")
        }
        failed => {
            early.go_online(record);
            let found = wait(record, keys, failed.err().as_ref(), early);
            // The disks agent seals again, when it has the config.
            Keys::change(|keys| tpm::discard_running(&mut keys.tpm))?;
            early.status(OPENING);
            found
        }
    };
    early.notifier.status(&format!("unlocked by {way}"));
    super::remember(&secret)
}

fn wait(
    record: &Record,
    keys: &Keys,
    of_tpm: Option<&String>,
    early: &mut Early,
) -> (DiskSecret, &'static str) {
    let started = Instant::now();
    let ways = record.config().and_then(|it| it.system.disk_encryption).unwrap_or_default();
    loop {
        let mut reasons = Vec::from_iter(of_tpm.cloned());
        for server in keys.tang.iter().flat_map(|bound| bound.at_each_address(&ways.tang)) {
            match ask(&Request::Recover(Box::new(server))) {
                Ok(secret) => return (secret, "a Tang server"),
                Err(reason) => reasons.push(reason),
            }
        }
        if let Ok(Some(secret)) = ask(&Request::Answer) {
            return (secret, "an operator");
        }
        let is_late = started.elapsed() > QUIET;
        if is_late || keys.tang.is_empty() {
            let reason =
                if reasons.is_empty() { "it has no other key".to_owned() } else { reasons.join("; ") };
            let state = format!("locked: {reason}; run slipway unlock");
            let challenge = ask(&Request::ReplyTo).map(|reply_to| Challenge {
                wrapped: keys.recovery.clone(),
                reply_to,
                reason,
            });
            early.problem(&state, challenge.ok().and_then(|it| it.seal(&keys.recovery_for).ok()));
        }
        thread::sleep(if is_late { POLL } else { QUICK_POLL });
    }
}
