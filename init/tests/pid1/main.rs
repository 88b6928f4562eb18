//! Tests of the real `init` as PID 1 of User-mode Linux machines.
//!
//! A test is a function that runs twice: on the host it boots a machine with the services that it names, and in that
//! machine, as the service `test`, it asks PID 1, breaks things and looks. The services run this program, too
//! (`actor`). `SLIPWAY` names the `slipway` that has built the kernel; without it the tests are ignored.
//! `TEST_SHOW=1` also prints the consoles of passed tests.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test's helpers are tests too")]

mod actor;
mod disk;
mod image;
mod logs;
mod machine;
mod pid1;
mod recovery;
mod services;
mod shutdown;
mod soak;

use std::process::ExitCode;

use libtest_mimic::{Arguments, Trial};

use machine::{Boot, Host};

type Test = (&'static str, fn(&Boot));

macro_rules! tests {
    ($($module:ident::$name:ident),* $(,)?) => { vec![$((stringify!($name), $module::$name as fn(&Boot))),*] };
}

fn tests() -> Vec<Test> {
    tests![
        services::services_start_in_order_and_restart_with_backoff,
        services::services_are_confined_to_their_cgroup_user_and_directories,
        recovery::services_survive_three_crashes_of_pid1_and_the_fourth_reboots_the_machine,
        shutdown::a_shutdown_stops_services_in_order_and_ends_in_time_even_if_a_disk_hangs,
        logs::services_log_on_while_logd_is_killed_or_hangs,
        soak::random_kills_and_restarts_leave_nothing_behind,
    ]
}

fn main() -> ExitCode {
    let mut arguments = std::env::args();
    let program = arguments.next().unwrap_or_default();
    let arguments: Vec<String> = arguments.collect();
    if program.ends_with("/actor") {
        return actor::run(&arguments);
    }
    if let [first, name] = arguments.as_slice()
        && first == "inside"
    {
        let (_, test) = tests().into_iter().find(|(other, _)| other == name).expect("a test of that name");
        test(&Boot::Inside);
        unreachable!("a test boots a machine");
    }
    // libtest-mimic prints a failed test once, at the end.
    std::panic::set_hook(Box::new(|_| {}));
    let arguments = Arguments::from_args();
    let host = if arguments.list { Err(None) } else { Host::find() };
    let trials = tests().into_iter().map(|(name, test)| match &host {
        Ok(host) => {
            let boot = Boot::Outside(name, host.clone());
            Trial::test(format!("pid1::{name}"), move || {
                test(&boot);
                Ok(())
            })
        }
        Err(Some(error)) => {
            let error = error.clone();
            Trial::test(format!("pid1::{name}"), move || Err(error.into()))
        }
        Err(None) => Trial::test(format!("pid1::{name}"), || Ok(()))
            .with_kind("SLIPWAY is not set")
            .with_ignored_flag(true),
    });
    libtest_mimic::run(&arguments, trials.collect()).exit_code()
}
