//! Handles the pod list, the pod details page and the container log viewer.

use super::{flash, pages, remedies, typing};
use crate::browse::{BrowseScope, PodBrowser};
use crate::dialog::Page;
use crate::layout::{self, Breakpoint};
use crate::model::Inspected;
use crate::tail::{LogUpdate, LogViewer};
use crate::{Code, Command, Dialog, Effect, Key, Model, Subject};
use pitstop_domain::cluster::detail::{ObjectRef, PodDetail};
use pitstop_domain::{BudgetKey, Failure, Level, PodKey, PodPhase};
use std::time::Duration;

const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
const CHROME_ROWS: u16 = 8;

/// Opens the list of the pods in `scope`.
pub(super) fn open_list(model: &mut Model, scope: BrowseScope) {
    let browse = PodBrowser::new(model, scope);
    model.dialogs.push(Dialog::Pods(Box::new(browse)));
}

/// Opens the list of pods that the open run has evicted.
pub(super) fn open_evicted(model: &mut Model) {
    if let Some(op) = model.open {
        open_list(model, BrowseScope::Run(op));
    }
}

fn modify_list(model: &mut Model, apply: impl FnOnce(&mut PodBrowser)) {
    let Some(Dialog::Pods(mut browse)) = model.dialogs.pop() else { return };
    apply(&mut browse);
    browse.refresh(model);
    model.dialogs.push(Dialog::Pods(browse));
}

/// Refreshes the open pod list, or refetches the open pod if its details are stale.
pub(super) fn refresh(model: &mut Model) -> Vec<Effect> {
    if matches!(model.dialog(), Some(Dialog::Pods(_))) {
        modify_list(model, |_| {});
    }
    let Some(Dialog::Page(Page { subject: Subject::Pod(pod), .. })) = model.dialog() else {
        return Vec::new();
    };
    let cached = model.inspected.as_ref().filter(|cached| cached.pod == *pod);
    let is_due = cached.is_none_or(|cached| model.now.since(cached.at) >= REFRESH_INTERVAL);
    if is_due { vec![inspect(model, &pod.clone())] } else { Vec::new() }
}

/// Requests the pod's details. Any cached details stay visible until the response arrives.
fn inspect(model: &mut Model, pod: &PodKey) -> Effect {
    let current = model.now;
    match model.inspected.as_mut().filter(|cached| cached.pod == *pod) {
        Some(cached) => cached.at = current,
        None => model.inspected = Some(Inspected { pod: pod.clone(), at: current, found: None }),
    }
    Effect::Inspect(pod.clone())
}

/// Stores a pod's details and starts the log stream if the viewer was waiting for them.
pub(super) fn handle_details(
    model: &mut Model,
    pod: &PodKey,
    result: Result<PodDetail, Failure>,
) -> Vec<Effect> {
    let Some(cached) = model.inspected.as_mut().filter(|cached| cached.pod == *pod) else {
        return Vec::new();
    };
    cached.found = Some(result.clone());
    let Some(Dialog::Tail(viewer)) = model.dialogs.last_mut() else { return Vec::new() };
    if viewer.pod != *pod || viewer.container.is_some() {
        return Vec::new();
    }
    match result {
        Ok(detail) => {
            viewer.container = Some(detail.main);
            start_stream(model)
        }
        Err(failure) => {
            model.tail.restart();
            model.tail.apply(LogUpdate::End(Some(failure)));
            Vec::new()
        }
    }
}

/// Opens the details page of `pod`.
pub(super) fn open_page(model: &mut Model, pod: PodKey) -> Vec<Effect> {
    let effect = inspect(model, &pod);
    pages::open(model, Subject::Pod(pod));
    vec![effect]
}

/// Opens the log of the container that kubectl would choose by default.
pub(super) fn open_log(model: &mut Model, pod: PodKey) -> Vec<Effect> {
    model.tail.restart();
    let cached = model.inspected.as_ref().filter(|cached| cached.pod == pod);
    let detail = cached.and_then(|cached| cached.found.as_ref()?.as_ref().ok());
    let container = detail.map(|detail| detail.main.clone());
    let is_known = container.is_some();
    model.dialogs.push(Dialog::Tail(Box::new(LogViewer::new(pod.clone(), container))));
    if is_known { start_stream(model) } else { vec![inspect(model, &pod)] }
}

/// Opens the log of a pod that explains a blocker. If it has never run, opens its description and Events instead.
pub(super) fn open_cause(model: &mut Model, pod: PodKey) -> Vec<Effect> {
    let row = model.known.cluster.pods().rows().get(&pod);
    let has_run =
        row.is_some_and(|row| row.deleting.is_none() && (row.restarts > 0 || row.phase == PodPhase::Running));
    if has_run { open_log(model, pod) } else { open_page(model, pod) }
}

