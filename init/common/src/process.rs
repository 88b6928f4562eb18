//! Logging and exit status of our processes, and the output of others.

use std::error::Error;
use std::io::{self, Read};
use std::process::{Command, ExitCode, Output, Stdio};
use std::thread;
use std::time::{Duration, Instant};

pub type Outcome = Result<(), Box<dyn Error + Send + Sync>>;

/// Runs a program and logs its error, if any.
pub fn run<E: Into<Box<dyn Error + Send + Sync>>>(run: impl FnOnce() -> Result<(), E>) -> ExitCode {
    log_to_stdout();
    match run().map_err(Into::into) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(error = chain(error.as_ref()), "giving up");
            ExitCode::FAILURE
        }
    }
}

/// Like [`Command::output`], but kills the program after `timeout`. Reads at most 1 MiB of each stream.
pub fn output(command: &mut Command, timeout: Duration) -> io::Result<Output> {
    fn collect(pipe: Option<impl Read + Send + 'static>) -> thread::JoinHandle<io::Result<Vec<u8>>> {
        thread::spawn(|| {
            let mut bytes = Vec::new();
            pipe.map_or(Ok(0), |pipe| pipe.take(1 << 20).read_to_end(&mut bytes)).map(|_| bytes)
        })
    }
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let (readers, started) = ([collect(child.stdout.take()), collect(child.stderr.take())], Instant::now());
    while started.elapsed() < timeout {
        if let Some(status) =
            child.try_wait()?.filter(|_| readers.iter().all(thread::JoinHandle::is_finished))
        {
            let [stdout, stderr] =
                readers.map(|reader| reader.join().map_err(|_| io::ErrorKind::BrokenPipe)?);
            return Ok(Output { status, stdout: stdout?, stderr: stderr? });
        }
        thread::sleep(Duration::from_millis(20));
    }
    child.kill()?;
    // It may hang in a driver.
    thread::spawn(move || child.wait());
    Err(io::ErrorKind::TimedOut.into())
}

/// Logs to stdout. logd adds the time.
pub fn log_to_stdout() {
    // Fails only if a test calls this twice.
    let _ = tracing_subscriber::fmt()
        .with_writer(std::io::stdout)
        .without_time()
        .with_target(false)
        .with_ansi(false)
        .with_max_level(tracing::Level::INFO)
        .try_init();
}

/// An error and its sources in one line, each once. Our errors name their source, because consoles show only their text.
#[must_use]
pub fn chain(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(next) = source {
        let cause = next.to_string();
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
        source = next.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::FileError;

    #[test]
    fn each_cause_is_named_once() {
        let error = FileError::new("reading", "/a".as_ref(), io::Error::other("broken"));
        assert_eq!(chain(&error), "reading /a: broken");
    }

    #[test]
    fn a_program_that_hangs_times_out() {
        let error = output(Command::new("sleep").arg("600"), Duration::from_millis(50)).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
