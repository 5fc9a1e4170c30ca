//! Human-readable formatting of errors, times, checks and plan steps.

use crate::domain::base::time::format_duration;
use crate::domain::health::gate::check_label;
use crate::domain::{Failure, Gate, Stamp, Step, StepKind, Verdict};
use std::fmt::Write;
use textwrap::core::Word;
use textwrap::{Options, WordSeparator, WordSplitter};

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
    format!("{mark:<3}{:<16} {}{note}", check_label(&gate.name), gate.evidence)
}

/// Returns the line width: that of the terminal, up to 120 columns, or 80 if stdout is not a terminal.
pub fn width() -> usize {
    match rustix::termios::tcgetwinsize(std::io::stdout()) {
        Ok(size) if size.ws_col > 0 => usize::from(size.ws_col).min(120),
        _ => 80,
    }
}

/// Word-wraps `text` after `label` to `width` columns.
///
/// Continuation lines align with the text, or are indented four columns if the label is long. Words are never
/// split, and neither is the rest of a sentence that contains a command, so that the command can be pasted.
pub fn wrap_labeled(label: &str, text: &str, width: usize) -> Vec<String> {
    let indent = " ".repeat(match label.chars().count() {
        short @ 0..=24 => short,
        _ => 4,
    });
    let options = Options::new(width)
        .word_separator(WordSeparator::Custom(split_before_command))
        .word_splitter(WordSplitter::NoHyphenation)
        .break_words(false)
        .initial_indent(label)
        .subsequent_indent(&indent);
    if text.is_empty() {
        return vec![label.to_owned()];
    }
    textwrap::wrap(text, options).into_iter().map(String::from).collect()
}

fn split_before_command(text: &str) -> Box<dyn Iterator<Item = Word<'_>> + '_> {
    let (prose, command) = text.split_at(find_command(text).unwrap_or(text.len()));
    let command = (!command.is_empty()).then(|| Word::from(command));
    Box::new(WordSeparator::AsciiSpace.find_words(prose).chain(command))
}

/// Splits a message into rows at its semicolons. A command is never split, and a short remark stays with the
/// clause before it.
pub fn split_clauses(text: &str) -> Vec<String> {
    let mut rows: Vec<String> = Vec::new();
    for clause in text.split("; ") {
        let continues = |row: &&mut String| match find_command(row) {
            Some(_) => row.matches('\'').count() % 2 == 1 || find_command(clause) == Some(0),
            None => clause.len() < 45 && !clause.contains(": "),
        };
        match rows.last_mut().filter(continues) {
            Some(row) => row.push_str(&format!("; {clause}")),
            None => rows.push(clause.to_owned()),
        }
    }
    rows
}

/// Returns the offset of the first word that appears to start a command: a program that is not the subject of
/// a clause.
fn find_command(text: &str) -> Option<usize> {
    const PROGRAMS: [&str; 8] =
        ["pitstop", "kubectl", "etcdctl", "kubeadm", "ssh", "sudo", "systemctl", "apt-get"];

    let mut offset = 0;
    let mut previous = "run";
    for word in text.split(' ') {
        let is_introduced =
            ["run", "with", "or", "see", "use"].contains(&previous) || previous.ends_with(':');
        if (is_introduced || word.starts_with('(')) && PROGRAMS.contains(&word.trim_start_matches('(')) {
            return Some(offset);
        }
        offset = offset + word.len() + 1;
        previous = word;
    }
    None
}

/// Wraps a shell command after `label` so that pasting all of its lines runs the same command.
///
/// Lines break after `;`, or with a backslash between arguments. A trailing comment gets its own lines.
pub fn wrap_command(label: &str, command: &str, width: usize) -> Vec<String> {
    let indent = " ".repeat(label.chars().count());
    let (words, comment) = split_command(command);
    let mut lines = Vec::new();
    let mut line = label.to_owned();
    let mut previous = "";
    for (index, word) in words.iter().copied().enumerate() {
        // An acceptance is read as one word.
        let value = words.get(index + 1).filter(|_| word == "--accept");
        let length = word.chars().count() + value.map_or(0, |value| value.chars().count() + 1);
        let may_break = !previous.is_empty() && previous != "--accept";
        if previous.ends_with(';') && !previous.ends_with("\\;") {
            lines.push(std::mem::replace(&mut line, indent.clone()));
        } else if may_break && line.chars().count() + length + 3 > width {
            lines.push(std::mem::replace(&mut line, format!("{indent}  ")) + " \\");
        } else if !previous.is_empty() {
            line.push(' ');
        }
        line.push_str(word);
        previous = word;
    }

    lines.extend(Some(line).filter(|_| !previous.is_empty()));
    if let Some(comment) = comment {
        let rows = wrap_labeled("", comment.trim(), width.saturating_sub(indent.len() + 2));
        lines.extend(rows.iter().map(|row| format!("{indent}# {row}")));
    }
    lines
}

