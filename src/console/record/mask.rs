//! Masks typed and pasted text that might be a secret before it is recorded.
//!
//! Text is kept only while it matches something the recording contains anyway, such as a command, a node name or a word
//! in a row. Every other character becomes `MASK_CHAR`. For a typed confirmation, only whether each character was
//! correct is kept. Lengths are preserved so that Backspace has the same effect on replay.

use crate::console::dialog::entry::QuestionPurpose;
use crate::console::dialog::{Confirm, Dialog};
use crate::console::keymap::{Code, Key};
use crate::console::model::{Model, Pane};
use crate::console::msg::Msg;
use crate::console::palette::{parse, suggestions};
use crate::console::panes;
use crate::console::record::RecordedEvent;
use crate::console::tail::News;
use crate::domain::guard::ConfirmLevel;
use crate::domain::time::Stamp;

/// The placeholder for a masked character.
const DOT: char = '•';

/// The text field that has focus.
enum MaskedText<'m> {
    /// A confirmation dialog and the name it expects.
    Name(&'m Confirm, &'m str),
    Line(&'m str),
    /// Free text, such as a reason. The flag is `true` if the field takes a duration.
    Free(bool),
    Filter(Pane, &'m str),
}

fn field(model: &Model) -> Option<MaskedText<'_>> {
    match model.dialog() {
        Some(Dialog::Confirm(confirm)) => Some(MaskedText::Name(confirm, confirm.name()?)),
        Some(Dialog::Palette(palette)) => Some(MaskedText::Line(&palette.text)),
        Some(Dialog::Entry(entry)) => Some(MaskedText::Free(entry.purpose == QuestionPurpose::Settle)),
        Some(Dialog::Help(_)) if model.searching.is_some() => Some(MaskedText::Free(false)),
        Some(dialog @ (Dialog::Pods(_) | Dialog::Tail(_))) if dialog.takes_text() => {
            Some(MaskedText::Free(false))
        }
        Some(_) => None,
        None => model.editing.map(|pane| MaskedText::Filter(pane, &model.lists.query(pane).filter)),
    }
}

/// Converts `msg` to the event to record, masking typed text and container logs.
pub(super) fn mask(model: &Model, msg: &Msg) -> RecordedEvent {
    match msg {
        Msg::Key(key, at) => mask_key(model, *key, *at),
        Msg::Paste(text) => RecordedEvent::Msg(Msg::Paste(mask_paste(model, text))),
        // Container logs belong to the application and are never recorded.
        Msg::Heard(reading, News::Lines(lines)) => {
            let hidden = vec!["(logs are not recorded)".to_owned(); lines.len()];
            RecordedEvent::Msg(Msg::Heard(*reading, News::Lines(hidden)))
        }
        msg => RecordedEvent::Msg(msg.clone()),
    }
}

fn mask_key(model: &Model, key: Key, at: Stamp) -> RecordedEvent {
    let plain = RecordedEvent::Msg(Msg::Key(key, at));
    let (Code::Char(ch), false) = (key.code, key.ctrl) else { return plain };
    let hidden = || RecordedEvent::Msg(Msg::Key(Key { code: Code::Char(DOT), ..key }, at));
    match field(model) {
        None => plain,
        // In this dialog Space toggles an option and repeated keys are ignored.
        Some(MaskedText::Name(..)) if ch == ' ' || key.repeat => plain,
        // The key is a one-letter answer rather than part of a name.
        Some(MaskedText::Name(confirm, _)) if is_answer(confirm, ch) => plain,
        Some(MaskedText::Name(confirm, wanted)) => {
            RecordedEvent::Typed { is_right: next(confirm, wanted) == Some(ch), at }
        }
        // Keep only the digits and unit suffixes of a duration.
        Some(MaskedText::Free(is_time)) => {
            if is_time && (ch.is_ascii_digit() || "hmsd".contains(ch)) {
                plain
            } else {
                hidden()
            }
        }
        Some(MaskedText::Line(text)) => {
            if names(model, &format!("{text}{ch}")) {
                plain
            } else {
                hidden()
            }
        }
        Some(MaskedText::Filter(pane, text)) => {
            if ch == ' ' || finds(model, pane, &format!("{text}{ch}")) {
                plain
            } else {
                hidden()
            }
        }
    }
}

fn is_answer(confirm: &Confirm, ch: char) -> bool {
    confirm.level == ConfirmLevel::Key && confirm.prompt.typed.is_empty() && matches!(ch, 'y' | 'n' | 'q')
}

/// Returns the next character of the expected name, or `None` if the input is complete or already wrong.
fn next(confirm: &Confirm, wanted: &str) -> Option<char> {
    wanted.strip_prefix(confirm.prompt.typed.as_str())?.chars().next()
}

