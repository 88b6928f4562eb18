//! Runs the commands of the docs with a release, in containers. Labs run as an unprivileged user.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::repro::remove_tree;
use crate::repro::second_build::{self, BuildUser, Surroundings};
use crate::run::{component, target_dir};
use crate::{debian, docker_archive};

const CI: &str = include_str!("../../../../docs/start/ci.md");
const INSTALL: &str = include_str!("../../../../docs/start/install.md");

/// A detached lab would outlive a failed test.
const ON_FAILURE: &str = "trap 'slipway lab status; slipway lab down' ERR";
/// Manual pages and completions are where their programs look for them.
const PACKAGE_CHECKS: &str = "man slipway-lab-up | grep -e --topology
source /usr/share/bash-completion/completions/slipway && complete -p slipway
test -z \"$(dpkg --verify slipway)\"";

/// The container has only a shell and the programs of `e2e-userland`.
pub fn with_archive(release: &Path) -> Result<()> {
    let root = target_dir().join("release-container");
    remove_tree(&root)?;
    make_directories(&root)?;
    for name in ["bin", "lib", "lib64", "sbin"] {
        symlink(Path::new("usr").join(name), root.join(name)).with_context(|| format!("linking {name}"))?;
    }
    let layer = docker_archive::layer(&[component("http-echo")?], &[])?;
    let image = docker_archive::image(&layer, "/http-echo", &["my-image:latest"])?;
    fs::write(root.join("home/my-image.tar"), image).context("writing an image")?;
    let inputs =
        vec![(component("e2e-userland")?.join("usr"), "usr".into()), (release.to_owned(), "release".into())];
    let container = Container { root, inputs };
    let outcome =
        [commands(CI, "# A Kubernetes")?, commands(INSTALL, "## Archive")?].iter().try_for_each(|commands| {
            container.run(BuildUser::available(), "/home", &format!("{ON_FAILURE}\n{commands}"))
        });
    container.finish(outcome)
}

/// The container is a new, minimal Debian.
pub fn with_package(release: &Path) -> Result<()> {
    ensure!(
        BuildUser::available() == BuildUser::Another,
        "this test needs root, and user namespaces for all"
    );
    let root = target_dir().join("release-debian");
    debian::bootstrap(&root, &["man-db", "minisign"])?;
    make_directories(&root)?;
    let container = Container { root, inputs: vec![(release.to_owned(), "release".into())] };
    let (verify, install) = (commands(INSTALL, "## Verify")?, commands(INSTALL, "## Debian package")?);
    let (as_root, as_user): (Vec<&str>, Vec<&str>) =
        install.lines().partition(|line| line.starts_with("sudo "));
    let as_root = as_root.join("\n").replace("sudo ", "");
    let steps = [
        (BuildUser::Same, "/release", format!("{verify}\n{as_root}")),
        (BuildUser::Another, "/home", format!("{ON_FAILURE}\n{}\n{PACKAGE_CHECKS}", as_user.join("\n"))),
        (BuildUser::Same, "/", "apt-get purge --yes slipway; test ! -e /usr/lib/slipway".to_owned()),
    ];
    let outcome =
        steps.iter().try_for_each(|(user, directory, commands)| container.run(*user, directory, commands));
    container.finish(outcome)
}

fn make_directories(root: &Path) -> Result<()> {
    for name in ["dev", "home", "proc", "release", "tmp", "usr"] {
        fs::create_dir_all(root.join(name)).with_context(|| format!("creating {}", root.display()))?;
    }
    for name in ["home", "tmp"] {
        let everybody = fs::Permissions::from_mode(0o777);
        fs::set_permissions(root.join(name), everybody).with_context(|| format!("opening {name} for all"))?;
    }
    Ok(())
}

struct Container {
    root: PathBuf,
    inputs: Vec<(PathBuf, PathBuf)>,
}

impl Container {
    fn run(&self, user: BuildUser, directory: &str, commands: &str) -> Result<()> {
        second_build::run(&Surroundings {
            root: self.root.clone(),
            is_container: true,
            inputs: self.inputs.clone(),
            user,
            umask: 0o022,
            environment: [("HOME", "/home"), ("PATH", "/usr/sbin:/usr/bin"), ("RELEASE", "file:///release")]
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .into(),
            directory: directory.into(),
            command: ["/usr/bin/bash", "-e", "-x", "-o", "pipefail", "-c", commands]
                .map(str::to_owned)
                .into(),
        })
    }

    /// Keeps the files of a failed test.
    fn finish(self, outcome: Result<()>) -> Result<()> {
        outcome.with_context(|| format!("running the commands of the docs in {}", self.root.display()))?;
        remove_tree(&self.root)
    }
}

/// The first block of shell commands below a heading.
fn commands<'a>(document: &'a str, heading: &str) -> Result<&'a str> {
    let block = || Some(document.split_once(heading)?.1.split_once("```sh\n")?.1.split_once("```")?.0);
    block().with_context(|| format!("the docs have no commands below {heading:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_ci_system_runs_the_tested_commands() {
        let examples: Vec<&str> =
            CI.split("```yaml\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
        assert_eq!(examples.len(), 2);
        for example in examples {
            let lines: Vec<&str> = example.lines().map(|line| line.trim().trim_start_matches("- ")).collect();
            for command in commands(CI, "# A Kubernetes").unwrap().lines() {
                assert!(lines.contains(&command), "{command:?} is missing in:\n{example}");
            }
        }
    }
}
