//! The `pitstop` binary: parses the arguments, runs the command and maps the result to an exit code.

use pitstop::cli::{Cli, CliCommand, complete, format_usage_error, requests_json};
use pitstop::commands::runner::observe;
use pitstop::commands::{self, ProcessSession};
use pitstop::domain::{Exit, Failure, FailureKind};
use pitstop::output::{json_log, print_error, print_error_json, print_notice};
use std::ffi::OsString;
use std::io::ErrorKind;
use std::process::ExitCode;

fn main() -> ExitCode {
    pitstop::panic::install();
    match complete::try_complete() {
        Ok(false) => {}
        result => return ExitCode::from(u8::from(result.is_err())),
    }

    let args: Vec<OsString> = std::env::args_os().collect();
    // Usage errors exit 1, because 2 means findings.
    let cli = match Cli::parse_args(&args) {
        Ok(cli) => cli,
        Err(error) if error.use_stderr() => {
            let message = format_usage_error(&error, &args);
            let failure = Failure::new(FailureKind::Local, message.trim_start_matches("error: "));
            if std::env::var_os("PITSTOP_JOB_NAME").is_some() && args.iter().any(|arg| arg == "runner") {
                json_log::enable();
                observe::report_failure(&failure);
            } else if requests_json(&args) {
                print_error_json(&failure);
            } else {
                print_notice(&message);
            }
            return ExitCode::from(1);
        }
        Err(help) => {
            let printed = help.print().or_else(|error| match error.kind() {
                // A reader such as `head` may close the pipe early.
                ErrorKind::BrokenPipe => Ok(()),
                _ => Err(error),
            });
            return ExitCode::from(u8::from(printed.is_err()));
        }
    };

    let is_json = cli.command.as_ref().is_some_and(CliCommand::is_json);
    let is_runner = matches!(cli.command, Some(CliCommand::Runner { .. }));
    if is_runner {
        json_log::enable();
    } else if is_json {
        pitstop::panic::use_json();
    }

    let exit = ProcessSession::start(&cli).and_then(|session| commands::dispatch(cli, &session));
    let exit = exit.unwrap_or_else(|failure| {
        tracing::error!("{failure}");
        if is_runner {
            observe::report_failure(&failure);
        } else if is_json {
            print_error_json(&failure);
        } else {
            print_error(&failure);
        }
        Exit::from_failure(failure.kind)
    });
    ExitCode::from(exit.code())
}
