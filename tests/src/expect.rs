//! Assertions on errors. Without its text, a typing error or a dead machine would pass for the expected refusal.

use std::fmt::Debug;

use anyhow::{Result, bail};

/// Requires an error that contains `expected`.
pub fn error<T: Debug>(outcome: Result<T>, expected: &str) -> Result<()> {
    match outcome {
        Ok(value) => bail!("expected the error {expected:?}, but got {value:?}"),
        Err(error) if format!("{error:#}").contains(expected) => Ok(()),
        Err(error) => Err(error.context(format!("expected the error {expected:?}"))),
    }
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    #[test]
    fn only_the_expected_error_passes() {
        let outcomes =
            [Err(anyhow!("not found").context("asking")), Err(anyhow!("no answer")), Ok("not found")];
        assert_eq!(outcomes.map(|outcome| error(outcome, "not found").is_ok()), [true, false, false]);
    }
}