/// Splits a command at unquoted spaces, keeping the quotes. Also returns the text of its trailing comment.
fn split_command(command: &str) -> (Vec<&str>, Option<&str>) {
    let mut words = Vec::new();
    let mut start = 0;
    let mut quote = None;
    let mut is_escaped = false;
    for (at, ch) in command.char_indices() {
        match (ch, quote) {
            _ if is_escaped => is_escaped = false,
            ('\\', None | Some('"')) => is_escaped = true,
            ('\'' | '"', None) => quote = Some(ch),
            (_, Some(open)) if ch == open => quote = None,
            ('#', None) if at == start => return (words, Some(&command[at + 1..])),
            (' ', None) => {
                words.extend(Some(&command[start..at]).filter(|word| !word.is_empty()));
                start = at + 1;
            }
            _ => {}
        }
    }

    words.extend(Some(&command[start..]).filter(|word| !word.is_empty()));
    (words, None)
}

/// Formats the command of a step that changes a node, or of any step with `is_verbose`.
fn command_lines(step: &Step, label: &str, is_verbose: bool) -> Vec<String> {
    use StepKind as S;
    let is_routine = matches!(step.kind, S::Lock | S::Unlock | S::Backup | S::MoveLeader | S::NodeRun);
    let is_shown = is_verbose || step.kind.is_mutating() && !is_routine;
    if is_shown { wrap_command(label, &step.command, width()) } else { Vec::new() }
}

/// Describes the step that a prompt confirms.
pub fn describe_step(step: &Step, is_verbose: bool) -> String {
    [wrap_labeled("Next: ", &step.what, width()), command_lines(step, "    $ ", is_verbose)]
        .concat()
        .join("\n")
}

/// Formats a numbered plan step, with its command if it changes a node. With `is_verbose`, shows every
/// command, and the checks, timeout and undo action.
pub fn format_step(number: usize, step: &Step, is_verbose: bool) -> Vec<String> {
    let width = width();
    let what =
        step.not_applicable.as_ref().map_or_else(|| step.what.clone(), |reason| format!("skipped: {reason}"));
    let name = crate::domain::run::progress::text::step_name(step);
    let mut lines = wrap_labeled(&format!("{number:>2}. {name:<17} "), &what, width);
    if step.not_applicable.is_some() {
        return lines;
    }

    lines.extend(command_lines(step, "      $ ", is_verbose));
    let mut add =
        |label: &str, value: &str| lines.extend(wrap_labeled(&format!("      {label:<9} "), value, width));
    if let Some(undo) = step.undo.as_ref().filter(|_| is_verbose || step.kind == StepKind::Power) {
        add("undo", undo);
    }
    if let Some(rehearsed) = &step.rehearsed {
        add("simulated", &rehearsed.describe());
    }

    if is_verbose {
        if !step.gates.is_empty() {
            add("checks", &step.gates.iter().map(check_label).collect::<Vec<_>>().join(", "));
        }
        if !step.timeout.is_zero() {
            add("timeout", &format_duration(step.timeout));
        }
        step.unchecked.iter().for_each(|note| add("unchecked", note));
    }
    lines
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

    #[test]
    fn command_in_a_sentence_stays_on_one_line() {
        assert_eq!(
            wrap_labeled("", "to fix it, run sudo dpkg --configure -a", 12),
            ["to fix it,", "run", "sudo dpkg --configure -a"]
        );
        assert_eq!(wrap_labeled("", "verify sudo permission", 12), ["verify sudo", "permission"]);
    }

    #[test]
    fn wrapped_command_has_the_same_effect_in_a_shell() {
        let command =
            r#"printf '[%s]' 'a; b # c' "d \" e" it\'s \; last; printf '<%s>' x#y z  # it's a long comment"#;
        let run = |script: &str| std::process::Command::new("sh").args(["-c", script]).output().unwrap();
        for width in [10, 20, 30, 200] {
            let lines = wrap_command("  ", command, width);
            assert_eq!(run(&lines.join("\n")), run(command), "{lines:#?}");
            assert!(width < 20 || lines.iter().all(|line| line.len() <= width), "{lines:#?}");
        }
    }

    #[test]
    fn splits_clauses_but_not_commands() {
        let rows =
            ["a/b: blocked; waiting will not help", "to fix it: kubectl get 'a; b'; kubectl get c", "done"];
        assert_eq!(split_clauses(&rows.join("; ")), rows);
    }
}
