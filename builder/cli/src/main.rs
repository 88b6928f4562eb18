//! `slipway`: parses the command line, starts logging and prints errors.

use std::process::ExitCode;

fn main() -> ExitCode {
    // The first processes of a build sandbox are this program.
    #[cfg(target_os = "linux")]
    if let Some(code) = images::sandbox::entry::entered() {
        return code;
    }
    let cli = slipway::help::parse();
    let context = cli.context();
    context.start_logging();
    let outcome = if cli.only_prints() { slipway::die_of_broken_pipe() } else { Ok(()) };
    match outcome.map_err(Into::into).and_then(|()| cli.run(&context)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => context.report(&error),
    }
}
