//! Masks typed and pasted text that might be a secret before it is recorded.
//!
//! Text is kept only while it matches something the recording contains anyway, such as a command, a node name
//! or a word in a row. Every other character becomes `MASK_CHAR`. For a typed confirmation, only whether each
//! character was correct is kept. Lengths are preserved so that Backspace has the same effect on replay.

use super::RecordedEvent;
use crate::dialogs::Dialog;
use crate::dialogs::confirm::ConfirmDialog;
use crate::dialogs::container_log::LogUpdate;
use crate::dialogs::host_key::HostKeyDialog;
use crate::dialogs::palette::parse::{parse, suggestions};
use crate::dialogs::text_input::InputPurpose;
use crate::input::keymap::{Code, Key};
use crate::input::typing::TextField;
use crate::model::{Model, Pane};
use crate::pages::fetch::Content;
use crate::panes;
use crate::update::msg::Msg;
use pitstop_domain::{ConfirmLevel, Stamp};

/// The placeholder for a masked character.
const MASK_CHAR: char = '•';

/// The text field that has focus.
enum InputField<'m> {
    /// A confirmation dialog and the name it expects.
    ConfirmName(&'m ConfirmDialog, &'m str),
    HostKey(&'m HostKeyDialog),
    CommandLine(&'m TextField),
    /// Free text, such as a reason. The flag is `true` if the field takes a duration.
    FreeText(bool),
    Filter(Pane, &'m TextField),
}

fn focused_field(model: &Model) -> Option<InputField<'_>> {
    match model.dialog() {
        Some(Dialog::Confirm(confirm)) => {
            Some(InputField::ConfirmName(confirm, confirm.confirmation_name()?))
        }
        Some(Dialog::HostKey(dialog)) => Some(InputField::HostKey(dialog)),
        Some(Dialog::Palette(palette)) => Some(InputField::CommandLine(&palette.text)),
        Some(Dialog::TextInput(entry)) => Some(InputField::FreeText(entry.purpose == InputPurpose::Settle)),
        Some(Dialog::Help(_)) if model.searching.is_some() => Some(InputField::FreeText(false)),
        Some(Dialog::Page(_)) if model.page.search.is_typing => Some(InputField::FreeText(false)),
        // Any other text field is masked entirely.
        Some(dialog) if dialog.accepts_text() => Some(InputField::FreeText(false)),
        Some(_) => None,
        None => model.editing.map(|pane| InputField::Filter(pane, &model.lists.query(pane).filter)),
    }
}

/// Converts `msg` to the event to record, masking typed text, container logs and the contents of objects.
pub(super) fn mask_message(model: &Model, msg: &Msg) -> RecordedEvent {
    match msg {
        Msg::Key(key, at) => mask_key(model, *key, *at),
        Msg::Paste(text) => RecordedEvent::Msg(Msg::Paste(mask_paste(model, text))),
        // Container logs belong to the application and are never recorded.
        Msg::ContainerLog(stream_id, LogUpdate::Lines(lines)) => {
            let masked = vec!["(logs are not recorded)".to_owned(); lines.len()];
            RecordedEvent::Msg(Msg::ContainerLog(*stream_id, LogUpdate::Lines(masked)))
        }
        Msg::LastLine(generation, pod, _) => {
            RecordedEvent::Msg(Msg::LastLine(*generation, pod.clone(), "(logs are not recorded)".to_owned()))
        }
        // Redaction is a heuristic, so YAML, annotations and reports are not recorded either.
        Msg::Fetched(generation, request, result) => {
            let mut result = result.clone();
            match &mut *result {
                Ok(content @ (Content::Text(_) | Content::Report { .. })) => {
                    *content = Content::Text("(not recorded)".to_owned());
                }
                Ok(Content::Detail(detail)) => detail.fields.clear(),
                Ok(Content::Evidence(evidence)) => {
                    evidence.log = None;
                    evidence.flags = None;
                }
                _ => {}
            }
            RecordedEvent::Msg(Msg::Fetched(*generation, request.clone(), result))
        }
        msg => RecordedEvent::Msg(msg.clone()),
    }
}

fn mask_key(model: &Model, key: Key, at: Stamp) -> RecordedEvent {
    let unmasked = RecordedEvent::Msg(Msg::Key(key, at));
    let (Code::Char(ch), false) = (key.code, key.ctrl) else { return unmasked };
    let masked = || RecordedEvent::Msg(Msg::Key(Key { code: Code::Char(MASK_CHAR), ..key }, at));
    match focused_field(model) {
        None => unmasked,
        // In this dialog Space toggles an option and repeated keys are ignored.
        Some(InputField::ConfirmName(..)) if ch == ' ' || key.repeat => unmasked,
        // The key is a one-letter answer rather than part of a name.
        Some(InputField::ConfirmName(confirm, _)) if is_answer_key(confirm, ch) => unmasked,
        Some(InputField::ConfirmName(confirm, _)) if continues_short_name(confirm, ch) => unmasked,
        Some(InputField::ConfirmName(confirm, expected)) => {
            RecordedEvent::Typed { is_right: next_expected_char(confirm, expected) == Some(ch), at }
        }
        Some(InputField::HostKey(dialog)) if dialog.expects(&ch.to_string()) => unmasked,
        Some(InputField::HostKey(_)) => masked(),
        // Keep only the digits and unit suffixes of a duration.
        Some(InputField::FreeText(is_duration)) => {
            if is_duration && (ch.is_ascii_digit() || "hmsd".contains(ch)) { unmasked } else { masked() }
        }
        Some(InputField::CommandLine(text)) => {
            if is_known_command(model, &text.with_insertion(ch)) {
                unmasked
            } else {
                masked()
            }
        }
        Some(InputField::Filter(pane, text)) => {
            if ch == ' ' || is_known_filter(model, pane, &text.with_insertion(ch)) {
                unmasked
            } else {
                masked()
            }
        }
    }
}

fn continues_short_name(confirm: &ConfirmDialog, ch: char) -> bool {
    confirm.short_name.as_deref().and_then(|name| next_expected_char(confirm, name)) == Some(ch)
}

fn is_answer_key(confirm: &ConfirmDialog, ch: char) -> bool {
    confirm.level == ConfirmLevel::Key && confirm.prompt.typed.is_empty() && matches!(ch, 'y' | 'n' | 'q')
}

/// Returns the next character of the expected name, or `None` if the input is complete or already wrong.
fn next_expected_char(confirm: &ConfirmDialog, expected: &str) -> Option<char> {
    expected.strip_prefix(confirm.prompt.typed.split_at_cursor().0)?.chars().next()
}

/// Rebuilds the key message for a recorded confirmation character: the expected character if it was correct,
/// and `MASK_CHAR` otherwise.
pub(super) fn restore_confirm_key(model: &Model, is_correct: bool, at: Stamp) -> Msg {
    let expected_char = match focused_field(model) {
        Some(InputField::ConfirmName(confirm, expected)) if is_correct => {
            next_expected_char(confirm, expected)
        }
        _ => None,
    };
    Msg::Key(Key::char(expected_char.unwrap_or(MASK_CHAR)), at)
}

fn mask_paste(model: &Model, text: &str) -> String {
    let line = pitstop_domain::base::text::sanitize(text);
    let line = line.trim();
    let is_known = match focused_field(model) {
        Some(InputField::CommandLine(typed)) => is_known_command(model, &typed.with_insertion(line)),
        Some(InputField::Filter(pane, typed)) => is_known_filter(model, pane, &typed.with_insertion(line)),
        Some(InputField::ConfirmName(confirm, _)) => {
            confirm.name_starting_with(&confirm.prompt.typed.with_insertion(line)).is_some()
        }
        Some(InputField::HostKey(dialog)) => dialog.expects(line),
        Some(InputField::FreeText(_)) | None => false,
    };
    if is_known { line.to_owned() } else { mask_text(line) }
}

/// Returns the free text that `msg` submits, if any, so that it can be redacted wherever it reappears.
pub(super) fn submitted_free_text(model: &Model, msg: &Msg) -> Option<String> {
    let Msg::Key(Key { code: Code::Enter, .. }, _) = msg else { return None };
    match model.dialog() {
        Some(Dialog::TextInput(entry)) if entry.purpose != InputPurpose::Settle => {
            Some(entry.prompt.typed.trim().to_owned())
        }
        _ => None,
    }
}

/// Masks the text that is currently typed into the filters and dialogs of `model`.
pub(super) fn mask_model(model: &mut Model) {
    for pane in Pane::ALL {
        let text = model.lists.query(pane).filter.clone();
        if !text.is_empty() && !is_known_filter(model, pane, &text) {
            let masked = mask_filter(model, pane, &text);
            model.lists.query_mut(pane).filter = masked.into();
        }
    }

    model.page.search.text = mask_text(&model.page.search.text).into();
    model.page.fetch = None;
    model.searching = model.searching.as_deref().map(|text| mask_text(text).into());

    let mut dialogs = std::mem::take(&mut model.dialogs);
    for dialog in &mut dialogs {
        match dialog {
            Dialog::Confirm(confirm) => {
                let typed = confirm.prompt.typed.as_str();
                let is_correct =
                    confirm.confirmation_name().is_none() || confirm.name_starting_with(typed).is_some();
                if !is_correct {
                    confirm.prompt.typed = mask_text(&confirm.prompt.typed).into();
                }
            }
            Dialog::TextInput(entry) if entry.purpose != InputPurpose::Settle => {
                entry.prompt.typed = mask_text(&entry.prompt.typed).into();
            }
            Dialog::PodList(browse) => browse.list.query.filter = mask_text(&browse.list.query.filter).into(),
            Dialog::HostKey(dialog) if !dialog.expects("") => {
                dialog.prompt.typed = mask_text(&dialog.prompt.typed).into();
            }
            Dialog::Assist(dialog) => dialog.prompt.typed = mask_text(&dialog.prompt.typed).into(),
            Dialog::ContainerLog(tail) => tail.filter = mask_text(&tail.filter).into(),
            Dialog::Palette(palette) if !is_known_command(model, &palette.text) => {
                palette.text = mask_text(&palette.text).into();
            }
            _ => {}
        }
    }
    model.dialogs = dialogs;
}

fn mask_filter(model: &Model, pane: Pane, text: &str) -> String {
    let parts = text.split_inclusive(char::is_whitespace);
    parts
        .map(|part| if is_known_filter(model, pane, part) { part.to_owned() } else { mask_text(part) })
        .collect()
}

fn mask_text(text: &str) -> String {
    text.chars().map(|ch| if ch.is_whitespace() { ch } else { MASK_CHAR }).collect()
}

/// Returns `true` if `line` is empty or matches a command, and is therefore safe to record.
fn is_known_command(model: &Model, line: &str) -> bool {
    let text = line.trim_start().trim_start_matches(':');
    match text.split_once(char::is_whitespace) {
        Some(("filter", terms)) => is_known_filter(model, model.focus, terms),
        _ => text.trim().is_empty() || !suggestions(model, text).is_empty() || parse(model, text).is_ok(),
    }
}

/// The column names accepted in filters.
const FILTER_COLUMNS: [&str; 15] = [
    "name",
    "node",
    "op",
    "state",
    "phase",
    "role",
    "roles",
    "version",
    "etcd",
    "namespace",
    "ns",
    "kernel",
    "status",
    "zone",
    "pool",
];

/// Returns `true` if every term of `text` is filter syntax or occurs in the pane's rows, and is therefore
/// safe to record.
fn is_known_filter(model: &Model, pane: Pane, text: &str) -> bool {
    const KEYWORDS: [&str; 11] = [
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
        let value =
            word.split_once(':').filter(|(key, _)| FILTER_COLUMNS.contains(key)).map(|(_, value)| value);
        let word = value.unwrap_or(&word).trim_start_matches('^').trim_end_matches('$');
        word.is_empty()
            || KEYWORDS.iter().any(|keyword| keyword.starts_with(word))
            || FILTER_COLUMNS.iter().any(|key| key.starts_with(word))
            || panes::contains_term(model, pane, word)
    })
}
