//! Generates man pages for the program and each subcommand.

use super::Cli;
use crate::domain::{Failure, FailureKind};
use clap::CommandFactory;
use std::path::Path;

fn build_command() -> clap::Command {
    let mut command = Cli::command().disable_help_subcommand(true);
    command.build();
    command
}

/// Renders the man page of the subcommand at `names`, or of the program if `names` is empty.
///
/// # Errors
/// Fails if the subcommand does not exist.
pub fn render_page(names: &[String]) -> Result<String, Failure> {
    let definition = build_command();
    let mut command = &definition;
    for name in names {
        command = command.find_subcommand(name).ok_or_else(|| {
            let path = names.join(" ");
            Failure::new(FailureKind::NotFound, format!("unknown command {path}"))
                .with_hint("run pitstop --help to list commands")
        })?;
    }
    let mut text = Vec::new();
    clap_mangen::Man::new(command.clone()).render(&mut text).map_err(|error| {
        Failure::new(FailureKind::Unexpected, format!("could not write the man page: {error}"))
    })?;
    Ok(String::from_utf8_lossy(&text).trim_end().to_owned())
}

/// Writes all man pages to `dir`, creating it if needed.
///
/// # Errors
/// Fails if the directory or a page cannot be written.
pub fn write_pages(dir: &Path) -> Result<(), Failure> {
    std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(Cli::command(), dir)).map_err(
        |error| Failure::new(FailureKind::Local, format!("could not write to {}: {error}", dir.display())),
    )
}
