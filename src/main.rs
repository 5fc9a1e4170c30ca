//! The `pitstop` binary: parses the arguments, runs the command and maps the result to an exit code.

use pitstop::app::{self, ProcessSession};
use pitstop::cli::{Cli, CliCommand, complete, sentence};
use pitstop::headless::{Exit, complain, complain_in_json, notice};
use std::ffi::OsString;
use std::io::ErrorKind;
use std::process::ExitCode;

fn main() -> ExitCode {
    // Report panics with their location. The terminal is restored by its own guard.
    if let Err(error) = color_eyre::install() {
        tracing::warn!("no crash reports: {error}");
    }
    match complete::answer() {
        Ok(false) => {}
        answered => return ExitCode::from(u8::from(answered.is_err())),
    }
    let words: Vec<OsString> = std::env::args_os().collect();
    // Usage errors exit 1, because 2 means findings.
    let cli = match Cli::read(&words) {
        Ok(cli) => cli,
        Err(error) if error.use_stderr() => {
            notice(&sentence(&error, &words));
            return ExitCode::from(1);
        }
        Err(help) => {
            let is_told = help.print().or_else(|error| match error.kind() {
                // A reader such as `head` may close the pipe early.
                ErrorKind::BrokenPipe => Ok(()),
                _ => Err(error),
            });
            return ExitCode::from(u8::from(is_told.is_err()));
        }
    };
    let is_json = cli.command.as_ref().is_some_and(CliCommand::is_json);
    let exit = ProcessSession::begin(&cli).and_then(|session| app::dispatch(cli, &session));
    let exit = exit.unwrap_or_else(|report| {
        tracing::error!("{report}");
        if is_json {
            complain_in_json(&report);
        } else {
            complain(&report);
        }
        Exit::of(report.kind)
    });
    ExitCode::from(exit.code())
}
