//! Opens pages, loads their content, and handles scrolling, searching and the other keys in them.

use super::{flash, pods, typing};
use crate::dialog::Page;
use crate::fetch::{Content, FetchRequest};
use crate::page::{self, Fetch, PageState, Search};
use crate::{Code, Command, Dialog, Effect, Key, Model, Pane, Subject, panes};
use pitstop_domain::cluster::detail::ObjectRef;
use pitstop_domain::{Failure, Level};
use std::time::Duration;

/// How often an open description is fetched again. Other content is refreshed with `r`.
const DESCRIBE_INTERVAL: Duration = Duration::from_secs(10);
/// The number of rows kept visible above the current search match.
const MATCH_CONTEXT: usize = 3;

/// Opens the page for `subject` on top of the current dialog.
pub(super) fn open(model: &mut Model, subject: Subject) {
    model.page.search = Search::default();
    model.dialogs.push(Dialog::Page(Page { subject, scroll: 0 }));
}

fn close(model: &mut Model) {
    model.page.search = Search::default();
    model.dialogs.pop();
}

/// Opens the YAML of `object` if `command` is `Command::Yaml`, and its description otherwise.
pub(super) fn open_object(model: &mut Model, command: Command, object: Option<ObjectRef>) -> Vec<Effect> {
    match object {
        None => flash(model, Level::Info, "No node, pod or PDB is selected"),
        Some(object) if command == Command::Yaml => open(model, Subject::Yaml(object)),
        Some(ObjectRef::Node(name)) => open(model, Subject::Node(name)),
        Some(ObjectRef::Budget(key)) => open(model, Subject::Budget(key)),
        Some(ObjectRef::Pod(key)) => return pods::open_page(model, key),
    }
    Vec::new()
}

/// Returns the object selected in the focused pane. An etcd member, a step or a log line selects its node.
pub(super) fn selected_object(model: &Model) -> Option<ObjectRef> {
    let index = panes::selected_index(model, model.focus)?;
    let node = match model.focus {
        Pane::Budgets => {
            return Some(ObjectRef::Budget(panes::visible_budgets(model).get(index)?.key.clone()));
        }
        Pane::Nodes => &panes::visible_nodes(model).get(index)?.name,
        Pane::WatchedUpdate => &panes::visible_tracks(model).get(index)?.name,
        Pane::Etcd => panes::visible_members(model).get(index)?.node.as_ref()?,
        Pane::Log => panes::visible_log(model).get(index)?.1.node.as_ref()?,
        Pane::Run => {
            let run = model.open_run()?;
            run.steps.get(index)?.step.node.as_ref().or(run.nodes.first())?
        }
    };
    Some(ObjectRef::Node(node.clone()))
}

/// Requests the content of the topmost page if it is missing or outdated. Forgets it once all pages are closed.
pub(super) fn fetch_if_due(model: &mut Model) -> Option<Effect> {
    let Some(Dialog::Page(page)) = model.dialog() else {
        if !model.dialogs.iter().any(|dialog| matches!(dialog, Dialog::Page(_))) {
            model.page = PageState::default();
        }
        return None;
    };
    let (request, generation) = (page.subject.request()?, model.known.generation);
    let cluster = &model.known.cluster;
    let ready_changed = match &page.subject {
        Subject::Node(name) => cluster.nodes.get(name).and_then(|row| row.ready_since),
        Subject::Pod(key) => cluster.pods().rows().get(key).and_then(|row| row.ready_changed),
        _ => None,
    };
    match &mut model.page.fetch {
        Some(fetch) if fetch.request == request && fetch.generation == generation => {
            let is_old =
                fetch.result.as_ref().is_some_and(|(_, at)| model.now.since(*at) >= DESCRIBE_INTERVAL);
            let is_due = is_old && matches!(request, FetchRequest::Describe(_))
                || fetch.ready_changed != ready_changed;
            if fetch.is_pending || !is_due {
                return None;
            }
            (fetch.is_pending, fetch.ready_changed) = (true, ready_changed);
        }
        slot => {
            *slot = Some(Fetch {
                request: request.clone(),
                generation,
                is_pending: true,
                ready_changed,
                result: None,
                wrapped: None,
            });
        }
    }
    Some(Effect::Fetch(request))
}

/// Stores the content of a page, unless another one has been opened since.
pub(super) fn handle_content(
    model: &mut Model,
    request: &FetchRequest,
    result: Result<Content, Failure>,
) -> Vec<Effect> {
    if let Ok(Content::History(history)) = &result {
        model.known.history = history.clone();
    }
    if let Some(fetch) = model.page.fetch.as_mut().filter(|fetch| fetch.request == *request) {
        (fetch.is_pending, fetch.result, fetch.wrapped) = (false, Some((result, model.now)), None);
        reflow(model);
    }
    Vec::new()
}

/// Wraps an open document to the terminal's width, and locates the search matches in the new rows.
pub(super) fn reflow(model: &mut Model) {
    let Some(Dialog::Page(Page { subject, .. })) = model.dialog() else { return };
    if let Some(Ok(Content::Text(_))) = model.page.content(subject) {
        let width = page::text_width(subject, model.size.0);
        let rows = page::rows(model, subject, width).into_owned();
        if let Some(fetch) = &mut model.page.fetch {
            fetch.wrapped = Some((width, rows));
        }
    }
    find_matches(model);
}

