//! Logging and exit status of our processes.

use std::error::Error;
use std::process::ExitCode;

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
    use std::io;

    use super::*;
    use crate::files::FileError;

    #[test]
    fn each_cause_is_named_once() {
        let error = FileError::new("reading", "/a".as_ref(), io::Error::other("broken"));
        assert_eq!(chain(&error), "reading /a: broken");
    }
}
