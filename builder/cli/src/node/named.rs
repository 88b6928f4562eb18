//! Machine names as arguments: `slipway reboot w1` is `slipway reboot --node w1`.

use std::ops::Deref;

use clap::{Arg, ArgMatches, Args, Command, Error, FromArgMatches, value_parser};
use lab_cluster::MachineName;

pub(super) const MACHINES: &str = "machines";

/// The options `T`, for a command that has no other arguments.
#[derive(Debug)]
pub struct Named<T>(T);

impl<T> Deref for Named<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: FromArgMatches + Extend<MachineName>> FromArgMatches for Named<T> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let mut options = T::from_arg_matches(matches)?;
        options.extend(matches.get_many(MACHINES).into_iter().flatten().cloned());
        Ok(Self(options))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        Self::from_arg_matches(matches).map(|parsed| *self = parsed)
    }
}

impl<T: Args + Extend<MachineName>> Args for Named<T> {
    fn augment_args(command: Command) -> Command {
        let command = T::augment_args(command);
        let all = command.get_arguments().map(Arg::get_id).find(|id| *id == "all").cloned();
        let machines = Arg::new(MACHINES)
            .help("Machine names, the same as --node")
            .value_name("[LAB/]MACHINE")
            .value_parser(value_parser!(MachineName))
            .value_delimiter(',')
            .action(clap::ArgAction::Append);
        command.arg(machines.conflicts_with_all(all))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::super::target_args::ChangeArgs;
    use super::*;

    #[derive(Debug, Parser)]
    struct Reboot {
        #[command(flatten)]
        target: Named<ChangeArgs>,
    }

    #[test]
    fn arguments_select_machines_as_node_does_and_conflict_with_all() {
        let reboot = Reboot::parse_from(["reboot", "w1,w2", "--node", "cp1", "w3"]);
        assert_eq!(reboot.target.target().unwrap().names(), ["cp1", "w1", "w2", "w3"]);
        assert!(Reboot::try_parse_from(["reboot", "w1", "--all"]).is_err());
    }
}
