//! Handles scrolling, searching and the other keys of a page.

use super::fetch::Content;
use super::state::{Page, Subject};
use super::{Search, close, history, open, open_object};
use crate::dialogs::{Dialog, confirm};
use crate::input::keymap::{Code, Command, Key};
use crate::input::scroll;
use crate::model::Model;
use crate::pages;
use crate::update::msg::Effect;
use crate::update::{flash, pods};
use pitstop_domain::{Kind, Level, LockChoice};

/// The number of rows kept visible above the current search match.
const MATCH_CONTEXT: usize = 3;

/// Wraps an open document to the terminal's width, and locates the search matches in the new rows.
pub(crate) fn reflow(model: &mut Model) {
    let Some(Dialog::Page(Page { subject, .. })) = model.dialog() else { return };
    if let Some(Ok(Content::Text(_) | Content::Report { .. })) = model.page.content(subject) {
        let width = pages::text_width(subject, model.size.0);
        let rows = pages::rows(model, subject, width).into_owned();
        if let Some(fetch) = &mut model.page.fetch {
            fetch.wrapped = Some((width, rows));
        }
    }
    find_matches(model);
}

fn find_matches(model: &mut Model) {
    let Some(Dialog::Page(Page { subject, .. })) = model.dialog() else { return };
    let needle = model.page.search.text.to_ascii_lowercase();
    let rows = pages::rows(model, subject, pages::text_width(subject, model.size.0));
    let is_match =
        |row: &_| !needle.is_empty() && pages::row_text(row).to_ascii_lowercase().contains(&needle);
    let matches: Vec<usize> =
        rows.iter().enumerate().filter(|(_, row)| is_match(row)).map(|(index, _)| index).collect();
    let search = &mut model.page.search;
    search.current = search.current.min(matches.len().saturating_sub(1));
    search.matches = matches;
}

/// Scrolls to the match that is `step` matches after the current one, wrapping around.
fn go_to_match(model: &mut Model, step: isize) {
    find_matches(model);
    let search = &mut model.page.search;
    let count = search.matches.len().max(1);
    search.current = (search.current + count).saturating_add_signed(step) % count;
    if let (Some(row), Some(Dialog::Page(page))) =
        (search.matches.get(search.current), model.dialogs.last_mut())
    {
        page.scroll = row.saturating_sub(MATCH_CONTEXT);
    }
}

/// Appends pasted text to the search being typed.
pub(crate) fn handle_paste(model: &mut Model, text: &str) {
    if model.page.search.is_typing {
        model.page.search.text.insert(text);
        go_to_match(model, 0);
    }
}

/// Starts, edits or steps through a search. Returns whether the key was consumed.
fn handle_search_key(model: &mut Model, key: Key) -> bool {
    let search = &mut model.page.search;
    let is_active = search.is_typing || !search.text.is_empty();
    match key.code {
        Code::Esc if is_active => *search = Search::default(),
        Code::Enter | Code::Tab if search.is_typing => search.is_typing = false,
        _ if search.is_typing && search.text.edit(key) => {
            search.current = 0;
            go_to_match(model, 0);
        }
        Code::Char(_) if search.is_typing => {}
        Code::Char('/') => *search = Search { is_typing: true, ..Search::default() },
        Code::Char('n') if is_active => go_to_match(model, 1),
        Code::Char('N') if is_active => go_to_match(model, -1),
        _ => return false,
    }
    true
}

/// Returns the command for `d` or `y`.
pub(crate) fn object_command(key: Key) -> Option<Command> {
    match key.code {
        _ if key.ctrl || key.repeat => None,
        Code::Char('d') => Some(Command::Describe),
        Code::Char('y') => Some(Command::Yaml),
        _ => None,
    }
}

/// Handles a key in the topmost page.
pub(crate) fn handle_key(model: &mut Model, key: Key) -> Vec<Effect> {
    let Some(Dialog::Page(Page { subject, .. })) = model.dialog() else { return Vec::new() };
    let subject = subject.clone();
    if handle_search_key(model, key) {
        return Vec::new();
    }
    if subject == Subject::Lock && is_lock_page_key(key) {
        return handle_lock_page_key(model, key);
    }
    if subject == Subject::Unfinished && is_unfinished_page_key(key) {
        handle_unfinished_page_key(model, key);
        return Vec::new();
    }

    let height = super::body_height(model.size.1);
    let page_size = isize::try_from(height).unwrap_or(1);
    let delta =
        if key.code == Code::Char(' ') { Some(page_size) } else { scroll::scroll_delta(key, page_size) };
    if let Some(delta) = delta {
        scroll(model, &subject, delta, height);
        return Vec::new();
    }

    if let Some(effects) = crate::update::problems::handle_page_key(model, &subject, key) {
        return effects;
    }
    if let (Some(command), Some(object)) = (object_command(key), subject.object()) {
        close(model);
        return open_object(model, command, Some(object));
    }

    match (key.code, &subject) {
        _ if key.repeat => {}
        (Code::Tab, Subject::Preflight) => {
            close(model);
            if let Some(crate::dialogs::Dialog::Confirm(confirm)) = model.dialogs.last_mut() {
                confirm.prompt.is_expanded = true;
            }
            return crate::dialogs::handle_key(model, Key::new(Code::Down));
        }
        (Code::Enter, Subject::Runs) => open_report(model),
        (Code::Esc | Code::Enter | Code::Char('q'), _) => close(model),
        (Code::Char('c' | 'y'), _) => return copy(model, &subject),
        (Code::Char('e'), Subject::Report(run)) => {
            flash(model, Level::Info, "summary copied");
            return vec![Effect::CopyReport(run.clone())];
        }
        (Code::Char('r'), _) => model.page.fetch = None,
        (Code::Char('h'), Subject::Checks { hosts }) => {
            close(model);
            open(model, Subject::Checks { hosts: !hosts });
        }
        _ => return pods::handle_page_key(model, key).unwrap_or_default(),
    }
    Vec::new()
}

