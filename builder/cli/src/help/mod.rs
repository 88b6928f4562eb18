//! Adds groups and examples to `--help`, and hides the options for downloads from commands that build nothing.

use clap::error::ErrorKind;
use clap::{Command, CommandFactory as _, Parser as _};

use crate::{Cli, mirror};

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

/// These commands download or build, at least with one of their options. The others accept the options and ignore them.
const BUILDING: [&str; 12] = [
    "slipway audit",
    "slipway build",
    "slipway cache fill",
    "slipway cluster apply",
    "slipway etcd verify",
    "slipway fetch",
    "slipway keys secure-boot",
    "slipway lab qemu",
    "slipway lab up",
    "slipway lock",
    "slipway upgrade",
    "slipway verify",
];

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
    if !BUILDING.contains(&path) {
        command = command.mut_args(|option| {
            let is_for_builds =
                option.get_help_heading() == Some(mirror::HEADING) || option.get_id() == "store";
            if is_for_builds && option.is_global_set() { option.hide(true) } else { option }
        });
    }
    let examples = String::from_iter(examples(path).map(|line| format!("\n  {line}")));
    if examples.is_empty() {
        return command;
    }
    let notes = command.get_after_help().map(|notes| format!("{notes}\n\n")).unwrap_or_default();
    command.after_help(format!("{notes}Examples:{examples}"))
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
        for path in BUILDING {
            assert!(help(path).contains("--debian-mirror"), "{path}");
        }
        let status = help("slipway status");
        assert!(!status.contains("--debian-mirror") && status.contains("Examples:"), "{status}");
        assert!(Cli::try_parse_from(["slipway", "status", "--offline"]).is_ok());
    }
}
