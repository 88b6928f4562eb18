//! Drives a headless Chromium over its debugging pipe: commands and replies in JSON, each with a zero byte at the end.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use nix::unistd::geteuid;
use serde_json::{Value, json};

const PROGRAM: &str = "chromium";
/// Without these, Chromium connects to its maker's servers.
const OPTIONS: [&str; 9] = [
    "--headless",
    "--remote-debugging-pipe",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-gpu",
    "--disable-quic",
    "--disable-sync",
    "--no-first-run",
    "--window-size=1280,900",
];
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub struct Browser {
    process: Child,
    commands: ChildStdin,
    replies: Receiver<Value>,
    /// Commands that were sent.
    sent: u64,
    /// Of the only page.
    session: Option<String>,
    _profile: tempfile::TempDir,
}

impl Browser {
    pub fn start() -> Result<Self> {
        let profile = tempfile::tempdir().context("creating a directory for Chromium")?;
        // The pipe has the descriptors 3 and 4.
        let mut command = Command::new("sh");
        command.args(["-c", r#"exec "$@" 3<&0 4>&1 </dev/null >/dev/null 2>/dev/null"#, "sh", PROGRAM]);
        command.args(OPTIONS).arg(format!("--user-data-dir={}", profile.path().display()));
        if geteuid().is_root() {
            command.arg("--no-sandbox");
        }
        let mut process = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("starting Chromium (Debian: apt-get install chromium)")?;
        let commands = process.stdin.take().context("Chromium has no input")?;
        let mut output = BufReader::new(process.stdout.take().context("Chromium has no output")?);
        let (sender, replies) = channel();
        std::thread::spawn(move || {
            let mut message = Vec::new();
            while let Ok(1..) = output.read_until(0, &mut message) {
                let read = serde_json::from_slice(message.strip_suffix(&[0]).unwrap_or(&message));
                if read.is_ok_and(|read| sender.send(read).is_err()) {
                    break;
                }
                message.clear();
            }
        });
        let mut browser = Self { process, commands, replies, sent: 0, session: None, _profile: profile };
        let page = browser.call("Target.createTarget", &json!({ "url": "about:blank" }))?;
        let attach = json!({ "targetId": page["targetId"], "flatten": true });
        let session = browser.call("Target.attachToTarget", &attach)?;
        browser.session = session["sessionId"].as_str().map(str::to_owned);
        Ok(browser)
    }

    pub fn open(&mut self, address: &str) -> Result<()> {
        let reply = self.call("Page.navigate", &json!({ "url": address }))?;
        match reply["errorText"].as_str() {
            Some(error) => bail!("opening {address}: {error}"),
            None => Ok(()),
        }
    }

    /// The value of a JavaScript expression in the page.
    pub fn evaluate(&mut self, expression: &str) -> Result<Value> {
        let parameters = json!({ "expression": expression, "awaitPromise": true, "returnByValue": true });
        let reply = self.call("Runtime.evaluate", &parameters)?;
        if !reply["exceptionDetails"].is_null() {
            bail!("{expression}: {}", reply["exceptionDetails"]["exception"]["description"]);
        }
        Ok(reply["result"]["value"].clone())
    }

    fn call(&mut self, method: &str, parameters: &Value) -> Result<Value> {
        self.sent += 1;
        let mut command = json!({ "id": self.sent, "method": method, "params": parameters });
        if let Some(session) = &self.session {
            command["sessionId"] = json!(session);
        }
        write!(self.commands, "{command}\0").with_context(|| format!("sending {method} to Chromium"))?;
        let deadline = Instant::now() + REPLY_TIMEOUT;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let reply = self.replies.recv_timeout(left);
            let reply = reply.with_context(|| format!("waiting for Chromium's reply to {method}"))?;
            if reply["id"] != self.sent {
                continue;
            }
            if !reply["error"].is_null() {
                bail!("{method}: {}", reply["error"]["message"]);
            }
            return Ok(reply["result"].clone());
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Ends Chromium's other processes, too.
        let _ = self.call("Browser.close", &json!({}));
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
