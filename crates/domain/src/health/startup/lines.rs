//! Holds the lines of a host's log, which only the operator's screen may show.

use crate::base::secret::clean_lines;
use crate::base::text::sanitize;
use std::fmt;

/// How much of a long line is kept. Go programs wrap errors, so the cause is at the end.
const HEAD_CHARS: usize = 200;
const TAIL_CHARS: usize = 800;

/// Lines of a host's log.
///
/// A component can log a secret in a form that no redaction recognizes. This type therefore has neither
/// `Display` nor `Serialize`, so it cannot become part of a message, a journal or a notification.
/// `tests/architecture` lists the modules that may reveal it, and finds those calls by their path. That is
/// why they are not methods.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct HostLogLines {
    /// The unit or container that wrote them.
    source: String,
    lines: Vec<String>,
}

impl HostLogLines {
    /// Splits `text` into printable lines of a limited length, without the secrets that are recognized.
    pub fn new(source: &str, text: &str) -> Self {
        let cleaned = clean_lines(text);
        let lines = cleaned.lines().filter(|line| !line.trim().is_empty());
        Self {
            source: sanitize(source),
            lines: lines.map(|line| shorten(line, HEAD_CHARS, TAIL_CHARS)).collect(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// Returns whether a line has `name` as a word, as a path, or as the directory of a path.
    pub(super) fn mentions(&self, name: &str) -> bool {
        let words = self.lines.iter().flat_map(|line| line.split([' ', '"', '\'', '\\', '=', ',', '(', ')']));
        let mut ends = words.filter_map(|word| word.strip_prefix(name));
        ends.any(|end| matches!(end, "" | ":" | ".") || end.starts_with('/'))
    }

    /// Returns the lines for the operator's screen.
    pub fn reveal(log: &Self) -> &[String] {
        &log.lines
    }

    /// Like [`Self::reveal`], but starts each line with its source.
    pub fn reveal_labeled(log: &Self) -> Vec<String> {
        log.lines.iter().map(|line| format!("{} log: {line}", log.source)).collect()
    }
}

impl fmt::Debug for HostLogLines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HostLogLines").field("source", &self.source).finish_non_exhaustive()
    }
}

pub(super) fn shorten(line: &str, head: usize, tail: usize) -> String {
    let length = line.chars().count();
    if length <= head + tail {
        return line.to_owned();
    }
    let head: String = line.chars().take(head).collect();
    let tail: String = line.chars().skip(length - tail).collect();
    format!("{head} [...] {tail}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_line_keeps_its_severity_and_its_end() {
        let text = format!("E0101 03:00:12.0 8 run.go:7] start {} ErrImagePull\nother", "é ".repeat(5000));
        let log = HostLogLines::new("kubelet", &text);

        let line = &log.lines[0];
        assert!(line.starts_with("E0101") && line.ends_with("ErrImagePull"), "{line}");
        assert!(line.chars().count() < 1100 && !format!("{log:?}").contains("ErrImagePull"));
    }
}
