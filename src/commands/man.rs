//! `pitstop man`: prints or installs the man pages.

use crate::cli::Cli;
use crate::cli::help::Entry;
use crate::domain::Exit;
use crate::domain::{Failure, FailureKind};
use crate::output::print_line;
use clap::Command;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};
use std::path::Path;

pub(super) fn execute(command: &[String], dir: Option<&Path>) -> Result<Exit, Failure> {
    match dir {
        Some(dir) => write_pages(dir)?,
        None => print_line(&render_page(command)?)?,
    }
    Ok(Exit::Done)
}

fn build_command() -> Command {
    let mut command = Cli::build_command().disable_help_subcommand(true);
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
    let text = render(command).map_err(|error| {
        Failure::new(FailureKind::Unexpected, format!("could not write the man page: {error}"))
    })?;
    Ok(String::from_utf8_lossy(&text).trim_end().to_owned())
}

/// Writes all man pages to `dir`, creating it if needed.
///
/// # Errors
/// Fails if the directory or a page cannot be written.
pub fn write_pages(dir: &Path) -> Result<(), Failure> {
    std::fs::create_dir_all(dir).and_then(|()| write_tree(&build_command(), dir)).map_err(|error| {
        Failure::new(FailureKind::Local, format!("could not write to {}: {error}", dir.display()))
    })
}

fn write_tree(command: &Command, dir: &Path) -> std::io::Result<()> {
    std::fs::write(dir.join(Man::new(command.clone()).get_filename()), render(command)?)?;
    command.get_subcommands().try_for_each(|subcommand| write_tree(subcommand, dir))
}

/// Renders a page. The examples and other preformatted text get their own sections, so that their lines are
/// kept.
fn render(command: &Command) -> std::io::Result<Vec<u8>> {
    let mut page = Vec::new();
    let source = concat!("pitstop ", env!("CARGO_PKG_VERSION"));
    Man::new(command.clone().after_help(None::<&str>)).source(source).render(&mut page)?;
    let mut roff = Roff::new();
    for (title, body) in Entry::find(command.get_bin_name().unwrap_or(command.get_name())).sections {
        roff.control("SH", [title.to_uppercase().as_str()]).control("nf", []);
        for line in body.lines() {
            roff.text([roman(line.strip_prefix("  ").unwrap_or(line))]);
        }
        roff.control("fi", []);
    }
    page.extend(roff.render().into_bytes());
    Ok(page)
}