fn start_stream(model: &mut Model) -> Vec<Effect> {
    let stream_id = model.tail.restart();
    let Some(Dialog::Tail(viewer)) = model.dialogs.last_mut() else { return Vec::new() };
    viewer.last = None;
    let Some(container) = viewer.container.clone() else { return Vec::new() };
    vec![Effect::ReadLog {
        reading: stream_id,
        pod: viewer.pod.clone(),
        container,
        previous: viewer.previous,
    }]
}

/// Applies a log update, unless it belongs to an earlier stream.
pub(super) fn handle_log_update(model: &mut Model, stream_id: u64, update: LogUpdate) {
    if model.tail.reading == stream_id {
        model.tail.apply(update);
    }
}

fn page_height(model: &Model) -> isize {
    let area = ratatui::layout::Rect::new(0, 0, model.size.0, model.size.1);
    let frame = if layout::breakpoint_for(area) == Breakpoint::One { CHROME_ROWS - 2 } else { CHROME_ROWS };
    isize::try_from(model.size.1.saturating_sub(frame).max(1)).unwrap_or(1)
}

/// Returns the number of rows that a navigation key moves by, down if positive.
pub(super) fn scroll_delta(key: Key, page: isize) -> Option<isize> {
    Some(match key.code {
        Code::Down => 1,
        Code::Up => -1,
        Code::Char('j') if !key.ctrl => 1,
        Code::Char('k') if !key.ctrl => -1,
        Code::Char('d') if key.ctrl => (page / 2).max(1),
        Code::Char('u') if key.ctrl => -(page / 2).max(1),
        Code::PageDown => page,
        Code::PageUp => -page,
        Code::Char('f') if key.ctrl => page,
        Code::Char('b') if key.ctrl => -page,
        Code::Home | Code::Char('g') => isize::MIN,
        Code::End | Code::Char('G') => isize::MAX,
        _ => return None,
    })
}

/// Handles a key in the pod list.
pub(super) fn handle_list_key(model: &mut Model, key: Key) -> Vec<Effect> {
    let page = page_height(model);
    let Some(Dialog::Pods(browse)) = model.dialogs.last_mut() else { return Vec::new() };
    if browse.is_typing && !matches!(key.code, Code::Up | Code::Down) {
        edit_filter(model, key);
        return Vec::new();
    }
    if let Some(delta) = scroll_delta(key, page) {
        let PodBrowser { list, keys, .. } = &mut **browse;
        list.move_selection(keys, delta);
        return Vec::new();
    }
    let selected = browse.selected().cloned();
    if let Some(command) = pages::object_command(key) {
        return pages::open_object(model, command, selected.map(ObjectRef::Pod));
    }
    match key.code {
        Code::Esc if !browse.list.query.filter.is_empty() => {
            modify_list(model, |browse| browse.list.query.filter.clear());
        }
        Code::Esc | Code::Char('q') => drop(model.dialogs.pop()),
        Code::Char('/') => browse.is_typing = true,
        Code::Char('s') => modify_list(model, PodBrowser::cycle_sort),
        Code::Char('r') => modify_list(model, |browse| browse.list.query.descending ^= true),
        Code::Char('n') => {
            let node = match &browse.scope {
                BrowseScope::Node(node) => Some(node.clone()),
                _ => selected.and_then(|pod| model.known.cluster.pods().rows().get(&pod)?.node.clone()),
            };
            return pages::open_object(model, Command::Describe, node.map(ObjectRef::Node));
        }
        Code::Char('c') => return selected.map(|pod| copy_name(model, &pod)).unwrap_or_default(),
        Code::Char('B') => return selected.map(|pod| open_remedies(model, &pod)).unwrap_or_default(),
        Code::Enter if !key.repeat => return selected.map(|pod| open_page(model, pod)).unwrap_or_default(),
        Code::Char('l') => return selected.map(|pod| open_log(model, pod)).unwrap_or_default(),
        _ => {}
    }
    Vec::new()
}

fn edit_filter(model: &mut Model, key: Key) {
    modify_list(model, |browse| match key.code {
        _ if typing::edit(&mut browse.list.query.filter, key) => {}
        Code::Esc => {
            browse.list.query.filter.clear();
            browse.is_typing = false;
        }
        Code::Enter | Code::Tab => browse.is_typing = false,
        _ => {}
    });
}

/// Appends pasted text to the filter being edited in the pod list or log viewer.
pub(super) fn handle_paste(model: &mut Model, text: &str) {
    match model.dialogs.last_mut() {
        Some(Dialog::Pods(browse)) if browse.is_typing => {
            modify_list(model, |browse| browse.list.query.filter.push_str(text));
        }
        Some(Dialog::Tail(viewer)) if viewer.is_typing => viewer.filter.push_str(text),
        _ => {}
    }
}

