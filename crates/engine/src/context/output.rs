//! Passes the output of configured commands to the log, and keeps it out of the cluster.
//!
//! Anyone who can view the cluster can read the journal's copy, the published status and a runner's log. Only the lines
//! that [`StepContext::log_output`] marks are withheld from the first two, so any other text may quote only an [`excerpt`].

use crate::context::StepContext;
use pitstop_domain::RunChange;
use pitstop_domain::secret::{OutputFilter, redact};
use std::sync::LazyLock;

/// Local commands inherit this process's environment.
static FILTER: LazyLock<OutputFilter> = LazyLock::new(|| {
    let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
    OutputFilter::new(std::env::vars_os().map(|(name, value)| (text(name), text(value))))
});

/// Returns the part of a command's output that evidence, a status or a failure may quote.
pub(crate) fn excerpt(lines: &[impl AsRef<str>], separator: &str) -> String {
    FILTER.excerpt(lines, separator)
}

impl StepContext {
    /// Logs one line of a command's output, and shows it as the step's status. `prefix` is pitstop's own text.
    pub(crate) async fn log_output(&self, prefix: &str, line: &str) {
        self.set_status(format!("{prefix}{}", excerpt(&[line], "")));
        let line = if self.settings().runner.is_some() { FILTER.mask(line) } else { redact(line) };
        let text = format!("{prefix}{line}");
        self.shared
            .events
            .emit(RunChange::Noted { step: self.index, text, warn: false, is_output: true })
            .await;
    }
}
