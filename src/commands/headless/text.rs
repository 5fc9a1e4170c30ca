//! Human-readable formatting of errors, times, checks and plan steps.

use crate::domain::time::format_duration;
use crate::domain::{Failure, Gate, GateId, Stamp, Step, StepKind, Verdict};
use std::fmt::Write;

/// Formats a failure with its message, causes and hint on separate lines.
pub fn format_error(failure: &Failure) -> String {
    let mut text = format!("error: {}\n", failure.message);
    for cause in &failure.causes {
        // Writing to a `String` cannot fail.
        let _ = writeln!(text, "  cause: {cause}");
    }
    if let Some(hint) = &failure.hint {
        let _ = writeln!(text, "hint: {hint}");
    }
    text
}

/// Formats the time of day in UTC, such as `14:03:22Z`.
pub fn format_time(at: Stamp) -> String {
    jiff::Timestamp::from_millisecond(at.0)
        .map_or_else(|_| "--:--:--Z".to_owned(), |at| at.strftime("%H:%M:%SZ").to_string())
}

/// Formats the date and time in UTC, such as `2026-11-20 14:03Z`.
pub fn format_date(at: Stamp) -> String {
    jiff::Timestamp::from_millisecond(at.0)
        .map_or_else(|_| "-".to_owned(), |at| at.strftime("%Y-%m-%d %H:%MZ").to_string())
}

/// Formats a check as a marker (`ok`, `NO`, `?` or `-`), its name and its evidence.
pub fn format_gate(gate: &Gate) -> String {
    let (mark, note) = match &gate.verdict {
        Verdict::Passed => ("ok", String::new()),
        Verdict::Failed => ("NO", String::new()),
        Verdict::Unknown => ("?", " (unknown counts as failed)".to_owned()),
        Verdict::NotApplicable => ("-", String::new()),
        Verdict::Accepted(reason) => ("ok", format!(" (accepted: {reason})")),
    };
    format!("{mark:<3}{:<16} {}{note}", gate.name, gate.evidence)
}

/// The line width in columns.
const WIDTH: usize = 80;

/// Word-wraps `text` after `label` to `width` columns.
///
/// Continuation lines align with the text, or are indented four columns if the label is long. Words are never split.
pub fn wrap_labeled(label: &str, text: &str, width: usize) -> Vec<String> {
    let indent = match label.chars().count() {
        short @ 0..=24 => short,
        _ => 4,
    };
    let mut lines = Vec::new();
    let mut line = label.to_owned();
    let mut has_text = false;
    for word in text.split(' ') {
        if has_text && line.chars().count() + 1 + word.chars().count() > width {
            lines.push(std::mem::replace(&mut line, " ".repeat(indent)));
            has_text = false;
        }
        if has_text {
            line.push(' ');
        }
        line.push_str(word);
        has_text = true;
    }
    lines.push(line);
    lines
}

/// Formats a numbered plan step with its command, checks, timeout and undo action.
pub fn format_step(number: usize, step: &Step) -> String {
    let head = wrap_labeled(&format!("{number:>2}. {:<17} ", step.kind.label()), &step.what, WIDTH);
    let mut text = format!("{}\n", head.join("\n"));
    let mut add = |label: &str, value: &str| {
        // Never wrap a command. The undo action of a power step contains one.
        let has_command = label == "command" || (label == "undo" && step.kind == StepKind::Power);
        let width = if has_command { usize::MAX } else { WIDTH };
        let lines = wrap_labeled(&format!("      {label:<9} "), value, width);
        let _ = writeln!(text, "{}", lines.join("\n"));
    };
    if let Some(reason) = &step.not_applicable {
        add("n/a", reason);
        return text;
    }
    add("command", &step.command);
    if !step.gates.is_empty() {
        add("checks", &GateId::join(&step.gates));
    }
    if !step.timeout.is_zero() {
        add("timeout", &format_duration(step.timeout));
    }
    if let Some(undo) = &step.undo {
        add("undo", undo);
    }
    for note in &step.unchecked {
        add("unchecked", note);
    }
    if let Some(rehearsed) = &step.rehearsed {
        add("simulated", &rehearsed.describe());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wraps_at_word_boundaries() {
        assert_eq!(wrap_labeled("a: ", "one two three", 10), ["a: one two", "   three"]);
        assert_eq!(wrap_labeled("", "abcdefghijkl b", 5), ["abcdefghijkl", "b"]);
        assert_eq!(
            wrap_labeled(&"x".repeat(30), "a b", 32),
            [format!("{}a", "x".repeat(30)), "    b".to_owned()]
        );
    }
}
