//! Lines for people: errors, plans, gates.

use crate::domain::gate::{Gate, GateId, Verdict};
use crate::domain::plan::Step;
use crate::domain::report::Report;
use crate::domain::time::{Stamp, brief};
use std::fmt::Write;

/// `error: …`, the reasons and the hint, each on a line of its own.
pub fn error(report: &Report) -> String {
    let mut text = format!("error: {}\n", report.message);
    for cause in &report.causes {
        // a String takes everything
        let _ = writeln!(text, "  because: {cause}");
    }
    if let Some(hint) = &report.hint {
        let _ = writeln!(text, "hint: {hint}");
    }
    text
}

/// The time of day, UTC: `14:03:22Z`.
pub fn time(at: Stamp) -> String {
    jiff::Timestamp::from_millisecond(at.0)
        .map_or_else(|_| "--:--:--Z".to_owned(), |at| at.strftime("%H:%M:%SZ").to_string())
}

/// The date and time, UTC: `2026-11-20 14:03Z`.
pub fn date(at: Stamp) -> String {
    jiff::Timestamp::from_millisecond(at.0)
        .map_or_else(|_| "-".to_owned(), |at| at.strftime("%Y-%m-%d %H:%MZ").to_string())
}

/// A gate: `ok`, `NO`, `?`, `-` and what it rests on.
pub fn gate(gate: &Gate) -> String {
    let (mark, note) = match &gate.verdict {
        Verdict::Passed => ("ok", String::new()),
        Verdict::Failed => ("NO", String::new()),
        Verdict::Unknown => ("?", " (unknown counts as not passed)".to_owned()),
        Verdict::NotApplicable => ("-", String::new()),
        Verdict::Accepted(reason) => ("ok", format!(" (accepted: {reason})")),
    };
    format!("{mark:<3}{:<16} {}{note}", gate.name, gate.evidence)
}

/// The columns of a terminal as most are.
const WIDTH: usize = 80;

/// A text after a label, wrapped between words at `width` columns; further lines begin below the text, or four columns
/// in where the label is long. A word that is longer stays whole.
pub fn wrapped(label: &str, text: &str, width: usize) -> Vec<String> {
    let indent = match label.chars().count() {
        short @ 0..=24 => short,
        _ => 4,
    };
    let mut lines = Vec::new();
    let mut line = label.to_owned();
    let mut has_words = false;
    for word in text.split(' ') {
        if has_words && line.chars().count() + 1 + word.chars().count() > width {
            lines.push(std::mem::replace(&mut line, " ".repeat(indent)));
            has_words = false;
        }
        if has_words {
            line.push(' ');
        }
        line.push_str(word);
        has_words = true;
    }
    lines.push(line);
    lines
}

pub fn step(number: usize, step: &Step) -> String {
    let head = wrapped(&format!("{number:>2}. {:<17} ", step.kind.label()), &step.what, WIDTH);
    let mut text = format!("{}\n", head.join("\n"));
    let mut add = |label: &str, words: &str| {
        // a command stays in one piece
        let width = if label == "command" { usize::MAX } else { WIDTH };
        let lines = wrapped(&format!("      {label:<9} "), words, width);
        let _ = writeln!(text, "{}", lines.join("\n"));
    };
    if let Some(why) = &step.not_applicable {
        add("n/a", why);
        return text;
    }
    add("command", &step.command);
    if !step.gates.is_empty() {
        add("gates", &GateId::join(&step.gates));
    }
    if !step.timeout.is_zero() {
        add("deadline", &brief(step.timeout));
    }
    if let Some(undo) = &step.undo {
        add("undo", undo);
    }
    for note in &step.unchecked {
        add("unchecked", note);
    }
    if let Some(said) = &step.rehearsed {
        add("rehearsed", &said.words());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_wrapped_between_words() {
        assert_eq!(wrapped("a: ", "one two three", 10), ["a: one two", "   three"]);
        assert_eq!(wrapped("", "abcdefghijkl b", 5), ["abcdefghijkl", "b"]);
        assert_eq!(wrapped(&"x".repeat(30), "a b", 32), [format!("{}a", "x".repeat(30)), "    b".to_owned()]);
    }
}
