//! Builds at a site without a network.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use e2e::{cli, shared};
use libtest_mimic::Trial;

use super::{in_namespace, run};

/// Runs without a network. The second export has the same bytes only if the import has brought everything.
const AT_THE_SITE: &str = r#"
export SLIPWAY_STORE="$PWD/a store, new" CARGO_HOME=$PWD/cargo
"$SLIPWAY" fetch --input sources.tar.zst
"$SLIPWAY" fetch --offline --output again.tar.zst
cmp sources.tar.zst again.tar.zst
"$SLIPWAY" build --offline --component cni-plugins --component pause --component haproxy
"$SLIPWAY" lab qemu --offline -- --version

"$SLIPWAY" fetch --offline --component cni-plugins --output small.tar.zst
mkdir unpacked && tar --extract --zstd --file small.tar.zst --directory unpacked
is_refused_when_altered() {
    cp "$1" original && echo '// altered' >> "$1"
    (cd unpacked && tar --create --zstd --file ../altered.tar.zst sources.json $(find go -type f))
    mv original "$1"
    if "$SLIPWAY" --store other fetch --input altered.tar.zst 2> error; then return 1; fi
    grep "$2" error
}
is_refused_when_altered unpacked/go/toolchain/VERSION 'the lock says'
is_refused_when_altered "$(ls unpacked/go/proxy/github.com/containernetworking/plugins/@v/*.mod)" 'checksum mismatch'
"#;

pub fn trial() -> Trial {
    shared::alone(
        "install::air_gapped::one_file_brings_the_sources_of_a_release_to_a_site_without_network",
        site,
    )
}

fn site() -> Result<()> {
    let directory = tempfile::tempdir().context("creating a directory")?;
    cli::run([Path::new("fetch"), Path::new("--output"), &directory.path().join("sources.tar.zst")])?;
    run(Command::new("unshare")
        .args(in_namespace("--net", AT_THE_SITE))
        .current_dir(&directory)
        .env("SLIPWAY_ROOT", cli::root()))
    .map(drop)
}
