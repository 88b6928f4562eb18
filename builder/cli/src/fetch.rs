//! `slipway fetch`

use std::path::PathBuf;

use images::fetch::{self, Sources, Summary};
use images::profile::ComponentName;
use indicatif::HumanBytes;
use machine_config::Arch;
use serde_json::json;

use crate::Context;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Download the sources for these roles. Default: all sources and tools in the lock file, or with --output,
    /// everything needed to build a release
    #[arg(value_name = "ROLE")]
    roles: Vec<String>,
    /// Also download the sources of this component, such as `kernel`
    #[arg(long = "component", value_name = "NAME")]
    components: Vec<ComponentName>,
    /// Also download this tool set, such as `qemu`
    #[arg(long = "tools", value_name = "NAME")]
    tools: Vec<String>,
    /// Architecture of the images: `x86-64` or `arm64`
    #[arg(long, default_value_t)]
    arch: Arch,
    /// Use the Kubernetes version, extensions and lock file of the cluster in this directory
    #[arg(long, value_name = "DIR", env = "SLIPWAY_CLUSTER")]
    cluster: Option<PathBuf>,
    /// Also write the sources to this file, such as `sources.tar.zst`
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Import the sources from a file written with --output, instead of downloading them
    #[arg(long, value_name = "FILE", conflicts_with_all = ["roles", "components", "tools", "output"])]
    input: Option<PathBuf>,
}

pub fn run(args: Args, context: &Context) -> anyhow::Result<()> {
    let build = crate::build::prepare(args.cluster.as_deref(), &Default::default(), args.arch, context)?;
    let profiles = &build.profiles;
    let mut written = None;
    let Summary { downloaded, bytes, from_store } = if let Some(path) = &args.input {
        fetch::file::import(&build, path)?
    } else {
        let names_nothing = args.roles.is_empty() && args.components.is_empty() && args.tools.is_empty();
        let sources = match (names_nothing, &args.output) {
            (true, None) if args.arch == Arch::X86_64 => Sources::all(profiles),
            (true, _) => Sources::of_release(profiles)?,
            (false, _) => Sources::named(profiles, &args.roles, &args.components, &args.tools)?,
        };
        let summary = fetch::download(&build, &sources)?;
        if let Some(path) = &args.output {
            written = Some((path, fetch::file::export(&build, &sources, path)?));
        }
        summary
    };
    let store = build.store.root().display();
    if context.json {
        let mut result = json!({
            "event": "result", "fetched": downloaded, "fetched-bytes": bytes, "from-store": from_store,
        });
        if let Some((path, size)) = written {
            result["output"] = json!({"file": path.to_string_lossy(), "bytes": size});
        }
        println!("{result}");
    } else if args.input.is_some() {
        println!("the sources are verified and in {store}. Next: slipway build ROLE --offline");
    } else {
        println!("{downloaded} packages downloaded ({}), {from_store} already in {store}", HumanBytes(bytes));
        if let Some((path, size)) = written {
            let path = path.display();
            println!("{path}: {}. Next, at the other site: slipway fetch --input {path}", HumanBytes(size));
        }
    }
    Ok(())
}