/// Selects the clicked pod, and opens it on a double click.
pub(super) fn handle_click(model: &mut Model, index: usize, is_double: bool) -> Vec<Effect> {
    let Some(Dialog::Pods(browse)) = model.dialogs.last_mut() else { return Vec::new() };
    let PodBrowser { list, keys, .. } = &mut **browse;
    list.select(keys, index);
    if is_double { handle_list_key(model, Key::new(Code::Enter)) } else { Vec::new() }
}

fn copy_name(model: &mut Model, pod: &PodKey) -> Vec<Effect> {
    flash(model, Level::Info, format!("copied {pod}"));
    vec![Effect::Copy(pod.to_string())]
}

fn open_remedies(model: &mut Model, pod: &PodKey) -> Vec<Effect> {
    let row = model.known.cluster.pods().rows().get(pod);
    let budget: Option<BudgetKey> =
        row.and_then(|row| model.known.cluster.budgets_covering(row).next()).map(|budget| budget.key.clone());
    if let Some(budget) = budget {
        return remedies::open(model, budget);
    }
    flash(model, Level::Info, format!("no PDB selects {pod}"));
    Vec::new()
}

/// Handles `l` and `B` on a pod's details page. Returns `None` for any other key or page.
pub(super) fn handle_page_key(model: &mut Model, key: Key) -> Option<Vec<Effect>> {
    let Some(Dialog::Page(Page { subject: Subject::Pod(pod), .. })) = model.dialog() else { return None };
    let pod = pod.clone();
    match key.code {
        Code::Char('l') if !key.ctrl => Some(open_log(model, pod)),
        Code::Char('B') => Some(open_remedies(model, &pod)),
        _ => None,
    }
}

/// Handles a key in the log viewer.
pub(super) fn handle_log_key(model: &mut Model, key: Key) -> Vec<Effect> {
    let page = page_height(model);
    let Some(Dialog::Tail(viewer)) = model.dialogs.last_mut() else { return Vec::new() };
    if viewer.is_typing {
        match key.code {
            _ if typing::edit(&mut viewer.filter, key) => viewer.last = None,
            Code::Esc => {
                viewer.filter.clear();
                viewer.is_typing = false;
            }
            Code::Enter | Code::Tab => viewer.is_typing = false,
            _ => {}
        }
        return Vec::new();
    }
    if let Some(delta) = scroll_delta(key, page) {
        viewer.scroll(&model.tail, delta);
        return Vec::new();
    }
    match key.code {
        Code::Esc if !viewer.filter.is_empty() => viewer.filter.clear(),
        Code::Esc | Code::Char('q') => {
            model.dialogs.pop();
            model.tail.restart();
            return vec![Effect::CloseLog];
        }
        Code::Char('/') => viewer.is_typing = true,
        Code::Char('f') => viewer.last = None,
        Code::Char('p') if !key.repeat => {
            viewer.previous ^= true;
            return start_stream(model);
        }
        Code::Char('r') if !key.repeat => return start_stream(model),
        Code::Char('d') if !key.repeat => {
            let pod = viewer.pod.clone();
            model.dialogs.pop();
            model.tail.restart();
            let mut effects = vec![Effect::CloseLog];
            // The log may have been opened from that page.
            if !matches!(model.dialog(), Some(Dialog::Page(Page { subject: Subject::Pod(open), .. })) if *open == pod)
            {
                effects.extend(open_page(model, pod));
            }
            return effects;
        }
        Code::Char('c') if !key.repeat => return next_container(model),
        Code::Char('y') => {
            let lines: Vec<&str> =
                model.tail.visible(&viewer.filter).into_iter().map(|(_, line)| line).collect();
            let text = lines.join("\n");
            flash(model, Level::Info, "log copied");
            return vec![Effect::Copy(text)];
        }
        _ => {}
    }
    Vec::new()
}

fn next_container(model: &mut Model) -> Vec<Effect> {
    let Some(Dialog::Tail(viewer)) = model.dialogs.last_mut() else { return Vec::new() };
    let cached = model.inspected.as_ref().filter(|cached| cached.pod == viewer.pod);
    let detail = cached.and_then(|cached| cached.found.as_ref()?.as_ref().ok());
    let current = viewer.container.clone().unwrap_or_default();
    let next =
        detail.and_then(|detail| detail.next_container(&current)).map(|container| container.name.clone());
    if let Some(next) = next.filter(|next| *next != current) {
        viewer.container = Some(next);
        return start_stream(model);
    }
    flash(model, Level::Info, "the pod has no other containers");
    Vec::new()
}
