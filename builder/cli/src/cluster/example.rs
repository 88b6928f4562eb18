//! `slipway cluster example`: the descriptions of `profiles/examples`, for users without a checkout.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::{Context, sources};

const EXAMPLES: &str = "profiles/examples";

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Example to write to NAME.toml, with the files that it names. Default: list all examples
    name: Option<String>,
    /// Output directory
    #[arg(short, long, value_name = "DIR", default_value = ".", requires = "name")]
    output: PathBuf,
}

pub fn run(args: &Args, context: &Context) -> Result<()> {
    match (&args.name, context.json) {
        (None, true) => {
            let examples = list().map(|(name, summary)| json!({ "name": name, "summary": summary }));
            println!("{}", examples.collect::<Value>());
        }
        (None, false) => list().for_each(|(name, summary)| println!("{name:<12}{summary}")),
        (Some(name), true) => println!("{}", json!({ "files": write(name, &args.output)? })),
        (Some(name), false) => {
            write(name, &args.output)?.iter().for_each(|path| println!("{}", path.display()));
            let description = args.output.join(name).with_extension("toml");
            println!("next: set your addresses in it, then: slipway cluster new {}", description.display());
        }
    }
    Ok(())
}

/// Each name with the first sentence of its description.
fn list() -> impl Iterator<Item = (&'static str, &'static str)> {
    sources::below(EXAMPLES).filter_map(|(path, bytes)| {
        let name = path.to_str()?.strip_suffix(".toml").filter(|name| !name.contains('/'))?;
        Some((name, std::str::from_utf8(bytes).ok()?.trim_start_matches("# ").split(['.', '\n']).next()?))
    })
}

/// Writes nothing if one of the files exists.
fn write(name: &str, directory: &Path) -> Result<Vec<PathBuf>> {
    let names: Vec<&str> = list().map(|(name, _)| name).collect();
    ensure!(names.contains(&name), "there is no example {name:?}: the examples are {}", names.join(", "));
    let files: Vec<_> = sources::below(EXAMPLES)
        .filter(|(path, _)| path.with_extension("").starts_with(name))
        .map(|(path, bytes)| (directory.join(path), bytes))
        .collect();
    for (path, _) in &files {
        ensure!(
            !path.exists(),
            "{} exists: move it, or name another directory with --output",
            path.display()
        );
    }
    for (path, bytes) in &files {
        fs::create_dir_all(path.parent().unwrap_or(directory))
            .and_then(|()| fs::write(path, bytes))
            .with_context(|| format!("writing {}", path.display()))?;
    }
    Ok(files.into_iter().map(|(path, _)| path).collect())
}

#[cfg(test)]
mod tests {
    use cluster::files;

    use super::*;

    #[test]
    fn each_example_comes_with_the_files_that_it_names() {
        assert!(list().any(|example| example == ("single", "A cluster on one machine, without failover")));
        for (name, _) in list() {
            let directory = tempfile::tempdir().unwrap();
            write(name, directory.path()).unwrap();
            let text = fs::read_to_string(directory.path().join(format!("{name}.toml"))).unwrap();
            files::read(directory.path(), &mut cluster::examples::plan(&text).unwrap()).unwrap();
        }
    }

    #[test]
    fn an_edited_example_is_not_overwritten() {
        let directory = tempfile::tempdir().unwrap();
        let edited = directory.path().join("proxy.toml");
        fs::write(&edited, "mine").unwrap();
        assert!(write("proxy", directory.path()).unwrap_err().to_string().contains("proxy.toml exists"));
        assert_eq!(fs::read_to_string(edited).unwrap(), "mine");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
        assert!(
            write("../proxy", directory.path())
                .unwrap_err()
                .to_string()
                .contains("the examples are aws, cilium,")
        );
    }
}
