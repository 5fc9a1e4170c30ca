//! Prints a run's status lines, and redraws the lines of running actions in place on a terminal.

use super::text::{width, wrap_labeled};
use super::{print_line, print_notice, printable, write_line};
use crate::backend::kube::LoginEvent;
use crate::domain::Failure;
use crate::domain::base::time::format_timer;
use clap::builder::styling::{AnsiColor, Style};
use std::io::{IsTerminal, Write};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// The column at which durations end, unless the terminal is narrower.
const DURATION_COLUMN: usize = 79;
const LABEL_WIDTH: usize = 10;
const MAX_LIVE_ROWS: usize = 10;

/// The number of live rows on the screen. The cursor is on the last one.
static LIVE_ROWS: AtomicUsize = AtomicUsize::new(0);

/// The number of credential plugins that are using the terminal. Live rows would overwrite their prompts.
static RUNNING_PLUGINS: AtomicUsize = AtomicUsize::new(0);

/// Prints the messages of a login, and hides the live rows while a credential plugin runs.
pub fn show_login(event: LoginEvent<'_>) {
    match event {
        LoginEvent::PluginStarted => {
            RUNNING_PLUGINS.fetch_add(1, Ordering::Relaxed);
            clear();
        }
        LoginEvent::Notice(text) => print_notice(text),
        LoginEvent::PluginExited => {
            RUNNING_PLUGINS.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// Returns whether live rows or a credential plugin are using the terminal.
pub(super) fn is_terminal_in_use() -> bool {
    LIVE_ROWS.load(Ordering::Relaxed) + RUNNING_PLUGINS.load(Ordering::Relaxed) > 0
}

/// Erases the live rows. Must be called before anything else is written to the terminal.
pub(crate) fn clear() {
    super::progress::erase();
    let erase = erase_sequence(LIVE_ROWS.swap(0, Ordering::Relaxed));
    if !erase.is_empty() {
        write_raw(&erase);
    }
}

/// Erases a prompt and the response to it, which the user has just ended with Enter.
pub(crate) fn erase_prompt(text: &str) {
    let Ok(size) = rustix::termios::tcgetwinsize(std::io::stdout()) else { return };
    let rows = |line: &str| line.chars().count().div_ceil(usize::from(size.ws_col).max(1)).max(1);
    if size.ws_col > 0 {
        write_raw(&erase_sequence(text.lines().map(rows).sum::<usize>() + 1));
    }
}

fn erase_sequence(rows: usize) -> String {
    match rows {
        0 => String::new(),
        1 => "\r\x1b[J".to_owned(),
        _ => format!("\r\x1b[{}A\x1b[J", rows - 1),
    }
}

fn write_raw(text: &str) {
    let mut out = std::io::stdout().lock();
    // The next permanent line reports a broken stdout.
    drop(out.write_all(text.as_bytes()).and_then(|()| out.flush()));
}

/// The symbol at the start of a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mark {
    Info,
    Running,
    Done,
    Warning,
    Failed,
}

/// The status of one action, or a message about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Line {
    pub mark: Mark,
    /// The action or node. Empty if the line concerns the whole run.
    pub label: String,
    pub text: String,
    /// Additional rows, shown below the text.
    pub details: Vec<String>,
    pub took: Option<Duration>,
}

impl Line {
    pub(crate) fn new(mark: Mark, label: &str, text: impl Into<String>) -> Self {
        Self { mark, label: label.to_owned(), text: text.into(), details: Vec::new(), took: None }
    }

    /// Formats the line without its mark, which takes the first column of the first row.
    pub(crate) fn rows(&self, width: usize) -> Vec<String> {
        let label =
            if self.label.is_empty() { "  ".to_owned() } else { format!("  {:<LABEL_WIDTH$} ", self.label) };
        let took = self.took.map(format_timer).unwrap_or_default();
        let mut rows = wrap_labeled(&label, &self.text, width.saturating_sub(took.len() + 3));
        if let Some(first) = rows.first_mut().filter(|_| !took.is_empty()) {
            let padded = width.saturating_sub(1).min(DURATION_COLUMN).saturating_sub(took.len() + 2);
            *first = format!("{first:<padded$}  {took}");
        }
        let indent = " ".repeat(label.len().min(LABEL_WIDTH + 3));
        rows.extend(self.details.iter().flat_map(|detail| wrap_labeled(&indent, detail, width)));
        rows
    }
}

/// Writes status lines to stdout in the style that it supports.
#[derive(Debug, Clone, Copy)]
pub struct Painter {
    is_ascii: bool,
    has_color: bool,
    /// Whether stdout is an interactive terminal, as opposed to a pipe or a CI log.
    pub(crate) is_live: bool,
}

impl Painter {
    /// Inspects stdout and the environment. Colors are used only on an interactive terminal.
    pub fn detect(is_ascii: bool, allows_color: bool) -> Self {
        let variable = |name: &str| std::env::var(name).unwrap_or_default();
        let is_live =
            std::io::stdout().is_terminal() && variable("TERM") != "dumb" && variable("CI").is_empty();
        Self { is_ascii, has_color: allows_color && is_live, is_live }
    }

    /// Prints a line permanently. It is wrapped only on a terminal, so that logs stay searchable.
    pub(crate) fn print(self, line: &Line) -> Result<(), Failure> {
        let rows = line.rows(if self.is_live { width() } else { usize::MAX });
        let Some((first, rest)) = rows.split_first() else { return Ok(()) };
        write_line(&self.with_mark(line.mark, first, 0))?;
        rest.iter().try_for_each(|row| print_line(row))
    }

    /// Replaces the live rows with `lines`, each cut to the terminal's width.
    pub(crate) fn draw(self, lines: &[Line], frame: usize) {
        if RUNNING_PLUGINS.load(Ordering::Relaxed) > 0 {
            return;
        }

        super::progress::stop();
        let width = width();
        let mut rows = Vec::new();
        for line in lines {
            let room = width.min(DURATION_COLUMN + 1).saturating_sub(line.label.len().max(LABEL_WIDTH) + 13);
            let details =
                line.details.iter().map(|text| self.cut(text, width.saturating_sub(LABEL_WIDTH + 4)));
            let line = Line { text: self.cut(&line.text, room), details: details.collect(), ..line.clone() };
            let mut own = line.rows(width).into_iter().map(|row| printable(&row));
            rows.extend(own.next().map(|first| self.with_mark(line.mark, &first, frame)));
            rows.extend(own);
        }
        rows.truncate(MAX_LIVE_ROWS);

        let erase = erase_sequence(LIVE_ROWS.swap(rows.len(), Ordering::Relaxed));
        if !erase.is_empty() || !rows.is_empty() {
            // Line wrapping is disabled so that wide characters cannot add rows.
            write_raw(&format!("{erase}\x1b[?7l{}\x1b[?7h", rows.join("\n")));
        }
    }

    fn cut(self, text: &str, width: usize) -> String {
        let text = text.replace(['\n', '\t'], " ");
        let ellipsis = if self.is_ascii { '~' } else { '…' };
        if text.chars().count() <= width {
            return text;
        }
        text.chars().take(width.saturating_sub(1)).chain([ellipsis]).collect()
    }

    /// Replaces the first column of `row` with the mark.
    fn with_mark(self, mark: Mark, row: &str, frame: usize) -> String {
        let (unicode, ascii, color) = match mark {
            Mark::Info => (" ", " ", Style::new()),
            Mark::Running if self.is_live => ("◐◓◑◒", "|/-\\", AnsiColor::Cyan.on_default()),
            Mark::Running => ("▶", ">", AnsiColor::Cyan.on_default()),
            Mark::Done => ("✓", "+", AnsiColor::Green.on_default()),
            Mark::Warning => ("▲", "!", AnsiColor::Yellow.on_default()),
            Mark::Failed => ("✗", "x", AnsiColor::Red.on_default()),
        };
        let frames = if self.is_ascii { ascii } else { unicode };
        let symbol = frames.chars().nth(frame % frames.chars().count()).unwrap_or(' ');
        let rest = printable(row.get(1..).unwrap_or_default());
        if self.has_color { format!("{color}{symbol}{color:#}{rest}") } else { format!("{symbol}{rest}") }
    }
}