fn scroll(model: &mut Model, subject: &Subject, delta: isize, height: usize) {
    if *subject == Subject::Problems {
        return crate::update::problems::select(model, |index| index.saturating_add_signed(delta));
    }
    if *subject == Subject::Runs {
        let selected = history::visible(model).1;
        return select_run(model, selected.saturating_add_signed(delta));
    }
    let last =
        pages::rows(model, subject, pages::text_width(subject, model.size.0)).len().saturating_sub(height);
    if let Some(Dialog::Page(page)) = model.dialogs.last_mut() {
        page.scroll = page.scroll.min(last).saturating_add_signed(delta).min(last);
    }
}

fn select_run(model: &mut Model, index: usize) {
    let (runs, _) = history::visible(model);
    model.page.run = runs.get(index).or(runs.last()).map(|run| run.run.clone());
}

fn open_report(model: &mut Model) {
    select_run(model, history::visible(model).1);
    if let Some(run) = model.page.run.clone() {
        open(model, Subject::Report(run));
    }
}

/// Selects the clicked problem or run, and opens it on a double click.
pub(crate) fn handle_click(model: &mut Model, index: usize, is_double: bool) {
    if let Some(Dialog::Page(Page { subject: Subject::Problems, .. })) = model.dialog() {
        crate::update::problems::select(model, |_| index);
        if is_double {
            crate::update::problems::open_selected(model);
        }
        return;
    }

    select_run(model, index);
    if is_double {
        open_report(model);
    }
}

/// Copies a document's source, a log line's text, the selected run's ID or else the text of the page.
fn copy(model: &mut Model, subject: &Subject) -> Vec<Effect> {
    let text = match (subject, model.page.content(subject)) {
        (_, Some(Ok(Content::Text(text) | Content::Report { markdown: text, .. }))) => text.clone(),
        (Subject::Line(number), _) => {
            model.log.get(*number).map(|line| line.text.clone()).unwrap_or_default()
        }
        (Subject::Runs, _) => {
            let (runs, selected) = history::visible(model);
            runs.get(selected).map(|run| run.run.to_string()).unwrap_or_default()
        }
        _ => pages::rows(model, subject, u16::MAX.into())
            .iter()
            .map(pages::row_text)
            .collect::<Vec<_>>()
            .join("\n"),
    };

    flash(model, Level::Info, "Copied");
    vec![Effect::Copy(text)]
}

/// Returns `true` for the keys of the unfinished runs page: Tab (next), `N` (resume) and `X` (undo).
fn is_unfinished_page_key(key: Key) -> bool {
    !key.ctrl && !key.repeat && matches!(key.code, Code::Tab | Code::Char('N' | 'X'))
}

fn handle_unfinished_page_key(model: &mut Model, key: Key) {
    if key.code == Code::Tab {
        model.unfinished_at = (model.unfinished_at + 1) % model.known.unfinished.len().max(1);
    } else {
        confirm::open_takeover(model, key.code == Code::Char('X'));
    }
}

/// Returns `true` for the keys of the lock page: `N` (resume), `X` (abort), `A` (adopt) and `C` (clear).
fn is_lock_page_key(key: Key) -> bool {
    !key.ctrl && matches!(key.code, Code::Char('N' | 'X' | 'A' | 'C'))
}

/// Toggles adopting an abandoned lock for the next run, or prompts to clear it. A lock that is still being
/// renewed is left alone.
fn handle_lock_page_key(model: &mut Model, key: Key) -> Vec<Effect> {
    if let Code::Char(letter @ ('N' | 'X')) = key.code {
        let run = crate::status::handover::run_behind_lock(model).map(|run| &run.run);
        if let Some(index) = model.known.unfinished.iter().position(|entry| Some(&entry.run) == run) {
            model.unfinished_at = index;
            confirm::open_takeover(model, letter == 'X');
        }
        return Vec::new();
    }

    let is_abandoned = model.known.cluster.lock.as_ref().is_some_and(|lock| {
        let is_ours = lock.run.as_ref().is_some_and(|id| model.live_runs().any(|run| run.id == *id));
        !is_ours && (lock.failure_note.is_some() || lock.is_stale(model.now))
    });

    if model.setup.policy.read_only {
        flash(model, Level::Warn, "this console is read-only");
    } else if !is_abandoned {
        flash(model, Level::Warn, "No abandoned lock to adopt or clear");
    } else if crate::status::handover::describe_lock(model).is_some() {
        flash(model, Level::Warn, "the run was handed over; resume or abort it instead");
    } else if key.is_same_key(Key::char('C')) {
        confirm::open(model, Kind::Unlock, None);
    } else if model.lock_choice == LockChoice::Adopt {
        model.lock_choice = LockChoice::Take;
    } else {
        model.lock_choice = LockChoice::Adopt;
        flash(model, Level::Info, "The next drain or reboot will adopt the lock");
    }
    Vec::new()
}