/// Rebuilds the key message for a recorded confirmation character: the expected character if it was correct, and
/// `MASK_CHAR` otherwise.
pub(super) fn typed(model: &Model, is_right: bool, at: Stamp) -> Msg {
    let right = match field(model) {
        Some(MaskedText::Name(confirm, wanted)) if is_right => next(confirm, wanted),
        _ => None,
    };
    Msg::Key(Key::char(right.unwrap_or(DOT)), at)
}

fn mask_paste(model: &Model, text: &str) -> String {
    let line = crate::domain::text::clean(text);
    let line = line.trim();
    let is_known = match field(model) {
        Some(MaskedText::Line(typed)) => names(model, &format!("{typed}{line}")),
        Some(MaskedText::Filter(pane, typed)) => finds(model, pane, &format!("{typed}{line}")),
        Some(MaskedText::Name(confirm, name)) => name.starts_with(&format!("{}{line}", confirm.prompt.typed)),
        Some(MaskedText::Free(_)) | None => false,
    };
    if is_known { line.to_owned() } else { dots(line) }
}

/// Returns the free text that `msg` submits, if any, so that it can be redacted wherever it reappears.
pub(super) fn free_text(model: &Model, msg: &Msg) -> Option<String> {
    let Msg::Key(Key { code: Code::Enter, .. }, _) = msg else { return None };
    match model.dialog() {
        Some(Dialog::Entry(entry)) if entry.purpose != QuestionPurpose::Settle => {
            Some(entry.prompt.typed.trim().to_owned())
        }
        _ => None,
    }
}

/// Masks the text that is currently typed into the filters and dialogs of `model`.
pub(super) fn hide_typed(model: &mut Model) {
    for pane in Pane::ALL {
        let text = model.lists.query(pane).filter.clone();
        if !text.is_empty() && !finds(model, pane, &text) {
            let hidden = hidden_filter(model, pane, &text);
            model.lists.query_mut(pane).filter = hidden;
        }
    }
    let mut dialogs = std::mem::take(&mut model.dialogs);
    for dialog in &mut dialogs {
        match dialog {
            Dialog::Confirm(confirm) => {
                let typed = confirm.prompt.typed.as_str();
                let is_right = confirm.name().is_none_or(|name| name.starts_with(typed));
                if !is_right {
                    confirm.prompt.typed = dots(&confirm.prompt.typed);
                }
            }
            Dialog::Entry(entry) if entry.purpose != QuestionPurpose::Settle => {
                entry.prompt.typed = dots(&entry.prompt.typed);
            }
            Dialog::Pods(browse) => browse.list.query.filter = dots(&browse.list.query.filter),
            Dialog::Tail(tail) => tail.filter = dots(&tail.filter),
            Dialog::Palette(palette) if !names(model, &palette.text) => palette.text = dots(&palette.text),
            _ => {}
        }
    }
    model.dialogs = dialogs;
}

fn hidden_filter(model: &Model, pane: Pane, text: &str) -> String {
    let parts = text.split_inclusive(char::is_whitespace);
    parts.map(|part| if finds(model, pane, part) { part.to_owned() } else { dots(part) }).collect()
}

fn dots(text: &str) -> String {
    text.chars().map(|ch| if ch.is_whitespace() { ch } else { DOT }).collect()
}

/// Returns `true` if `line` is empty or matches a command, and is therefore safe to record.
fn names(model: &Model, line: &str) -> bool {
    let text = line.trim_start().trim_start_matches(':');
    match text.split_once(char::is_whitespace) {
        Some(("filter", words)) => finds(model, model.focus, words),
        _ => text.trim().is_empty() || !suggestions(model, text).is_empty() || parse(model, text).is_ok(),
    }
}

/// The column names accepted in filters.
const KEYS: [&str; 12] =
    ["name", "node", "op", "state", "phase", "role", "roles", "version", "etcd", "namespace", "ns", "kernel"];

/// Returns `true` if every term of `text` is filter syntax or occurs in the pane's rows, and is therefore safe to
/// record.
fn finds(model: &Model, pane: Pane, text: &str) -> bool {
    const OWN: [&str; 11] = [
        "node:",
        "op:",
        "level:",
        "from:",
        "level:info",
        "level:warn",
        "level:error",
        "from:operation",
        "from:event",
        "from:system",
        "!",
    ];
    text.split_whitespace().all(|term| {
        let word = term.trim_start_matches('!').to_lowercase();
        let value = word.split_once(':').filter(|(key, _)| KEYS.contains(key)).map(|(_, value)| value);
        let word = value.unwrap_or(&word).trim_start_matches('^').trim_end_matches('$');
        word.is_empty()
            || OWN.iter().any(|own| own.starts_with(word))
            || KEYS.iter().any(|key| key.starts_with(word))
            || panes::mentions(model, pane, word)
    })
}
