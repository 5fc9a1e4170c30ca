//! Turns the output of a long-running host command into log lines.

use pitstop_domain::base::secret::clean;

/// Returns a line as a terminal would finally show it, sanitized and without secrets.
///
/// Progress indicators overwrite themselves with carriage returns; only their last state is kept.
pub(super) fn display_line(raw: &str) -> String {
    clean(raw.trim_end().rsplit('\r').next().unwrap_or_default())
}

/// Splits periodically polled output into lines, without holding back a prompt that has no line break.
#[derive(Debug, Default)]
pub struct PolledOutput {
    /// The unfinished last line. It is kept after being shown, so that secrets are always matched against the
    /// whole line.
    pending: String,
    /// How `pending` was last shown.
    shown: Option<String>,
}

impl PolledOutput {
    /// Adds the output of one poll and returns the lines to log.
    ///
    /// An unfinished line is returned once it has survived a poll, again whenever it stalls, and if
    /// `is_final` is set.
    pub fn push(&mut self, text: &str, is_final: bool) -> Vec<String> {
        let is_overdue = !self.pending.is_empty() && self.shown.is_none() && !text.contains('\n');
        let mut lines = Vec::new();
        for piece in text.split_inclusive('\n') {
            self.pending.push_str(piece);
            if piece.ends_with('\n') {
                lines.extend(self.show());
                *self = Self::default();
            }
        }
        if is_final || is_overdue || text.is_empty() {
            lines.extend(self.show());
        }
        lines
    }

    fn show(&mut self) -> Option<String> {
        let line = display_line(&self.pending);
        if line.trim().is_empty() || self.shown.as_ref() == Some(&line) {
            return None;
        }
        self.shown = Some(line.clone());
        Some(line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prompt_without_a_line_break_is_shown_once_at_the_next_poll() {
        let mut lines = PolledOutput::default();
        assert_eq!(lines.push("Reading\x1b[1m lists\r\n\nContinue? [Y/n] ", false), ["Reading lists"]);
        assert_eq!(lines.push("", false), ["Continue? [Y/n]"]);
        assert!(lines.push("", false).is_empty());
        assert_eq!(lines.push("\nAbort.", true), ["Abort."]);
    }

    #[test]
    fn progress_that_overwrites_itself_is_one_line() {
        let output = "(Reading database ... \r(Reading database ... 5%\r(Reading database ... 9 files)\r\n";
        assert_eq!(PolledOutput::default().push(output, false), ["(Reading database ... 9 files)"]);
    }

    #[test]
    fn a_secret_split_across_polls_is_removed() {
        let mut lines = PolledOutput::default();
        let shown = ["password=", "", "hunter2\n"].map(|text| lines.push(text, false)).concat();
        assert!(!shown.is_empty() && !shown.concat().contains("hunter2"), "{shown:?}");
    }
}