fn find_matches(model: &mut Model) {
    let Some(Dialog::Page(Page { subject, .. })) = model.dialog() else { return };
    let needle = model.page.search.text.to_ascii_lowercase();
    let rows = page::rows(model, subject, page::text_width(subject, model.size.0));
    let is_match = |row: &_| !needle.is_empty() && page::row_text(row).to_ascii_lowercase().contains(&needle);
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
pub(super) fn handle_paste(model: &mut Model, text: &str) {
    if model.page.search.is_typing {
        model.page.search.text.push_str(text);
        go_to_match(model, 0);
    }
}

/// Handles the keys that take precedence over a dialog's own: searching a page, and looking at objects in the remedy menu.
/// Returns `None` for any other key.
pub(super) fn intercept_key(model: &mut Model, key: Key) -> Option<Vec<Effect>> {
    if let Some(Dialog::Remedies(menu)) = model.dialog() {
        let pod = crate::cause::unhealthy_pod(model, &menu.budget).map(|pod| pod.key.clone());
        let object = ObjectRef::Budget(menu.budget.clone());
        match (key.code, pod) {
            _ if key.ctrl => {}
            (Code::Char('l'), Some(pod)) => return Some(pods::open_log(model, pod)),
            (Code::Char('v'), Some(pod)) => return Some(pods::open_cause(model, pod)),
            (Code::Char('d'), Some(pod)) => return Some(pods::open_page(model, pod)),
            (Code::Char('l' | 'v'), None) => flash(model, Level::Info, "all pods of this PDB are Ready"),
            _ => {}
        }
        return object_command(key).map(|command| open_object(model, command, Some(object)));
    }
    let Some(Dialog::Page(_)) = model.dialog() else { return None };
    let search = &mut model.page.search;
    let is_active = search.is_typing || !search.text.is_empty();
    match key.code {
        Code::Esc if is_active => *search = Search::default(),
        Code::Enter | Code::Tab if search.is_typing => search.is_typing = false,
        _ if search.is_typing && typing::edit(&mut search.text, key) => {
            search.current = 0;
            go_to_match(model, 0);
        }
        Code::Char(_) if search.is_typing => {}
        Code::Char('/') => *search = Search { is_typing: true, ..Search::default() },
        Code::Char('n') if is_active => go_to_match(model, 1),
        Code::Char('N') if is_active => go_to_match(model, -1),
        _ => return None,
    }
    Some(Vec::new())
}

/// Returns the command for `d` or `y`.
pub(super) fn object_command(key: Key) -> Option<Command> {
    match key.code {
        _ if key.ctrl || key.repeat => None,
        Code::Char('d') => Some(Command::Describe),
        Code::Char('y') => Some(Command::Yaml),
        _ => None,
    }
}

/// Handles a key in the topmost page.
pub(super) fn handle_key(model: &mut Model, key: Key) -> Vec<Effect> {
    let Some(Dialog::Page(Page { subject, .. })) = model.dialog() else { return Vec::new() };
    let (subject, height) = (subject.clone(), page::body_height(model.size.1));
    let page_size = isize::try_from(height).unwrap_or(1);
    let delta =
        if key.code == Code::Char(' ') { Some(page_size) } else { pods::scroll_delta(key, page_size) };
    if let Some(delta) = delta {
        scroll(model, &subject, delta, height);
        return Vec::new();
    }
    if let Some(effects) = super::problems::handle_page_key(model, &subject, key) {
        return effects;
    }
    if let (Some(command), Some(object)) = (object_command(key), subject.object()) {
        close(model);
        return open_object(model, command, Some(object));
    }
    match (key.code, &subject) {
        _ if key.repeat => {}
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
    if *subject == Subject::Runs {
        let selected = panes::runs::visible(model).1;
        return select_run(model, selected.saturating_add_signed(delta));
    }
    let last =
        page::rows(model, subject, page::text_width(subject, model.size.0)).len().saturating_sub(height);
    if let Some(Dialog::Page(page)) = model.dialogs.last_mut() {
        page.scroll = page.scroll.min(last).saturating_add_signed(delta).min(last);
    }
}

fn select_run(model: &mut Model, index: usize) {
    let (runs, _) = panes::runs::visible(model);
    model.page.run = runs.get(index).or(runs.last()).map(|run| run.run.clone());
}

fn open_report(model: &mut Model) {
    select_run(model, panes::runs::visible(model).1);
    if let Some(run) = model.page.run.clone() {
        open(model, Subject::Report(run));
    }
}

/// Selects the clicked run in the run history, and opens its report on a double click.
pub(super) fn handle_click(model: &mut Model, index: usize, is_double: bool) {
    select_run(model, index);
    if is_double {
        open_report(model);
    }
}

/// Copies a document's source, a log line's text, the selected run's ID or else the text of the page.
fn copy(model: &mut Model, subject: &Subject) -> Vec<Effect> {
    let text = match (subject, model.page.content(subject)) {
        (_, Some(Ok(Content::Text(text)))) => text.clone(),
        (Subject::Line(number), _) => {
            model.log.get(*number).map(|line| line.text.clone()).unwrap_or_default()
        }
        (Subject::Runs, _) => {
            let (runs, selected) = panes::runs::visible(model);
            runs.get(selected).map(|run| run.run.to_string()).unwrap_or_default()
        }
        _ => page::rows(model, subject, u16::MAX.into())
            .iter()
            .map(page::row_text)
            .collect::<Vec<_>>()
            .join("\n"),
    };
    flash(model, Level::Info, "Copied");
    vec![Effect::Copy(text)]
}
