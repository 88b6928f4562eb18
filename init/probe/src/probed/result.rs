//! Maps errors to probe results. Local errors, such as missing certificates or too many open files, must not
//! count as failures of the service.

use std::io;

use node_common::control::message::ProbeResult;

use crate::ProbeError;

pub(super) fn classify(outcome: &Result<(), ProbeError>) -> ProbeResult {
    match outcome {
        Ok(()) => ProbeResult::Passed,
        // Only local files cause this error. Errors of the server's certificate are I/O errors.
        Err(ProbeError::Tls(_)) => ProbeResult::Error,
        Err(ProbeError::Io { source, .. }) if is_local(source) => ProbeResult::Error,
        Err(_) => ProbeResult::Failed,
    }
}

/// Errors of this machine, not of the service.
fn is_local(error: &io::Error) -> bool {
    // EMFILE and ENFILE have no ErrorKind.
    matches!(error.raw_os_error(), Some(23 | 24)) || error.kind() == io::ErrorKind::OutOfMemory
}

#[cfg(test)]
mod tests {
    use super::*;

    fn io(errno: i32) -> Result<(), ProbeError> {
        Err(ProbeError::Io {
            doing: "connecting to",
            target: "x".to_owned(),
            source: io::Error::from_raw_os_error(errno),
        })
    }

    #[test]
    fn local_errors_are_not_failures_of_the_service() {
        let (refused, too_many_files, no_memory) = (111, 24, 12);
        assert_eq!(classify(&Ok(())), ProbeResult::Passed);
        assert_eq!(classify(&io(refused)), ProbeResult::Failed);
        assert_eq!(classify(&io(too_many_files)), ProbeResult::Error);
        assert_eq!(classify(&io(no_memory)), ProbeResult::Error);
        let answer = ProbeError::Answer { target: "x".to_owned(), answer: "HTTP/1.1 503".to_owned() };
        assert_eq!(classify(&Err(answer)), ProbeResult::Failed);
    }
}
