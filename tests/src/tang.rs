//! Debian's Tang server, with one process for each connection.

use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, thread};

use anyhow::{Result, ensure};
use tempfile::TempDir;

#[derive(Debug)]
pub struct Tang {
    keys: Arc<TempDir>,
    port: u16,
    pub is_away: Arc<AtomicBool>,
}

impl Tang {
    pub fn start() -> Result<Self> {
        Self::with_keys(tempfile::tempdir()?.into())
    }

    /// The same server after a move.
    pub fn at_another_port(&self) -> Result<Self> {
        Self::with_keys(Arc::clone(&self.keys))
    }

    fn with_keys(keys: Arc<TempDir>) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let tang = Self { keys, port: listener.local_addr()?.port(), is_away: Arc::default() };
        let (keys, is_away) = (tang.keys.path().to_owned(), Arc::clone(&tang.is_away));
        thread::spawn(move || -> Result<()> {
            for client in listener.incoming().filter(|_| !is_away.load(Ordering::Relaxed)) {
                let client = OwnedFd::from(client?);
                let mut tangd = Command::new("/usr/libexec/tangd");
                tangd.arg(&keys).stdin(client.try_clone()?).stdout(client).stderr(Stdio::null());
                thread::spawn(move || tangd.status());
            }
            Ok(())
        });
        Ok(tang)
    }

    /// For the description. The server makes keys if it has none.
    pub fn setting(&self) -> Result<String> {
        let shown =
            Command::new("tang-show-keys").arg(self.port.to_string()).env("no_proxy", "*").output()?;
        ensure!(shown.status.success(), "tang-show-keys: {}", String::from_utf8_lossy(&shown.stderr));
        let thumbprint = String::from_utf8(shown.stdout)?;
        Ok(format!(
            "tang = [{{ url = 'http://10.77.0.1:{}', thumbprint = '{}' }}]",
            self.port,
            thumbprint.trim()
        ))
    }

    /// For `slipway lab up`.
    pub fn option(&self) -> String {
        format!("--publish={}", self.port)
    }

    pub fn lose_keys(&self) -> Result<()> {
        fs::read_dir(self.keys.path())?.try_for_each(|key| Ok(fs::remove_file(key?.path())?))
    }
}
