//! `pitstop completions`: prints the script that connects a shell to `cli::complete`.

use crate::cli::complete::Shell;
use crate::domain::{Exit, Failure};
use crate::output::print_line;

pub(super) fn execute(shell: Shell) -> Result<Exit, Failure> {
    print_line(&shell.script()?)?;
    Ok(Exit::Done)
}
