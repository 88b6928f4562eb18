//! Outcomes of requests of the node API.

/// Errors are texts for the operator.
pub(super) type Outcome<T> = Result<T, String>;

pub(super) fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}
