//! Passes the output of configured commands to the log, and keeps it out of the cluster.
//!
//! Anyone who can view the cluster can read the journal's copy, the published status and a runner's log. Only
//! the lines that [`OutputLog`] marks are withheld from the first two, so any other text may quote only an
//! [`excerpt`].

use super::StepContext;
use pitstop_domain::RunChange;
use pitstop_domain::base::secret::{OutputFilter, redact};
use pitstop_domain::base::text::pluralize;
use std::collections::VecDeque;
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

/// How much of the start of a command's output is logged, and how much of its end.
const HEAD_BYTES: usize = 256 << 10;
const TAIL_BYTES: usize = 32 << 10;
/// What the journal adds to each line.
const LINE_OVERHEAD: usize = 160;

/// Logs the output of one command. It omits the middle of a long one, which would make the journal grow
/// without a limit.
pub(crate) struct OutputLog<'a> {
    ctx: &'a StepContext,
    prefix: &'a str,
    head_bytes: usize,
    tail: VecDeque<String>,
    tail_bytes: usize,
    omitted: usize,
}

impl StepContext {
    /// Starts the log of a command. `prefix` is pitstop's own text for each line.
    pub(crate) fn output_log<'a>(&'a self, prefix: &'a str) -> OutputLog<'a> {
        OutputLog { ctx: self, prefix, head_bytes: 0, tail: VecDeque::new(), tail_bytes: 0, omitted: 0 }
    }
}

impl OutputLog<'_> {
    /// Logs one line, and shows it as the step's status.
    pub(crate) async fn push(&mut self, line: &str) {
        self.ctx.set_status(format!("{}{}", self.prefix, excerpt(&[line], "")));
        if self.head_bytes < HEAD_BYTES {
            self.head_bytes += line.len() + LINE_OVERHEAD;
            return self.emit(line).await;
        }
        self.tail_bytes += line.len() + LINE_OVERHEAD;
        self.tail.push_back(line.to_owned());
        while self.tail_bytes > TAIL_BYTES
            && let Some(oldest) = self.tail.pop_front()
        {
            self.tail_bytes -= oldest.len() + LINE_OVERHEAD;
            self.omitted += 1;
        }
    }

    /// Logs the end of a long output.
    pub(crate) async fn finish(self) {
        if self.omitted > 0 {
            self.ctx
                .note(format!("{}omitted {} of output", self.prefix, pluralize(self.omitted, "line")))
                .await;
        }
        for line in &self.tail {
            self.emit(line).await;
        }
    }

    async fn emit(&self, line: &str) {
        let ctx = self.ctx;
        let line = if ctx.settings().runner.is_some() { FILTER.mask(line) } else { redact(line) };
        let text = format!("{}{line}", self.prefix);
        ctx.shared
            .events
            .emit(RunChange::Noted { step: ctx.index, text, warn: false, is_output: true, topic: None })
            .await;
    }
}
