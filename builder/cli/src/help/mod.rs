//! Adds groups and examples to `--help`, and hides the options that do not affect a command.

use clap::error::ErrorKind;
use clap::{Command, CommandFactory as _, Parser as _};

use crate::Cli;

/// A line for each example. Each command shows the lines that begin with its name.
const EXAMPLES: &str = include_str!("examples.txt");

const GROUPS: [(&str, &str); 7] = [
    ("Create a cluster", "lab keys cluster config serve"),
    ("Build images", "build fetch lock cache verify inspect"),
    ("Watch a cluster", "health status dashboard version logs events certs audit audit-log"),
    ("Change a cluster", "upgrade rollback reboot shutdown etcd pool out-of-service unlock disk reset"),
    ("Inspect machines", "services explain processes mounts disks network dmesg boot-times read"),
    ("Troubleshoot", "probe capture debug support"),
    ("Set up your shell", "completion man"),
];

// All commands accept the global options, but only these use them, at least with one of their own options.
const COMPILING: &str = "build, cache fill, cluster apply, etcd verify, lab up, upgrade";
const DOWNLOADING: &str = "fetch, keys secure-boot, lab qemu, lock, verify";
/// These look up roles, which the profiles of `--root` may define.
const READING_PROFILES: &str = "cluster client, cluster encrypt, cluster kubeconfig, cluster move, cluster new, \
    cluster renew, cluster rotate, cluster unpack, etcd defrag, etcd move-leader, etcd recover, etcd restore, \
    etcd snapshot, etcd status, health, out-of-service, pool remove, reboot, reset, rollback, serve, shutdown";

const FIRST_EXAMPLE: &str = "Try a cluster on this computer, without root or KVM:
  slipway lab up
  slipway lab kubectl -- get nodes";

/// Parses the command line, or prints the help or an error and exits.
#[must_use]
pub fn parse() -> Cli {
    Cli::try_parse().unwrap_or_else(|error| match error.kind() {
        // Only the help needs the whole tree of commands, which is slow to build.
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            command().try_get_matches().err().unwrap_or(error).exit()
        }
        _ => error.exit(),
    })
}

fn command() -> Command {
    let mut command = Cli::command();
    command.build();
    let mut groups = String::new();
    for (heading, names) in GROUPS {
        groups += &format!("{heading}:\n");
        for inner in names.split(' ').filter_map(|name| command.find_subcommand(name)) {
            groups +=
                &format!("  {:<15} {}\n", inner.get_name(), inner.get_about().cloned().unwrap_or_default());
        }
        groups.push('\n');
    }
    describe(command, "slipway").help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{FIRST_EXAMPLE}\n\n{groups}Options:\n{{options}}\n\n\
         Run `slipway COMMAND --help` for the options and examples of a command."
    ))
}

fn describe(mut command: Command, path: &str) -> Command {
    for inner in command.get_subcommands_mut() {
        let path = format!("{path} {}", inner.get_name());
        *inner = describe(std::mem::take(inner), &path);
    }
    command = command.mut_args(|it| if affects(it.get_id().as_str(), path) { it } else { it.hide(true) });
    let examples = String::from_iter(examples(path).map(|line| format!("\n  {line}")));
    if examples.is_empty() {
        return command;
    }
    let notes = command.get_after_help().map(|notes| format!("{notes}\n\n")).unwrap_or_default();
    command.after_help(format!("{notes}Examples:{examples}"))
}

fn affects(option: &str, path: &str) -> bool {
    let is_in = |list: &str| list.split(", ").any(|name| path.strip_prefix("slipway ") == Some(name));
    let downloads = is_in(COMPILING) || is_in(DOWNLOADING);
    match option {
        "cache" | "cache_key" | "cache_digest" | "no_cache" => is_in(COMPILING),
        "debian_mirror" | "debian_snapshot" => downloads,
        "store" | "offline" => downloads || is_in("audit"),
        "root" => downloads || is_in(READING_PROFILES),
        "node" => !is_in("etcd restore"),
        _ => true,
    }
}

fn examples(path: &str) -> impl Iterator<Item = &'static str> {
    EXAMPLES.lines().filter(move |line| {
        // In `lab fault w1 cut`, the machine stands before the subcommand.
        let mut words = line.split(' ').filter(|word| *word != "w1");
        path.split(' ').all(|name| words.next() == Some(name))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paths(command: &Command, path: &str) -> Vec<String> {
        let listed = command.get_subcommands().filter(|it| !it.is_hide_set());
        let inner = listed.flat_map(|it| paths(it, &format!("{path} {}", it.get_name())));
        inner.chain([path.to_owned()]).collect()
    }

    fn help(path: &str) -> String {
        command().try_get_matches_from(path.split(' ').chain(["--help"])).unwrap_err().to_string()
    }

    #[test]
    fn every_command_is_in_one_group() {
        let command = Cli::command();
        let mut grouped = Vec::from_iter(GROUPS.iter().flat_map(|(_, names)| names.split(' ')));
        let mut all = Vec::from_iter(command.get_subcommands().map(Command::get_name));
        grouped.sort_unstable();
        all.sort_unstable();
        assert_eq!(grouped, all);
    }

    #[test]
    fn every_command_has_an_example_that_parses() {
        for path in paths(&Cli::command(), "slipway") {
            assert!(examples(&path).next().is_some(), "{path} has no example");
        }
        let error = |line: &str| Some(format!("{line}: {}", Cli::try_parse_from(line.split(' ')).err()?));
        assert_eq!(Vec::from_iter(EXAMPLES.lines().filter_map(error)), [""; 0]);
    }

    #[test]
    fn only_commands_that_build_show_the_options_for_downloads() {
        for path in COMPILING.split(", ").chain(DOWNLOADING.split(", ")) {
            assert!(help(&format!("slipway {path}")).contains("--debian-mirror"), "{path}");
        }
        let status = help("slipway status");
        assert!(!status.contains("--debian-mirror") && status.contains("Examples:"), "{status}");
        assert!(Cli::try_parse_from(["slipway", "status", "--offline"]).is_ok());
    }

    #[test]
    fn global_options_parse_everywhere_and_show_only_where_they_have_an_effect() {
        let shown = |name: &str| {
            let text = help(&format!("slipway {name}"));
            ["--root <", "--store <", "--debian-mirror <", "--cache <"].map(|option| text.contains(option))
        };
        assert_eq!(shown("build"), [true; 4]);
        assert_eq!(shown("verify"), [true, true, true, false]);
        assert_eq!(shown("audit"), [false, true, false, false]);
        assert_eq!(shown("logs"), [false; 4]);
        for name in READING_PROFILES.split(", ") {
            assert_eq!(shown(name), [true, false, false, false], "{name}");
        }
        assert!(Cli::try_parse_from(["slipway", "logs", "--root", "a", "--no-cache"]).is_ok());
    }
}
