//! What operators do with a cluster's directory, without machines. `SLIPWAY` names another program to test.
#![allow(clippy::unwrap_used, reason = "helpers of tests, too")]

mod audit;
mod credentials;
mod git;
mod input;
mod office;
