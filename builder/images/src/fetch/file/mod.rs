//! Sources in one file, for sites without internet: a tar archive, compressed with zstd.
//!
//! | entry | contents | checked on import against |
//! |---|---|---|
//! | `sources.json`, the first | the names of components and tool sets | the profiles |
//! | `blobs/SHA256` | Debian packages and crates | their name, by which builds look for them |
//! | `go/toolchain/` | the files of Go's toolchain | the lock |
//! | `go/proxy/` | Go modules, as a module proxy serves them | go.sum |
//!
//! So the file needs no signature: an altered one cannot change a build.

mod export;
mod import;

use serde::{Deserialize, Serialize};

pub use export::export;
pub use import::import;

use crate::profile::ComponentName;

const FORMAT: u32 = 1;

const INDEX: &str = "sources.json";
const BLOBS: &str = "blobs";
const GO_TOOLCHAIN: &str = "go/toolchain";
const GO_PROXY: &str = "go/proxy";

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Index {
    format: u32,
    /// The version that made the file, for error messages.
    slipway: String,
    components: Vec<ComponentName>,
    tools: Vec<String>,
}
