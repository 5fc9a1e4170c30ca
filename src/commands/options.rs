//! `pitstop options`: lists the global flags.

use crate::cli::render_global_flags;
use crate::domain::{Exit, Failure};
use crate::output::print_line;

pub(super) fn execute() -> Result<Exit, Failure> {
    print_line(render_global_flags().trim_end())?;
    Ok(Exit::Done)
}
