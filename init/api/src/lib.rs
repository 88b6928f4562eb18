//! The node API's types: routes, requests, replies, roles and limits. JSON over HTTP/1.1 and mutual TLS 1.3.

pub mod health;
pub mod inspect;
pub mod limits;
pub mod reply;
pub mod request;
pub mod role;
#[cfg(feature = "schema")]
pub mod schema;
pub mod verb;
pub mod volume;

pub use role::Role;
pub use verb::{Route, Verb};

pub const PORT: u16 = 7443;
/// Prefix of all paths except `/metrics`.
pub const PREFIX: &str = "/v1";

/// Derives for types in requests and replies.
macro_rules! wire {
    ($($item:item)*) => { $(
        #[derive(Debug, Clone, PartialEq, serde::Serialize, serde::Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[serde(rename_all = "snake_case")]
        $item
    )* };
}
pub(crate) use wire;
