//! Inhibitor locks. A lock is the write end of a pipe, released when its last copy is closed.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use tokio::net::unix::pipe::Receiver;
use tokio::sync::watch;

/// The number of held locks.
#[derive(Debug, Clone, Default)]
pub(super) struct Locks(Arc<watch::Sender<usize>>);

impl Locks {
    pub(super) fn acquire(&self) -> io::Result<OwnedFd> {
        let (ours, theirs) = node_sys::event::pipe()?;
        let ours = Receiver::from_owned_fd(ours)?;
        self.0.send_modify(|held| *held += 1);
        let locks = self.clone();
        tokio::spawn(async move {
            // Data, end of file and errors all release the lock.
            let _ = ours.readable().await;
            locks.0.send_modify(|held| *held -= 1);
        });
        Ok(theirs)
    }

    pub(super) async fn all_released(&self) {
        // `self` keeps the sender, so this cannot fail.
        let _ = self.0.subscribe().wait_for(|held| *held == 0).await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn a_lock_is_held_until_its_last_copy_is_closed() {
        let locks = Locks::default();
        locks.all_released().await;
        let (one, two) = (locks.acquire().unwrap(), locks.acquire().unwrap());
        let copy = one.try_clone().unwrap();
        drop((one, two));
        let waiting = tokio::time::timeout(Duration::from_millis(50), locks.all_released()).await;
        assert!(waiting.is_err(), "a copy is still held");
        drop(copy);
        locks.all_released().await;
    }
}
