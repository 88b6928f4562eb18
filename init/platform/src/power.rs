//! The programs `poweroff`, `reboot` and `shutdown`, which are links to this one.
//!
//! The kernel runs the first two for Hyper-V, Xen and overheating. If they are missing, it cuts the power without stopping
//! a service. QEMU's guest agent runs all three, depending on its version.

use std::path::Path;
use std::process::ExitCode;

use node_common::control::message::{Answer, Order, Request, ShutdownKind};
use node_common::control::{CONTROL, client};

pub const PROGRAMS: [&str; 3] = ["poweroff", "reboot", "shutdown"];

pub fn main(program: &str, arguments: &[String]) -> ExitCode {
    let reason = format!("requested by the program {program}");
    let order = Order::Shutdown { kind: kind(program, arguments), reason, now: false };
    match client::ask(Path::new(CONTROL), &Request::Do(order)) {
        Ok(Answer::Accepted { .. }) => ExitCode::SUCCESS,
        other => {
            eprintln!("{program}: asking PID 1: {other:?}");
            ExitCode::FAILURE
        }
    }
}

fn kind(program: &str, arguments: &[String]) -> ShutdownKind {
    match program {
        "reboot" => ShutdownKind::Reboot,
        "shutdown" if arguments.iter().any(|word| word == "-r") => ShutdownKind::Reboot,
        _ => ShutdownKind::PowerOff,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reboot_and_shutdown_with_its_option_start_the_machine_again() {
        let reboots = |program, argument: &str| kind(program, &[argument.to_owned()]) == ShutdownKind::Reboot;
        assert!(reboots("reboot", "") && reboots("shutdown", "-r"));
        assert!(!reboots("poweroff", "") && !reboots("shutdown", "-P"));
    }

    #[test]
    fn images_have_the_programs_where_the_kernel_looks_for_them() {
        let skeleton = include_str!("../../../profiles/components/skeleton/component.toml");
        for program in PROGRAMS {
            let link = format!("{{ path = \"/usr/sbin/{program}\", target = \"init\" }}");
            assert!(skeleton.contains(&link), "{program}");
        }
    }
}
